/**
 * The command `queue`: shows queues with their messages, listeners and schedules, and changes them.
 *
 * A _dead letter_ is a failed message that dkv no longer retries. A _schedule_ enqueues a message
 * at regular times. A `Queue` is one queue, and `TenantQueues` is a declaration: the queue of one
 * name in all tenants, which `--all-tenants` selects.
 *
 * @module
 */

import { fromLatin1 } from "../../base/encoding/latin1.ts";
import {
  counted,
  formatTime,
  printable,
  shortened,
} from "../../base/encoding/text.ts";
import { QueueOverview } from "../../client/admin/queue_overview.ts";
import type {
  Client,
  Queue,
  QueueMessage,
  TenantQueues,
} from "../../client/client.ts";
import { bytesField } from "../../client/calls/result.ts";
import {
  ALL_MESSAGE_STATES,
  DENO_KV_QUEUE,
  DENO_KV_QUEUES,
} from "../../proto/formats/queue_path.ts";
import { command } from "../command.ts";
import { connect, DATABASE_FLAGS } from "../connection.ts";
import { v8Text } from "../denokv_text.ts";
import { notFound, UsageError } from "../exit.ts";
import { choice, durationFlagText, number, text, toggle } from "../flags.ts";
import { type Actions, formsOf, type Invocation } from "../invocation.ts";
import { listBacklogs, listQueues } from "../queue_list.ts";
import {
  configure,
  factLines,
  SETTING_FLAGS,
  showStatus,
} from "../queue_settings.ts";
import { note, oneLine, table } from "../terminal.ts";
import { checkPrefix, PARTIAL_FLAG } from "../selection.ts";
import { noteStarTenant } from "./tenants.ts";

/** How much of a value or an error a line shows. */
const SHOWN_CHARACTERS = 60;

const FLAGS = {
  state: choice("STATE", ALL_MESSAGE_STATES.join(", "), ALL_MESSAGE_STATES),
  limit: number("list at most N messages of each state", { min: 1 }),
  all: toggle("cancel, retry, drop: all messages, instead of ID"),
  yes: toggle("cancel, drop: really remove all these messages"),
  prefix: text("P", "the queues of a client for the prefix P"),
  ...PARTIAL_FLAG,
  "all-tenants": toggle("the queue with this NAME in every tenant"),
  ...SETTING_FLAGS,
  ...DATABASE_FLAGS,
};

/** What each action changes, and what it prints after its count, as in "3 messages dropped". */
const CHANGES = {
  cancel: { kind: "unfinished message", done: "cancelled" },
  promote: { kind: "delayed message", done: "due now" },
  retry: { kind: "dead letter", done: "ready again" },
  drop: { kind: "dead letter", done: "dropped" },
};

type Verb = keyof typeof CHANGES;
type Cli = Invocation<typeof FLAGS>;
type Action = (cli: Cli, queue: Queue, word: string) => Promise<number | void>;

const ACTIONS: Actions<Action> = {
  "[list [NAME]]": listMessages,
  "status NAME": showStatus,
  "listeners NAME": listListeners,
  "show NAME ID": show,
  "add NAME VALUE": async (cli, queue, value) => {
    const id = await queue.enqueue(value);
    await cli.print({ id }, id);
  },
  "cancel NAME [ID] [--all] [--yes]": change("cancel"),
  "promote NAME ID": async (cli, queue, id) =>
    await printChange(cli, "promote", await queue.promote(id)),
  "retry NAME [ID] [--all]": change("retry"),
  "drop NAME [ID] [--all] [--yes]": change("drop"),
  "pause NAME": pause,
  "resume NAME": resume,
  "configure NAME [--rate N/TIME] [--keep TIME] …": configure,
  "schedules NAME": listSchedules,
  "run NAME SCHEDULE": async (cli, queue, name) => {
    if (!await queue.runSchedule(name)) return notFound(`No schedule ${name}`);
    await cli.print({ name }, `Ran the schedule ${name}`);
  },
  "unschedule NAME SCHEDULE": async (cli, queue, name) => {
    if (!await queue.unschedule(name)) return notFound(`No schedule ${name}`);
    await cli.print({ name }, `Removed the schedule ${name}`);
  },
  "undeclare NAME --all-tenants": () => {
    throw new UsageError("queue undeclare takes --all-tenants");
  },
};

/** What the actions do with `--all-tenants`. The other actions need the queue of one tenant. */
const DECLARED_ACTIONS: Readonly<
  Record<
    string,
    (cli: Cli, queues: TenantQueues, client: Client) => Promise<number | void>
  >
> = {
  list: (cli, queues, client) =>
    cli.flags.state
      ? listMessages(cli, queues)
      : listBacklogs(cli, { client, queues }),
  retry: async (cli, queues) =>
    await printChange(cli, "retry", await queues.retryAll()),
  drop: async (cli, queues) =>
    await printChange(cli, "drop", await queues.dropAll()),
  status: showStatus,
  listeners: listListeners,
  pause,
  resume,
  configure,
  async undeclare(cli, queues, client) {
    const { name } = queues;
    const declared = await client.tenants.queues();
    if (!declared.some((other) => other.name === name)) {
      return notFound(`No queue ${name} is declared for all tenants`);
    }
    await queues.undeclare();
    await cli.print({ name }, `Removed the declaration of the queue ${name}`);
  },
};

export const queue = command({
  ...formsOf(ACTIONS),
  about: "show, pause and configure queues; retry or remove messages",
  details: [
    "list prints how many messages each queue has, and how long the oldest one has waited. It covers all databases, unless you choose one. With NAME, it prints the messages of that queue, the dead ones first, and the completed ones last, from the newest on: each with its id, its state, its holder, time or last error, the beginning of its value, and its progress or result. show prints all of one message.",
    "cancel removes a message, or with --all, the waiting and running messages. For a running message, it aborts the handler's signal and refuses its commits, but can't take back what the handler does elsewhere; the message shows as cancelled until the handler has ended. promote ends the delay of a message, or its pause before a retry. retry makes dead letters ready again, and drop deletes them. The queue of Deno KV is called denokv. The exit code is 1 if there is nothing to show or change.",
    "After pause, listeners get no messages until resume. configure changes the settings that its options name; the value off removes a setting. run enqueues the message of a schedule now.",
    "list shows a queue that is declared for all tenants as one row, with the prefix */. With --all-tenants, the actions status, listeners, pause, resume and configure mean that declaration, list NAME prints the tenants with dead letters or the longest waits, list NAME --state dead prints all dead letters with their tenants, retry and drop take --all, and undeclare removes the declaration, but no messages.",
    "In the row of one tenant, 0 own means that no listener serves only that tenant. The listeners for all tenants aren't counted there.",
  ],
  examples: [
    "dkv queue add mail hello",
    "dkv queue list",
    "dkv queue list mail --state ready --limit 10",
    "dkv queue configure mail --rate 100/1s --keep 1h",
    "dkv queue pause mail",
    "dkv queue cancel mail --all --yes",
  ],
  flags: FLAGS,
  async run(cli) {
    const [action, [name, word]] = cli.action(ACTIONS);
    const { words: [verb = "list"], flags: { prefix, all } } = cli;
    const onlyDeclared = cli.flags["all-tenants"];
    if (onlyDeclared) checkAllTenants(cli, { verb, id: word });
    if (/^(cancel|retry|drop)$/.test(verb) && all !== (word === "")) {
      throw new UsageError(`queue ${verb} takes NAME and ID (or --all)`);
    }
    const isSetting = Object.keys(SETTING_FLAGS).some((flag) =>
      cli.given.has(flag)
    );
    if (verb === "configure" && !isSetting) {
      throw new UsageError(
        "configure needs a setting, such as --rate or --keep",
      );
    }
    if (verb !== "list" || name === "") {
      cli.refuse(["state", "limit"], "requires list with a NAME");
    }
    if (name.includes("/")) {
      throw new UsageError("The NAME of a queue has no /. Use --prefix");
    }
    if (all && (verb === "cancel" || verb === "drop") && !cli.flags.yes) {
      const where = onlyDeclared ? " in all tenants" : "";
      const running = verb === "cancel" ? ", and aborts the running ones" : "";
      throw new UsageError(
        `This deletes all ${
          CHANGES[verb].kind
        }s of the queue ${name}${where} for good${running}. Add --yes if you mean it`,
      );
    }
    // With a name, the prefix is a part of one queue's path, and selects no neighbour.
    if (name === "") checkPrefix(prefix, cli.flags);
    noteStarTenant(prefix);
    await using client = await connect(cli);
    if (name === "") {
      return await listQueues(cli, { client, prefix, onlyDeclared });
    }
    if (onlyDeclared) {
      return await DECLARED_ACTIONS[verb]!(
        cli,
        client.tenants.queue(name),
        client,
      );
    }
    const queue = await queueOf(client, { name, prefix });
    if (
      prefix === undefined &&
      await new QueueOverview(client).isOnlyDeclared(queue)
    ) {
      return notFound(
        `The queue ${name} is declared for all tenants. Add --all-tenants, or choose a tenant with --prefix`,
      );
    }
    return await action(cli, queue, word);
  },
});

/** Refuses the flags and actions that can't be combined with `--all-tenants`. */
function checkAllTenants(
  cli: Cli,
  { verb, id }: { verb: string; id: string },
): void {
  const isForDead = cli.flags.state === "dead";
  cli.refuse(
    isForDead ? ["prefix"] : ["prefix", "state", "limit"],
    "can't be combined with --all-tenants",
  );
  if (verb in DECLARED_ACTIONS && id === "") return;
  cli.refuse(
    ["all-tenants"],
    `can't be used with ${verb}${id && " ID"}. Choose a tenant with --prefix`,
  );
}

/**
 * The queue with a name, below `--prefix`. The queue of Deno KV is a special case: its prefix ends
 * with a byte that can't be typed, so this function adds that byte.
 */
async function queueOf(
  client: Client,
  { name, prefix }: { name: string; prefix: string | undefined },
): Promise<Queue> {
  if (name !== DENO_KV_QUEUE || prefix?.startsWith("denokv/") === false) {
    return (prefix ? client.prefix(prefix, { partial: true }) : client).queue(
      name,
    );
  }
  prefix ??= `denokv/${(await client.status()).database || "default"}/`;
  return client.prefix(prefix, { partial: true }).prefix(
    fromLatin1(DENO_KV_QUEUES),
  ).queue(name);
}

async function listMessages(cli: Cli, queue: Queue | TenantQueues) {
  const { state: chosen, limit } = cli.flags;
  const all = [
    "dead",
    "running",
    "ready",
    "blocked",
    "delayed",
    "completed",
  ] as const;
  let isEmpty = true;
  for (const state of chosen ? [chosen] : all) {
    let count = 0;
    const newestFirst = state === "completed";
    // Only a declaration has the method `of`, and it can list only its dead letters.
    const messages = "of" in queue
      ? queue.messages("dead")
      : queue.messages(state, { newestFirst });
    for await (const message of messages) {
      isEmpty = false;
      const { id, holder, dueAtMs, lastError } = message;
      const isTimed = state === "delayed" || state === "completed" ||
        lastError === null;
      const outcome = message.result ?? message.progress;
      const about = holder ?? (isTimed ? formatTime(dueAtMs) : lastError);
      const cells = [
        about,
        valueText(queue, message),
        ...outcome ? [printable(outcome)] : [],
      ]
        .map((cell) => shortened(oneLine(cell), SHOWN_CHARACTERS));
      const place = message.tenant === undefined
        ? []
        : [oneLine(message.tenant)];
      await cli.print(
        jsonOf(message),
        [...place, id, stateText(message), ...cells].join("\t"),
      );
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
  const { state, attempts, priority, orderingKey, holder, errors } = json;
  const { progress, result, waitedMs, ranMs } = message;
  const time = state === "dead"
    ? "died"
    : state === "completed"
    ? state
    : "due";
  const facts = factLines({
    ...{
      id,
      state: stateText(message),
      attempts,
      priority,
      orderingKey,
      holder,
    },
    enqueued: formatTime(message.enqueuedAtMs),
    [time]: formatTime(message.dueAtMs),
    waited: waitedMs === null ? null : durationFlagText(waitedMs),
    ran: ranMs === null ? null : durationFlagText(ranMs),
    value: valueText(queue, message),
    progress: progress && printable(progress),
    result: result && printable(result),
  });
  await cli.print(json, [
    ...facts,
    ...errors.map((text, at) => `${at === 0 ? "\n" : "Caused by: "}${text}`),
  ]);
}

function change(verb: Exclude<Verb, "promote">): Action {
  return async (cli, queue, id) => {
    const count = await (id ? queue[verb](id) : queue[`${verb}All`]());
    return await printChange(cli, verb, count);
  };
}

async function printChange(cli: Cli, verb: Verb, count: number) {
  const { kind, done } = CHANGES[verb];
  if (count > 0) {
    return await cli.print(
      { count },
      `${counted(count, "message")} ${done}`,
    );
  }
  const [, name, id] = cli.words;
  const which = id ? `${kind} ${id}` : `${kind}s`;
  return notFound(`The queue ${name} has no ${which}`);
}

async function pause(cli: Cli, queue: Queue | TenantQueues) {
  await queue.pause();
  await cli.print({ isPaused: true }, `Paused ${titleOf(cli, queue)}`);
  // A queue can be paused before its first use, so a wrong name or database is no error. Without
  // this note, the user would believe that the intended queue has stopped.
  const status = await queue.status();
  if (
    status.listeners === 0 &&
    ALL_MESSAGE_STATES.every((state) => status[state] === 0)
  ) {
    note(
      "It has no messages or listeners. Check its name and database with: dkv queue list",
    );
  }
}

async function resume(cli: Cli, queue: Queue | TenantQueues) {
  const { isPaused } = await queue.status();
  if (!isPaused) return notFound(`The queue ${queue.name} isn't paused`);
  await queue.resume();
  if ((await queue.status()).isPaused) {
    return notFound(
      `The queue ${queue.name} stays paused for all tenants. Resume it with --all-tenants`,
    );
  }
  await cli.print({ isPaused: false }, `Resumed ${titleOf(cli, queue)}`);
}

function titleOf({ flags }: Cli, { name }: Queue | TenantQueues): string {
  return `the queue ${name}${flags["all-tenants"] ? " in all tenants" : ""}`;
}

async function listListeners(cli: Cli, queue: Queue | TenantQueues) {
  const listeners = await queue.listeners();
  if (listeners.length === 0) {
    const { isDeclared } = await queue.status();
    const hint = isDeclared
      ? " of its own. Try --all-tenants instead of --prefix"
      : "";
    return notFound(`The queue ${queue.name} has no listeners${hint}`);
  }
  if (cli.isJson) {
    for (const listener of listeners) await cli.print(listener, "");
    return;
  }
  const rows = listeners.map(({ holder, running, concurrency, prefetch }) => [
    ...[running, concurrency, prefetch].map(String),
    // Without the remark, the listener of a killed program looks like a live one.
    oneLine(holder) + (concurrency === 0 ? " (stopping or disconnected)" : ""),
  ]);
  const headings = ["RUNNING", "CONCURRENCY", "PREFETCH", "PROGRAM"];
  await cli.out.line(table(headings, rows).join("\n"));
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
function jsonOf(message: QueueMessage) {
  const { value, progress, result, error, attempt, ...fields } = message;
  const errors: string[] = [];
  for (let link: unknown = error; link instanceof Error; link = link.cause) {
    errors.push(link.stack || String(link));
  }
  // For a message that waits or is dead, `attempt` is the number of its next delivery.
  const isDelivered = fields.state === "running" ||
    fields.state === "completed";
  const attempts = isDelivered ? attempt : attempt - 1;
  return {
    ...fields,
    attempts,
    errors,
    ...bytesField("value", value),
    ...progress && bytesField("progress", progress),
    ...result && bytesField("result", result),
  };
}

function stateText({ state, isCancelled }: QueueMessage): string {
  return isCancelled ? `${state}, cancelled` : state;
}

function valueText(
  { name }: Pick<Queue, "name">,
  { value }: QueueMessage,
): string {
  return name === DENO_KV_QUEUE ? v8Text(value) : printable(value);
}
