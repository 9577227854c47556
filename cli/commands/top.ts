/**
 * The command that shows where the load of the cluster comes from.
 *
 * @module
 */

import { formatCount, listed } from "../../base/text.ts";
import {
  type BusyKey,
  CLUSTER_METHODS,
  type SlowOperation,
} from "../../proto/generated/kvstore_client.ts";
import { bytesField } from "../../client/result.ts";
import { command } from "../command.ts";
import { CLIENT_FLAGS, connect } from "../connection.ts";
import { shownKey } from "../denokv_text.ts";
import { note, table } from "../terminal.ts";

export const top = command({
  about: "print the busiest keys and the slowest requests",
  details: [
    "It covers the last 20 seconds of all nodes and databases, as far as you may read the keys. Under load, the numbers are estimated from samples.",
  ],
  examples: ["dkv top"],
  flags: CLIENT_FLAGS,
  async run(cli) {
    await using client = await connect(cli);
    const { keys, prefixes, slowest, missingNodes } = await client.request(
      CLUSTER_METHODS.Top,
      { onlyThisNode: false },
    );
    if (missingNodes.length > 0) {
      note(`dkv: The requests of ${listed(missingNodes)} are missing`);
    }
    const tables = [
      table(["READS", "WRITES", "DATABASE", "KEY"], keys.map(busyRow)),
      table(["READS", "WRITES", "DATABASE", "PREFIX"], prefixes.map(busyRow)),
      table(["SLOWEST", "REQUEST", "DATABASE", "KEY"], slowest.map(slowRow)),
    ];
    await cli.print({
      keys: keys.map(jsonOf),
      prefixes: prefixes.map(jsonOf),
      slowest: slowest.map(jsonOf),
      missingNodes,
    }, tables.map((lines) => lines.join("\n")).join("\n\n"));
  },
});

function busyRow({ reads, writes, database, key }: BusyKey): string[] {
  return [formatCount(reads), formatCount(writes), database, shownKey(key)];
}

function slowRow(request: SlowOperation): string[] {
  const { durationUs, operation, database, key } = request;
  const duration = `${(durationUs / 1000).toFixed(1)} ms`;
  return [duration, operation, database, shownKey(key)];
}

function jsonOf({ key, ...fields }: BusyKey | SlowOperation): object {
  return { ...bytesField("key", key), ...fields };
}
