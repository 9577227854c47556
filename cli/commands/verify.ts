/**
 * `dkv verify`: makes nodes look for damage in their files.
 *
 * Nodes also do that regularly by themselves (`cluster/verification/verification.ts`). The command
 * only starts a pass, and doesn't wait for its result.
 *
 * @module
 */

import { DkvError, hasClass } from "../../base/errors.ts";
import { Admin } from "../../client/admin.ts";
import { isLimited } from "../../proto/formats/node_status.ts";
import { command } from "../command.ts";
import { CLIENT_FLAGS, connect } from "../connection.ts";
import { EXIT, UsageError } from "../exit.ts";
import { note, oneLine } from "../terminal.ts";

export const verify = command({
  usage: ["[NODE]"],
  about: "make the nodes look for damaged files and lost keys now",
  details: [
    "Without NODE, all nodes begin. They work in the background, and dkv status says when the last complete verification began. Only for the role root.",
    "If a node doesn't respond, the others still begin, and the exit code is 5.",
  ],
  examples: ["dkv verify"],
  flags: CLIENT_FLAGS,
  async run(cli) {
    const [wanted] = cli.expect("[NODE]");
    if (wanted === "") throw new UsageError("NODE is empty");
    await using client = await connect(cli);
    const status = await client.status();
    if (isLimited(status)) {
      throw new DkvError("AUTH_REQUIRED", "Log in to start a verification");
    }
    const all = new Set(status.members.map(({ nodeId }) => nodeId));
    if (wanted !== undefined && !all.has(wanted)) {
      throw new DkvError(
        "MEMBERSHIP_REFUSED",
        `The cluster has no node ${wanted}`,
      );
    }
    let exitCode: number = EXIT.done;
    for (const nodeId of wanted === undefined ? [...all].sort() : [wanted]) {
      try {
        await new Admin(client).startVerification(nodeId);
        await cli.print({ nodeId }, `${nodeId} verifies its files`);
      } catch (error) {
        if (!hasClass(error, "unavailable", "timeout")) throw error;
        note(`dkv: ${nodeId}: ${oneLine((error as Error).message)}`);
        exitCode = EXIT.unavailable;
      }
    }
    return exitCode;
  },
});
