/**
 * The command `queue`: shows queues and their messages, and adds, cancels, retries or drops
 * messages.
 *
 * @module
 */

import { fromLatin1, toLatin1 } from "../../base/latin1.ts";
import {
  counted,
  formatDuration,
  formatTime,
  printable,
  shortened,
} from "../../base/text.ts";
import type { Client, Queue, QueueMessage } from "../../client/client.ts";
import { toBytes } from "../../client/keys.ts";
import { bytesField } from "../../client/result.ts";
import {
  DENO_KV_QUEUE,
  DENO_KV_QUEUES,
  MESSAGE_STATES,
  shownQueue,
} from "../../proto/formats/queue_path.ts";
import { command } from "../command.ts";
import { connect, DATABASE_FLAGS } from "../connection.ts";
import { v8Text } from "../denokv_text.ts";
import { notFound, UsageError } from "../exit.ts";
import { choice, number, text, toggle } from "../flags.ts";
import { type Actions, formsOf, type Invocation } from "../invocation.ts";
import { oneLine, table } from "../terminal.ts";

/** How much of a value or an error a line shows. */
const SHOWN_CHARACTERS = 60;

const FLAGS = {
  state: choice("STATE", MESSAGE_STATES.join(", "), MESSAGE_STATES),
  limit: number("list at most N messages of each state", { min: 1 }),
  all: toggle("cancel, retry, drop: all messages, instead of ID"),
  prefix: text("P", "the queues of a client for the prefix P"),
  ...DATABASE_FLAGS,
};

type Cli = Invocation<typeof FLAGS>;
type Action = (cli: Cli, queue: Queue, word: string) => Promise<number | void>;

const ACTIONS: Actions<Action> = {
  "[list [NAME]]": listMessages,
  "show NAME ID": show,
  "add NAME VALUE": async (cli, queue, value) => {
    const id = await queue.enqueue(value);
    await cli.print({ id }, id);
  },
  "cancel NAME [ID] [--all]": change("cancel", "cancelled"),
  "retry NAME [ID] [--all]": change("retry", "ready again"),
  "drop NAME [ID] [--all]": change("drop", "dropped"),
  "schedules NAME": listSchedules,
  "unschedule NAME SCHEDULE": async (cli, queue, name) => {
    if (!await queue.unschedule(name)) return notFound(`No schedule ${name}`);
    await cli.print({ name }, `Removed the schedule ${name}`);
  },
};

export const queue = command({
  ...formsOf(ACTIONS),
  about: "show queues; cancel, retry or drop messages",
  details: [
    "list prints how many messages each queue has, and how long the oldest one has waited. With NAME, it prints the messages of that queue, the dead ones first: each with its id, its state, its holder, time or last error, and the beginning of its value. show prints all of one message.",
    "cancel removes waiting messages. retry makes dead letters ready again, and drop deletes them. The queue of Deno KV is called denokv. The exit code is 1 if there is nothing to show or change.",
  ],
  examples: [
    "dkv queue add mail hello",
    "dkv queue list",
    "dkv queue list mail --state ready --limit 10",
    "dkv queue cancel mail --all",
  ],
  flags: FLAGS,
  async run(cli) {
    const [action, [name, word]] = cli.action(ACTIONS);
    const { words: [verb = ""], flags: { prefix, all } } = cli;
    if (/^(cancel|retry|drop)$/.test(verb) && all !== (word === "")) {
      throw new UsageError(`queue ${verb} takes NAME and ID (or --all)`);
    }
    if (name.includes("/")) {
      throw new UsageError("The NAME of a queue has no /. Use --prefix");
    }
    await using client = await connect(cli);
    if (name === "") return await listQueues(cli, client);
    return await action(cli, await queueOf(client, { name, prefix }), word);
  },
});

/**
 * The queue with a name, below `--prefix`. The queue of Deno KV is a special case: its prefix ends
 * with a byte that can't be typed, so this function adds that byte.
 */
async function queueOf(
  client: Client,
  { name, prefix }: { name: string; prefix: string | undefined },
): Promise<Queue> {
  if (name !== DENO_KV_QUEUE || prefix?.startsWith("denokv/") === false) {
    return (prefix ? client.prefix(prefix) : client).queue(name);
  }
  prefix ??= `denokv/${(await client.status()).database || "default"}/`;
  return client.prefix(prefix).prefix(fromLatin1(DENO_KV_QUEUES)).queue(name);
}

async function listQueues(cli: Cli, client: Client) {
  const { prefix: start } = cli.flags;
  const rows: string[][] = [];
  for await (const queue of (start ? client.prefix(start) : client).queues()) {
    const prefix = fromLatin1(shownQueue(toLatin1(toBytes(queue.path))).prefix);
    const status = await queue.status();
    const json = {
      name: queue.name,
      ...bytesField("prefix", prefix),
      ...status,
    };
    if (cli.isJson) await cli.print(json, "");
    const { ageMs } = status;
    rows.push([
      queue.name,
      ...MESSAGE_STATES.map((state) => `${status[state]}`),
      ageMs === 0 ? "-" : formatDuration(ageMs / 1000),
      printable(prefix),
    ]);
  }
  if (rows.length === 0) return notFound("No queue is in use");
  const states = MESSAGE_STATES.map((state) => state.toUpperCase());
  const lines = table(["NAME", ...states, "WAITING FOR", "PREFIX"], rows);
  if (!cli.isJson) await cli.out.line(lines.join("\n"));
}

async function listMessages(cli: Cli, queue: Queue) {
  const { state: chosen, limit } = cli.flags;
  const all = ["dead", "running", "ready", "blocked", "delayed"] as const;
  let isEmpty = true;
  for (const state of chosen ? [chosen] : all) {
    let count = 0;
    for await (const message of queue.messages(state)) {
      isEmpty = false;
      const { id, holder, dueAtMs, lastError } = message;
      const isTimed = state === "delayed" || lastError === null;
      const about = holder ?? (isTimed ? formatTime(dueAtMs) : lastError);
      const cells = [about, valueText(queue, message)]
        .map((cell) => shortened(oneLine(cell), SHOWN_CHARACTERS));
      await cli.print(jsonOf(message), [id, state, ...cells].join("\t"));
      if (++count === limit) break;
    }
  }
  if (!isEmpty) return;
  const messages = chosen ? `${chosen} messages` : "messages";
  return notFound(`The queue ${queue.name} has no ${messages}`);
}

async function show(
  cli: Cli,
  queue: Queue,
  id: string,
) {
  const message = await queue.get(id);
  if (!message) return notFound(`The queue ${queue.name} has no message ${id}`);
  const json = jsonOf(message);
  const { state, attempts, priority, key, holder, errors } = json;
  const facts = Object.entries({
    ...{ id, state, attempts, priority, key, holder },
    enqueued: formatTime(message.enqueuedAtMs),
    [state === "dead" ? "died" : "due"]: formatTime(message.dueAtMs),
    value: valueText(queue, message),
  });
  await cli.print(json, [
    ...facts.filter(([, fact]) => fact !== null)
      .map(([name, fact]) => `${name.padEnd(10)}${fact}`),
    ...errors.map((text, at) => `${at === 0 ? "\n" : "Caused by: "}${text}`),
  ]);
}

function change(verb: "cancel" | "retry" | "drop", done: string): Action {
  return async (cli, queue, id) => {
    const count = await queue[verb](id || { all: true });
    if (count > 0) {
      return await cli.print({ count }, `${counted(count, "message")} ${done}`);
    }
    const kind = verb === "cancel" ? "waiting message" : "dead letter";
    const which = id ? `${kind} ${id}` : `${kind}s`;
    return notFound(`The queue ${queue.name} has no ${which}`);
  };
}

async function listSchedules(cli: Cli, queue: Queue) {
  const schedules = await queue.schedules();
  for (const schedule of schedules) {
    const { name, everyMs, cron, timeZone, nextAtMs } = schedule;
    const rule = cron ? `${cron} ${timeZone || "UTC"}` : `every ${everyMs} ms`;
    const next = nextAtMs ? formatTime(nextAtMs) : "never";
    await cli.print(schedule, `${name}\t${rule}\tnext ${next}`);
  }
  if (schedules.length > 0) return;
  return notFound(`The queue ${queue.name} has no schedules`);
}

/**
 * The object that `--json` prints for a message. Its `errors` has the stack of the last error, and
 * of each of its causes.
 */
function jsonOf({ value, error, attempt, ...fields }: QueueMessage) {
  const errors: string[] = [];
  for (let link: unknown = error; link instanceof Error; link = link.cause) {
    errors.push(link.stack || String(link));
  }
  const attempts = fields.state === "running" ? attempt : attempt - 1;
  return { ...fields, attempts, errors, ...bytesField("value", value) };
}

function valueText({ name }: Queue, { value }: QueueMessage): string {
  return name === DENO_KV_QUEUE ? v8Text(value) : printable(value);
}
