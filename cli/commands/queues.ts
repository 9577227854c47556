/**
 * The command `queue`: shows queues and their dead letters, and retries or drops those.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import {
  DENO_KV_QUEUE,
  denoKvQueuesPrefix,
} from "../../proto/formats/queue_format.ts";
import type { Client, Keyspace, Queue } from "../../client/client.ts";
import { bytesField } from "../../client/result.ts";
import { type Arguments, EXIT, UsageError } from "../arguments.ts";
import {
  connectClient,
  type Invocation,
  notFound,
  printResult,
} from "../invocation.ts";
import { oneLine, table } from "../terminal.ts";
import {
  counted,
  formatDuration,
  printable,
  shortened,
} from "../../base/text.ts";

/** How much of a value or an error a line shows. */
const SHOWN_CHARACTERS = 60;

/** `dkv queue list [NAME]`, `dkv queue retry|drop NAME ID|--all`. */
export async function queue(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  const [action = "list", name, id, ...rest] = args.positionals;
  if (action !== "list" && action !== "retry" && action !== "drop") {
    throw new UsageError(`queue takes list, retry or drop, not ${action}`);
  }
  const all = args.flag("all");
  const isValid = action === "list"
    ? id === undefined && !all
    : name !== undefined && all === (id === undefined) && rest.length === 0;
  if (!isValid || name === "" || name?.includes("/")) {
    const takes = action === "list"
      ? "an optional NAME"
      : "NAME, and an ID or --all";
    throw new UsageError(`queue ${action} takes ${takes}`);
  }
  await using client = await connectClient(args);
  const places = await placesOf(client, args);
  if (name === undefined) return await listQueues(invocation, places);
  const chosen = (name === DENO_KV_QUEUE ? places.at(-1)! : places[0]!).queue(
    name,
  );
  if (action === "list") return await listDeadLetters(invocation, chosen);
  const count = await chosen[action](id ?? { all: true });
  if (count === 0) {
    return notFound(
      `The queue ${name} has no dead letter${id ? ` ${id}` : "s"}`,
    );
  }
  const done = action === "retry" ? "ready again" : "dropped";
  await printResult(invocation, {
    json: { count },
    text: `${counted(count, "message")} ${done}`,
  });
  return EXIT.done;
}

/** Where queues are: below `--prefix`, or at the top and in Deno KV. */
async function placesOf(client: Client, args: Arguments): Promise<Keyspace[]> {
  const prefix = args.text("prefix");
  if (prefix !== undefined) return [client.prefix(prefix)];
  const { database } = await client.status();
  const denoKv = denoKvQueuesPrefix(database || "default");
  return [client, client.prefix(Buffer.from(denoKv, "latin1"))];
}

async function listQueues(
  { args, out }: Invocation,
  places: readonly Keyspace[],
): Promise<number> {
  const headings = [
    "NAME",
    "READY",
    "DELAYED",
    "RUNNING",
    "DEAD",
    "WAITING FOR",
  ];
  const rows: string[][] = [];
  for (const place of places) {
    for await (const one of place.queues()) {
      const status = await one.status();
      if (args.flag("json")) {
        await out.line(JSON.stringify({ name: one.name, ...status }));
      }
      const { ready, delayed, running, dead, ageMs } = status;
      const age = ageMs === 0 ? "-" : formatDuration(ageMs / 1000);
      rows.push([
        shown(one.name),
        ...[ready, delayed, running, dead].map(String),
        age,
      ]);
    }
  }
  if (rows.length === 0) return notFound("No queue has messages");
  if (!args.flag("json")) {
    for (const line of table(headings, rows)) {
      await out.line(line);
    }
  }
  return EXIT.done;
}

async function listDeadLetters(
  { args, out }: Invocation,
  chosen: Queue,
): Promise<number> {
  let count = 0;
  for await (
    const { id, attempt, enqueuedAtMs, lastError, value } of chosen
      .deadLetters()
  ) {
    count++;
    const json = {
      id,
      attempts: attempt - 1,
      enqueuedAtMs,
      lastError,
      ...bytesField("value", value),
    };
    const text = [
      id,
      shown(lastError ?? ""),
      shortened(printable(value), SHOWN_CHARACTERS),
    ];
    await out.line(args.flag("json") ? JSON.stringify(json) : text.join("\t"));
  }
  return count > 0
    ? EXIT.done
    : notFound(`The queue ${chosen.name} has no dead letters`);
}

function shown(text: string): string {
  return shortened(printable(Buffer.from(oneLine(text))), SHOWN_CHARACTERS);
}
