/**
 * The buttons that change a queue, its schedules or its messages. Each opens a dialog, which shows
 * the `dkv queue` command that does the same.
 *
 * @module
 */

import type { VNode } from "preact";
import { allWrites } from "../../base/outcome.ts";
import { shownQueue } from "../../proto/formats/queue_path.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import {
  type ConfigureQueueRequest,
  KEY_VALUE_METHODS,
  type Operation,
  type QueueChangeResponse,
  QUEUES_METHODS,
  type QueueSettings,
  type QueueStatus,
} from "../../proto/generated/console_data.ts";
import { actionButton, type Answers } from "./action.ts";
import { type Bytes, callAcross, callOwner, type OwnerOptions } from "./api.ts";
import { bytesOf, commandText, lineOf } from "./display.ts";
import { nameOf, type Place } from "./queue_text.ts";
import { capitalized } from "./units.ts";

/** What can be done with a message that no listener holds. */
export type Verb = "cancel" | "retry" | "drop";

const MIB = 1024 * 1024;
/** What the dialog proposes as the size of the kept messages, as `dkv queue configure` does. */
const KEPT_BYTES = 16 * MIB;

/** Without an id, the button changes all messages that `verb` applies to. */
export function changeButton(verb: Verb, place: Place, id = ""): VNode {
  const { queue, database } = place;
  const kind = verb === "cancel" ? "ready, blocked and delayed" : "dead";
  const effect = verb === "retry" ? "enqueues again" : "removes";
  const target = id ? `the message ${id}` : `all ${kind} messages`;
  const text = capitalized(verb) + (id ? "" : " all");
  return actionButton(text, {
    title: `${text} ${id ? "this message" : `${kind} messages`}`,
    // The confirming button can't be called "Cancel", because that is the button that closes the
    // dialog.
    verb: verb === "cancel" ? "Remove" : capitalized(verb),
    about: `This ${effect} ${target}.`,
    ...verb !== "retry" && { isDestructive: true },
    command: () => commandFor(place, [verb, ...id ? [id] : []], { all: !id }),
    async run(_, { signal }) {
      const options = { database, key: queue, signal };
      const { GetQueue } = QUEUES_METHODS;
      const which = id ? { id } : {
        allThrough: (await callOwner(GetQueue, { queue }, options)).sequence,
      };
      const request = { type: "changeMessages", queue, action: verb } as const;
      for (let start: Bytes | undefined = ""; start !== undefined;) {
        const { count, next }: QueueChangeResponse = await write(
          { ...request, ...which, start },
          options,
        );
        if (id && count === 0) throw new Error("This message has moved on.");
        start = next;
      }
    },
  });
}

/** Pauses a queue, or resumes it if it is paused. */
export function pauseButton(
  place: Place,
  { isPaused }: QueueStatus,
  style = "quiet",
): VNode {
  const verb = isPaused ? "Resume" : "Pause";
  return actionButton(verb, {
    title: `${verb} ${nameOf(place.queue)}`,
    verb,
    about: isPaused
      ? "The listeners get messages again."
      : "The listeners get no more messages, and finish their running jobs. Programs can still enqueue.",
    command: () => commandFor(place, [verb.toLowerCase()]),
    run: () => configure(place, { isPaused: !isPaused }),
  }, style);
}

export function addButton(place: Place): VNode {
  const { queue, database } = place;
  return actionButton("Add a message", {
    title: "Add a message",
    verb: "Add",
    about: "The message gets the default options of the queue.",
    questions: [{ name: "Value", kind: "lines" }],
    command: (answer) => commandFor(place, ["add", answer("Value")]),
    async run(answer) {
      const value = bytesOf(answer("Value"));
      await write({ type: "enqueue", queue, value }, { database, key: queue });
    },
  }, "");
}

export function rateLimitButton(
  place: Place,
  { rateLimit }: QueueSettings,
): VNode {
  const [COUNT, PERIOD] = ["Messages", "Within milliseconds"];
  const { count = "", perMs = 1000 } = rateLimit ?? {};
  return actionButton("Rate limit", {
    title: "Rate limit",
    verb: "Save",
    about:
      "The listeners together get at most this many messages in any period, retries included. Without a number, the queue has no limit." +
      (isDeclaration(place.queue) ? " The limit applies to each tenant." : ""),
    questions: [
      { name: COUNT, kind: "number", value: `${count}`, isOptional: true },
      { name: PERIOD, kind: "number", value: `${perMs}` },
    ],
    command: (answer) =>
      commandFor(place, ["configure"], {
        rate: answer(COUNT) ? `${answer(COUNT)}/${answer(PERIOD)}ms` : "off",
      }),
    run(answer) {
      const count = Number(answer(COUNT));
      const perMs = count === 0 ? 0 : Number(answer(PERIOD));
      return configure(place, { rateLimit: { count, perMs } });
    },
  }, "");
}

export function keepButton(place: Place, { keep }: QueueSettings): VNode {
  const [AGE, SIZE] = ["For seconds", "At most bytes"];
  const seconds = keep ? `${Math.ceil(keep.ageMs / 1000)}` : "";
  const isOff = (answer: Answers) => answer(AGE) === "";
  return actionButton("Keep", {
    title: "Keep completed messages",
    verb: "Save",
    about:
      "The queue keeps completed messages with their results, until they are too old or too many. Without a time, it keeps none, and removes the kept messages.",
    questions: [
      { name: AGE, kind: "number", value: seconds, isOptional: true },
      { name: SIZE, kind: "number", value: `${keep?.bytes ?? KEPT_BYTES}` },
    ],
    command: (answer) =>
      commandFor(place, ["configure"], {
        keep: isOff(answer) ? "off" : `${answer(AGE)}s`,
        "keep-bytes": !isOff(answer) && answer(SIZE),
      }),
    run(answer) {
      const ageMs = 1000 * Number(answer(AGE));
      const bytes = isOff(answer) ? 0 : Number(answer(SIZE));
      return configure(place, { keep: { ageMs, bytes } });
    },
  }, "");
}

/** The buttons beside the schedule `name`. */
export function scheduleButtons(place: Place, name: string): VNode[] {
  const { queue, database } = place;
  const change = async (operation: Operation) => {
    const { count } = await write(operation, { database, key: queue });
    if (count === 0) throw new Error("This schedule is gone.");
  };
  const run = actionButton("Run now", {
    title: `Run now ${name}`,
    verb: "Run",
    about:
      "This enqueues the message of the schedule once. The time of its next run stays.",
    command: () => commandFor(place, ["run", name]),
    run: () =>
      change({
        type: "changeMessages",
        queue,
        action: "runSchedule",
        id: name,
      }),
  });
  const remove = actionButton("Remove", {
    title: `Remove the schedule ${name}`,
    verb: "Remove",
    about:
      "The messages that it has enqueued stay. A program that declares the schedule creates it again.",
    isDestructive: true,
    command: () => commandFor(place, ["unschedule", name]),
    run: () => change({ type: "schedule", message: { queue }, name }),
  });
  return [run, remove];
}

async function configure(
  { queue, database, shards }: Place,
  settings: Partial<ConfigureQueueRequest>,
): Promise<void> {
  const operation = { type: "configureQueue", ...settings, queue } as const;
  if (!isDeclaration(queue)) {
    return void await write(operation, { database, key: queue });
  }
  const request = { compares: [], then: [operation], else: [] };
  const range = { start: "", end: "" };
  await allWrites(
    shards.map((shard) =>
      callAcross(KEY_VALUE_METHODS.Transact, request, {
        shards: [shard],
        range,
      })
    ),
  );
}

/** Runs one operation. The count is 0 for an operation that reports none, such as an enqueue. */
async function write(
  operation: Operation,
  options: OwnerOptions,
): Promise<QueueChangeResponse> {
  const request = { compares: [], then: [operation], else: [] };
  const { results } = await callOwner(
    KEY_VALUE_METHODS.Transact,
    request,
    options,
  );
  const [result] = results;
  return result && "count" in result ? result : { count: 0 };
}

/** Formats `dkv queue ACTION NAME WORDS…` for a queue. */
function commandFor(
  { queue, database }: Place,
  [action, ...words]: readonly string[],
  options: Readonly<Record<string, string | boolean>> = {},
): string {
  const { prefix, name } = shownQueue(queue);
  return commandText(`queue ${action}`, [lineOf(name), ...words], {
    ...options,
    prefix: !isDeclaration(queue) && lineOf(prefix) || false,
    "all-tenants": isDeclaration(queue),
    database,
  });
}
