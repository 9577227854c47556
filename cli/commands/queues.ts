/**
 * The command `queue`: shows queues and their dead letters, and retries or drops dead letters.
 *
 * @module
 */

import {
  counted,
  formatDuration,
  printable,
  shortened,
} from "../../base/text.ts";
import type { Client, Keyspace, Queue } from "../../client/client.ts";
import { bytesField } from "../../client/result.ts";
import {
  DENO_KV_QUEUE,
  denoKvQueuesPrefix,
} from "../../proto/formats/queue_format.ts";
import { command } from "../command.ts";
import { connect, DATABASE_FLAGS } from "../connection.ts";
import { notFound, UsageError } from "../exit.ts";
import { text, toggle } from "../flags.ts";
import type { Invocation } from "../invocation.ts";
import { oneLine, table } from "../terminal.ts";

/** How much of a value or an error a line shows. */
const SHOWN_CHARACTERS = 60;

/** The command `queue`. */
export const queue = command({
  usage: ["list [NAME]", "retry NAME ID | --all", "drop NAME ID | --all"],
  about: "show queues; retry or drop dead letters",
  details: [
    "list prints how many messages each queue has, and how long the oldest one has waited. With NAME, it prints the dead letters of that queue: the messages that have failed too often, each with its id and its last error.",
    "retry makes dead letters ready again, and drop deletes them. The queue of Deno KV is called denokv. The exit code is 1 if there is nothing to show or change.",
  ],
  examples: [
    "dkv put queue:mail/dead/1 hello",
    "dkv queue list mail",
    "dkv queue retry mail --all",
    "dkv queue list",
  ],
  actions: ["list", "retry", "drop"],
  flags: {
    all: toggle("all dead letters of the queue"),
    prefix: text("P", "the queues of a client for the prefix P"),
    ...DATABASE_FLAGS,
  },
  async run(cli) {
    const [action = "list", name, id, ...rest] = cli.positionals;
    if (action !== "list" && action !== "retry" && action !== "drop") {
      throw new UsageError(`queue takes list, retry or drop, not ${action}`);
    }
    const all = cli.flags.all;
    const isValid = action === "list"
      ? id === undefined && !all
      : name !== undefined && all === (id === undefined) && rest.length === 0;
    if (!isValid || name === "" || name?.includes("/")) {
      const takes = action === "list"
        ? "an optional NAME"
        : "NAME, and an ID or --all";
      throw new UsageError(`queue ${action} takes ${takes}`);
    }
    await using client = await connect(cli);
    const places = await placesOf(client, cli.flags.prefix);
    if (name === undefined) return await listQueues(cli, places);
    const place = name === DENO_KV_QUEUE ? places.at(-1)! : places[0]!;
    const chosen = place.queue(name);
    if (action === "list") return await listDeadLetters(cli, chosen);
    const count = await chosen[action](id ?? { all: true });
    const letters = id ? `letter ${id}` : "letters";
    if (count === 0) {
      return notFound(`The queue ${name} has no dead ${letters}`);
    }
    const done = action === "retry" ? "ready again" : "dropped";
    await cli.print({ count }, `${counted(count, "message")} ${done}`);
  },
});

/** Where queues are: below `--prefix`, or at the top and in Deno KV. */
async function placesOf(client: Client, prefix?: string): Promise<Keyspace[]> {
  if (prefix !== undefined) return [client.prefix(prefix)];
  const { database } = await client.status();
  const denoKv = denoKvQueuesPrefix(database || "default");
  return [client, client.prefix(Buffer.from(denoKv, "latin1"))];
}

async function listQueues(
  cli: Invocation,
  places: readonly Keyspace[],
): Promise<number | void> {
  const rows: string[][] = [];
  for (const place of places) {
    for await (const one of place.queues()) {
      const status = await one.status();
      if (cli.isJson) await cli.print({ name: one.name, ...status }, "");
      const { ready, delayed, running, dead, ageMs } = status;
      const counts = [ready, delayed, running, dead].map(String);
      const age = ageMs === 0 ? "-" : formatDuration(ageMs / 1000);
      rows.push([shown(one.name), ...counts, age]);
    }
  }
  if (rows.length === 0) return notFound("No queue has messages");
  const states = ["READY", "DELAYED", "RUNNING", "DEAD"];
  const lines = table(["NAME", ...states, "WAITING FOR"], rows);
  if (!cli.isJson) await cli.out.line(lines.join("\n"));
}

async function listDeadLetters(
  cli: Invocation,
  chosen: Queue,
): Promise<number | void> {
  let count = 0;
  for await (const letter of chosen.deadLetters()) {
    count++;
    const { id, attempt, enqueuedAtMs, lastError, value } = letter;
    const json = { id, attempts: attempt - 1, enqueuedAtMs, lastError };
    const start = shortened(printable(value), SHOWN_CHARACTERS);
    await cli.print(
      { ...json, ...bytesField("value", value) },
      `${id}\t${shown(lastError ?? "")}\t${start}`,
    );
  }
  if (count > 0) return;
  return notFound(`The queue ${chosen.name} has no dead letters`);
}

function shown(text: string): string {
  return shortened(printable(Buffer.from(oneLine(text))), SHOWN_CHARACTERS);
}
