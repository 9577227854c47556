/**
 * The command `upgrade`: shows how far an upgrade has come, and finalizes it.
 *
 * @module
 */

import { CLUSTER_METHODS } from "../../proto/generated/kvstore_client.ts";
import { DkvError } from "../../base/errors.ts";
import { type Arguments, EXIT, UsageError } from "../arguments.ts";
import {
  isLimited,
  type Row,
  upgradeOf,
} from "../../proto/formats/cluster_summary.ts";
import { connectClient, type Invocation, printResult } from "../invocation.ts";
import { pollMembers } from "./status.ts";
import { table } from "../terminal.ts";

/** `dkv upgrade [status | finalize]`. */
export async function upgrade(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [action = "status", ...rest] = args.positionals;
  if (rest.length > 0 || action !== "status" && action !== "finalize") {
    throw new UsageError("upgrade takes status or finalize");
  }
  await using client = await connectClient(args);
  if (action === "finalize") {
    await client.request(CLUSTER_METHODS.FinalizeUpgrade, {}, {
      write: true,
    });
  }
  const { summary, ...json } = upgradeOf(await poll(args));
  const cells = json.nodes.map(({ nodeId, release, clusterVersionMax }) =>
    release === null
      ? [nodeId, "unreachable"]
      : [nodeId, release, `up to ${clusterVersionMax}`]
  );
  const lines = action === "status"
    ? table(["NODE", "RELEASE", "CLUSTER VERSIONS"], cells)
    : [];
  await printResult(invocation, { json, text: [summary, ...lines].join("\n") });
  return EXIT.done;
}

/** @throws {DkvError} AUTH_REQUIRED, UNREACHABLE */
async function poll(args: Arguments): Promise<Row[]> {
  const rows = await pollMembers(args);
  const statuses = rows.flatMap(({ status }) => status ?? []);
  if (statuses.length === 0) {
    throw new DkvError("UNREACHABLE", "No node has sent its status in time");
  }
  if (!statuses.some(isLimited)) return rows;
  throw new DkvError(
    "AUTH_REQUIRED",
    "Log in to see the versions of the nodes",
  );
}
