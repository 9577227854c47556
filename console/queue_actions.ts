/**
 * The console's buttons that change a queue, its schedules or its messages. Each opens the dialog
 * of `action.ts`, which shows the `dkv queue` command that does the same.
 *
 * A _dead_ message has failed too often, or its listener has given up. A _blocked_ message waits
 * for an earlier message with the same ordering key, and a _schedule_ enqueues a message at regular
 * times. A tenant's queue _inherits_ settings from its declaration, the queue of that name for all
 * tenants.
 *
 * @module
 */

import type { VNode } from "preact";
import { counted } from "../base/encoding/text.ts";
import {
  type ListedQueue,
  type QueueDetails,
  QueueOverview,
} from "../client/admin/queue_overview.ts";
import type { Queue, QueueConfiguration } from "../client/client.ts";
import { shownQueue } from "../proto/formats/queue_path.ts";
import { isDeclaration } from "../proto/formats/tenant.ts";
import { actionButton, Notice } from "./action.ts";
import { node, prefixRange } from "./api.ts";
import { commandText, lineOf } from "./display.ts";
import type { Answers } from "./questions.ts";
import { nameOf, type QueueAddress } from "./queue_text.ts";
import type { Need } from "./rights.ts";
import { bytesOf, capitalized, msOf } from "./units.ts";
import { tags } from "./view.ts";

/** What can be done with a message. */
export type Verb = "cancel" | "retry" | "drop";

const MIB = 1024 * 1024;
/** What the dialog proposes as the size of the kept messages, as `dkv queue configure` does. */
const KEPT_BYTES = 16 * MIB;
const NO_WAY_BACK = "Nothing brings a removed message back.";
const IF_RUNNING =
  "A running handler is told to stop, and can commit nothing more, but what it does outside of dkv may still happen. Its message stays listed until it ends.";
const MOVED_ON =
  "Nothing was changed, because this message is gone or has another state by now.";

/** Without an id, the button changes all messages that `verb` applies to. */
export function changeButton(verb: Verb, place: QueueAddress, id = ""): VNode {
  const kind = verb === "cancel" ? "waiting and running" : "dead";
  const target = id ? `the message ${id}` : `all ${kind} messages`;
  const text = capitalized(verb) + (id ? "" : " all");
  return actionButton(text, {
    title: `${text} ${id ? "this message" : `${kind} messages`}`,
    needs: writing(place),
    // The confirming button can't be called "Cancel", because that is the button that closes the
    // dialog.
    verb: verb === "cancel" ? "Remove" : capitalized(verb),
    about: verb === "retry"
      ? `This puts ${target} back into the queue, to run again from the start.`
      : `This removes ${target} from the queue. You can't undo that.` +
        (verb === "cancel" ? ` ${IF_RUNNING}` : ""),
    ...verb !== "retry" && { isDestructive: true, wayBack: NO_WAY_BACK },
    command: () =>
      commandFor(place, [verb, ...id ? [id] : []], {
        all: !id,
        yes: !id && verb !== "retry",
      }),
    async run(_, { signal }) {
      const count = id
        ? await (await queueAt(place))[verb](id)
        : await changeAll(verb, { ...place, signal });
      if (id && count === 0) throw new Error(MOVED_ON);
      const done = verb === "retry" ? "retried" : "removed";
      const remark = count === 0
        ? `There were no ${kind} messages.`
        : verb !== "retry" && NO_WAY_BACK;
      return new Notice(
        tags.p(null, `${counted(count, "message")} ${done}. `, remark),
      );
    },
  });
}

/** Returns the number of changed messages. */
async function changeAll(
  verb: Verb,
  { database, queue, signal }: QueueAddress & { signal: AbortSignal },
): Promise<number> {
  const queues = await queuesIn(database);
  // A declaration can retry or drop the dead messages of all tenants, but has no `cancelAll`.
  return isDeclaration(queue) && verb !== "cancel"
    ? await queues.declaration(queue)[`${verb}All`]({ signal })
    : await queues.queue(queue)[`${verb}All`]({ signal });
}

/** Ends the delay of a message. */
export function promoteButton(place: QueueAddress, id: string): VNode {
  return actionButton("Run now", {
    title: "Run now, without the delay",
    needs: writing(place),
    verb: "Run",
    about:
      `This ends the delay of the message ${id}. The message keeps its options and its retries.`,
    command: () => commandFor(place, ["promote", id]),
    async run() {
      const queue = await queueAt(place);
      if (await queue.promote(id) === 0) throw new Error(MOVED_ON);
    },
  });
}

/**
 * Pauses a queue, or resumes it if it is paused. Null for a tenant's queue whose declaration is
 * paused, because that pause can only end for all tenants.
 */
export function pauseButton(
  place: QueueAddress,
  { isPaused, isPauseInherited }: ListedQueue,
  style = "quiet",
): VNode | null {
  if (isPauseInherited) return null;
  const verb = isPaused ? "Resume" : "Pause";
  return actionButton(verb, {
    title: `${verb} ${nameOf(place.queue)}`,
    needs: writing(place),
    verb,
    about: isPaused
      ? "The listeners get messages again."
      : "The listeners finish the messages that they already have, and get no new messages until you resume the queue. Programs can still add messages.",
    command: () => commandFor(place, [verb.toLowerCase()]),
    async run() {
      const queue = (await queuesIn(place.database)).queueOrDeclaration(
        place.queue,
      );
      await (isPaused ? queue.resume() : queue.pause());
    },
  }, style);
}

export function addButton(place: QueueAddress): VNode {
  return actionButton("Add a message", {
    title: "Add a message",
    needs: writing(place),
    verb: "Add",
    about: "The message gets the default options of the queue.",
    questions: [{ name: "Value", kind: "lines" }],
    command: (answer) => commandFor(place, ["add", answer("Value")]),
    async run(answer) {
      await (await queueAt(place)).enqueue(answer("Value"));
    },
  }, "");
}

/** Says what an empty answer does to a setting. `removal` is that text for an ordinary queue. */
function removalText(
  { status, inherited }: QueueDetails,
  { setting, removal }: { setting: "rateLimit" | "keep"; removal: string },
): string {
  if (inherited.has(setting)) {
    return "This tenant inherits the setting from the queue for all tenants. Here, you can replace it for this tenant, but not remove it.";
  }
  return status.isDeclared
    ? `${removal} The setting of the queue for all tenants then applies instead, if there is one.`
    : removal;
}

export function rateLimitButton(
  place: QueueAddress,
  details: QueueDetails,
): VNode {
  const { settings: { rateLimit }, inherited } = details;
  const removal = "To remove the limit, leave the number of messages empty.";
  const [COUNT, PERIOD] = ["Messages", "Within milliseconds"];
  const { count = "", perMs = 1000 } = rateLimit ?? {};
  return actionButton("Rate limit", {
    title: "Rate limit",
    needs: writing(place),
    verb: "Save",
    about:
      "All listeners together start at most this many messages within the given time. Retries count, too. " +
      removalText(details, { setting: "rateLimit", removal }) +
      (isDeclaration(place.queue)
        ? " Each tenant has this limit separately."
        : ""),
    questions: [
      {
        name: COUNT,
        kind: "number",
        value: `${count}`,
        isOptional: !inherited.has("rateLimit"),
      },
      { name: PERIOD, kind: "number", value: `${perMs}` },
    ],
    command: (answer) =>
      commandFor(place, ["configure"], {
        rate: answer(COUNT) ? `${answer(COUNT)}/${answer(PERIOD)}ms` : "off",
      }),
    run(answer) {
      const count = Number(answer(COUNT));
      const perMs = Number(answer(PERIOD));
      return configure(place, { rateLimit: count ? { count, perMs } : null });
    },
  }, "");
}

export function keepButton(
  place: QueueAddress,
  details: QueueDetails,
): VNode {
  const { settings: { keep }, inherited } = details;
  const removal =
    "If you leave the seconds empty, the queue removes the messages that it has kept, and from then on keeps only results, for up to an hour.";
  const [AGE, SIZE] = ["For seconds", "At most bytes"];
  const seconds = keep ? `${Math.ceil(keep.ageMs / 1000)}` : "";
  const isOff = (answer: Answers) => answer(AGE) === "";
  return actionButton("Keep", {
    title: "Keep completed messages",
    needs: writing(place),
    verb: "Save",
    about:
      "The queue keeps each completed message, with its value and its result, for this many seconds. If these messages exceed the size, the oldest are removed sooner. " +
      removalText(details, { setting: "keep", removal }),
    questions: [
      {
        name: AGE,
        kind: "number",
        value: seconds,
        isOptional: !inherited.has("keep"),
      },
      { name: SIZE, value: `${keep?.bytes ?? KEPT_BYTES}` },
    ],
    command: (answer) =>
      commandFor(place, ["configure"], {
        keep: isOff(answer) ? "off" : `${answer(AGE)}s`,
        "keep-bytes": !isOff(answer) && answer(SIZE),
      }),
    run(answer) {
      if (isOff(answer)) return configure(place, { keep: null });
      const ageMs = msOf(answer(AGE), "The time");
      return configure(place, {
        keep: { ageMs, bytes: bytesOf(answer(SIZE)) },
      });
    },
  }, "");
}

/** The buttons beside the schedule `name`. */
export function scheduleButtons(place: QueueAddress, name: string): VNode[] {
  const change = async (method: "runSchedule" | "unschedule") => {
    const queue = await queueAt(place);
    if (!await queue[method](name)) {
      throw new Error("This schedule no longer exists.");
    }
  };
  const run = actionButton("Run now", {
    title: `Run now ${name}`,
    needs: writing(place),
    verb: "Run",
    about:
      "This adds the schedule's message to the queue once, right now. The next regular run still takes place.",
    command: () => commandFor(place, ["run", name]),
    run: () => change("runSchedule"),
  });
  const remove = actionButton("Remove", {
    title: `Remove the schedule ${name}`,
    needs: writing(place),
    verb: "Remove",
    about:
      "The schedule adds no more messages, but the messages that it has already added stay in the queue. If a program still declares the schedule, that program will create it again.",
    isDestructive: true,
    command: () => commandFor(place, ["unschedule", name]),
    run: () => change("unschedule"),
  });
  return [run, remove];
}

/** What a user needs to change a queue: the permission to write all keys below its path. */
function writing({ database, queue }: QueueAddress): Need {
  return { database, all: prefixRange(queue) };
}

export async function queuesIn(database: string): Promise<QueueOverview> {
  return new QueueOverview(await node.client(database));
}

export async function queueAt(
  { database, queue }: QueueAddress,
): Promise<Queue> {
  return (await queuesIn(database)).queue(queue);
}

async function configure(
  { database, queue }: QueueAddress,
  settings: QueueConfiguration,
): Promise<void> {
  await (await queuesIn(database)).queueOrDeclaration(queue).configure(
    settings,
  );
}

/** Formats `dkv queue ACTION NAME WORDS…` for a queue. */
function commandFor(
  { queue, database }: QueueAddress,
  [action, ...words]: readonly string[],
  options: Readonly<Record<string, string | boolean>> = {},
): string {
  const { prefix, name } = shownQueue(queue);
  return commandText(`queue ${action}`, [lineOf(name), ...words], {
    ...options,
    prefix: (!isDeclaration(queue) && lineOf(prefix)) || false,
    "all-tenants": isDeclaration(queue),
    database,
  });
}
