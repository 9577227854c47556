/**
 * The table that `dkv queue list` prints: the queues of one database, or of all databases.
 *
 * @module
 */

import { hasCode } from "../base/errors.ts";
import { fromLatin1, toLatin1 } from "../base/latin1.ts";
import { formatDuration, printable } from "../base/text.ts";
import type { Client, Keyspace } from "../client/client.ts";
import { toBytes } from "../client/keys.ts";
import { bytesField } from "../client/result.ts";
import { MESSAGE_STATES, shownQueue } from "../proto/formats/queue_path.ts";
import { connect, databaseOf } from "./connection.ts";
import { notFound } from "./exit.ts";
import type { Invocation } from "./invocation.ts";
import { note, table } from "./terminal.ts";

const HEADINGS = [
  "NAME",
  ...MESSAGE_STATES.map((state) => state.toUpperCase()),
  "WAITING FOR",
  "LISTENERS",
  "STATE",
  "DATABASE",
  "PREFIX",
];

/**
 * Prints the queues below `prefix`. Unless the user has chosen a database, it covers all databases
 * in which the user may read queues. A database that fails doesn't hide the queues of the others:
 * its error is thrown after the table.
 */
export async function listQueues(
  cli: Invocation,
  { client, prefix }: { client: Client; prefix: string | undefined },
): Promise<number | void> {
  const chosen = databaseOf(cli);
  const databases = chosen === undefined
    ? (await client.databases.list()).databases.map(({ name }) => name)
    : [chosen];
  const rows: string[][] = [];
  const denials: unknown[] = [];
  const failures: unknown[] = [];
  for (const database of databases) {
    try {
      await using other = database === chosen
        ? null
        : await connect(cli, { shard: database });
      const all = other ?? client;
      const queues = queuesIn(prefix ? all.prefix(prefix) : all, database);
      for await (const { json, row } of queues) {
        if (cli.isJson) await cli.print(json, "");
        rows.push(row);
      }
    } catch (error) {
      if (hasCode(error, "PERMISSION_DENIED")) denials.push(error);
      else {
        if (databases.length > 1) note(`The queues of ${database} are missing`);
        failures.push(error);
      }
    }
  }
  if (rows.length > 0 && !cli.isJson) {
    await cli.out.line(table(HEADINGS, rows).join("\n"));
  }
  if (failures.length > 0) throw failures[0];
  if (denials.length > 0 && denials.length === databases.length) {
    throw denials[0];
  }
  if (rows.length === 0) return notFound("No queue is in use");
}

/** Yields each queue of a keyspace, as the object for `--json` and as a row of the table. */
async function* queuesIn(keyspace: Keyspace, database: string) {
  for await (const queue of keyspace.queues()) {
    const prefix = fromLatin1(shownQueue(toLatin1(toBytes(queue.path))).prefix);
    const { name } = queue;
    const status = await queue.status();
    const { ageMs, listeners, isPaused } = status;
    yield {
      json: { name, database, ...bytesField("prefix", prefix), ...status },
      row: [
        name,
        ...MESSAGE_STATES.map((state) => `${status[state]}`),
        ageMs === 0 ? "-" : formatDuration(ageMs / 1000),
        `${listeners}`,
        isPaused ? "paused" : "active",
        database,
        printable(prefix),
      ],
    };
  }
}
