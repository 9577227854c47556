/**
 * The messages of queues, as programs send and receive them.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { decodeLeniently } from "../../base/encoding/utf8.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  checkArgument,
  describe,
  type OptionKinds,
} from "../calls/arguments.ts";
import type { Key, Value } from "../calls/keys.ts";
import { type TemporalTime, withoutTemporal } from "../calls/time.ts";
import { inspect } from "../transport/runtime.ts";
import { toDurationMs, toPriority } from "./queue_limits.ts";
import { parseStored } from "../calls/stored_json.ts";

/**
 * When a message is delivered, and how often it is retried. {@linkcode Queue.configure} can change
 * the defaults of `keepIdMs`, `priority`, `backoffMs` and `timeLimitMs` for a queue.
 */
export interface MessageOptions {
  /**
   * At most 255 bytes. While the queue has a message with this id, and for `keepIdMs` after its
   * completion, another enqueue with the id changes nothing. Default: the store chooses an id.
   */
  readonly id?: string;
  /**
   * Only with `id`: milliseconds for which the id stays in use after the message is completed.
   * Default: as long as the message is kept, or an hour in a queue without `keep`.
   */
  readonly keepIdMs?: number;
  /**
   * Milliseconds before the first delivery, by the cluster's clock. A negative delay counts as 0.
   * Default: 0.
   */
  readonly delayMs?: number;
  /**
   * Instead of `delayMs`: the time of the first delivery, by this program's clock. If that time has
   * passed, the message is due at once.
   */
  readonly dueAt?: Date | TemporalTime;
  /**
   * From -1,000,000 to 1,000,000. Among the messages that are due, the highest comes first.
   * Default: 0.
   */
  readonly priority?: number;
  /**
   * At most 255 bytes. Messages with the same ordering key run one at a time, in the order of
   * their enqueues, whatever their delays, priorities and retries. Default: none.
   */
  readonly orderingKey?: string;
  /**
   * The pause in milliseconds before each of up to 100 retries. A message whose handler throws once
   * more becomes a dead letter. Refusals by the store, such as DISK_FULL, use up no retry. Default:
   * 100, 1000, 5000, 30,000 and 60,000, as in Deno KV.
   */
  readonly backoffMs?: readonly number[];
  /**
   * Milliseconds that each run of a handler may take, from the call of the handler. After that,
   * the handler's signal is aborted, and the run fails. Default: 0, for no limit.
   *
   * Its further commits are refused. A handler that ignores its signal keeps running, and
   * synchronous code is never interrupted: see {@linkcode ListenOptions.graceMs}.
   */
  readonly timeLimitMs?: number;
  /**
   * Only with `id`: this value runs even if the id is in use. It replaces a waiting, dead or
   * completed message. If the message is running, it runs once more afterwards, with the value and
   * the options of the last such enqueue. It is due after its own `delayMs`. Default: false.
   *
   * In place of a waiting message with the same `orderingKey`, it takes that message's position.
   * Behind a running message, it is `blocked`, and takes over even if that run fails, so the
   * earlier message isn't retried. A handler that goes on after `complete` can overlap with the
   * rerun, unless both have an `orderingKey`.
   */
  readonly rerun?: boolean;
}

/** @internal */
export const MESSAGE_OPTIONS = {
  id: "name",
  keepIdMs: "duration",
  delayMs: "number",
  dueAt: "time",
  priority: "integer",
  orderingKey: "name",
  backoffMs: "durations",
  timeLimitMs: "duration",
  rerun: "boolean",
} as const satisfies OptionKinds<MessageOptions>;

/** The key of a queue's path. Only the library uses the members with these three keys. */
export const QUEUE_PATH: unique symbol = Symbol("path");
/** The key of the member that tells which client a queue belongs to. */
export const QUEUE_CLIENT: unique symbol = Symbol("client");
/** The key of the method with which a queue turns a job into bytes. */
export const ENCODE: unique symbol = Symbol("encode");

/** The members of a {@linkcode Queue} that a transaction needs. */
export interface QueueTarget<Input> {
  /**
   * The prefix of the queue's client, followed by `queue:NAME/`. Permissions and the choice of the
   * shard treat this path like a key.
   */
  readonly [QUEUE_PATH]: Key;
  /** The same object for all queues of one client, whatever their prefixes. */
  readonly [QUEUE_CLIENT]: object;
  /**
   * Checks a value, and returns what the queue stores for it; a promise only if the schema is
   * asynchronous.
   */
  [ENCODE](value: Input): Value | Promise<Value>;
}

/**
 * Where a message is. It waits for a listener (`ready`), for an earlier message with its ordering
 * key (`blocked`) or for its time (`delayed`); a listener has it (`running`); it has failed too
 * often (`dead`); or it is done, and its queue keeps it (`completed`).
 */
export type MessageState =
  | "ready"
  | "blocked"
  | "delayed"
  | "running"
  | "dead"
  | "completed";

/** The properties of a {@linkcode QueueMessage} that are bytes. */
export type MessagePart = "value" | "progress" | "result";

/**
 * How many errors of a chain of causes are kept, and how much text of each. With these limits, they
 * fit in a `FinishRequest`.
 */
const FAILURES_MAX = 8;
const CHARACTERS_MAX = { name: 90, message: 1000, stack: 3000 } as const;

/** A message of a queue. */
export class QueueMessage {
  /**
   * The same in every delivery, so a handler can recognize a message that it has handled before.
   */
  readonly id: string;
  /** The value as bytes; empty if the queue has kept only the result or the id. */
  readonly value: Uint8Array;
  /** The state of the message when it was read. */
  readonly state: MessageState;
  /** True for a running message that was cancelled, and whose handler hasn't ended yet. */
  readonly isCancelled: boolean;
  /**
   * The number of this or the next delivery, from 1. Deliveries whose listener was lost count, too.
   */
  readonly attempt: number;
  /** Unix time in milliseconds, by the cluster's clock. */
  readonly enqueuedAtMs: number;
  /** When it is or was due, as Unix time in milliseconds; if dead or completed, when it ended. */
  readonly dueAtMs: number;
  /** See {@linkcode MessageOptions.priority}. */
  readonly priority: number;
  /** See {@linkcode MessageOptions.orderingKey}; null if it has none. */
  readonly orderingKey: string | null;
  /** The host and the process that run it; null in other states, and in the handler itself. */
  readonly holder: string | null;
  /**
   * Why the previous delivery failed, with the name, stack and causes of the error; null if none
   * has.
   *
   * While the quota or the disks are full, only the first 160 characters of its message are kept.
   */
  readonly error: Error | null;
  /** The name and the text of `error`. */
  readonly lastError: string | null;
  /** The last value that a handler passed to `progress`; null if there is none. */
  readonly progress: Uint8Array | null;
  /** The result of a completed message, as bytes; null if it has none, and in other states. */
  readonly result: Uint8Array | null;
  /** See {@linkcode MessageOptions.timeLimitMs}; 0 if it has none. */
  readonly timeLimitMs: number;
  /**
   * When the last delivery began, as Unix time in milliseconds; null unless running or completed.
   * For a completed message, it is when the handler began.
   */
  readonly deliveredAtMs: number | null;
  /**
   * Milliseconds from the enqueue to the last run, with delays and earlier attempts; null
   * unless the message is running or completed.
   */
  readonly waitedMs: number | null;
  /** Milliseconds from the start of the last run to the completion; null unless it is completed. */
  readonly ranMs: number | null;
  /** Only if the message comes from the queues of all tenants: its tenant. */
  declare readonly tenant?: string;
  /**
   * The bytes of the result, for `text` and `json`. If the queue has a schema for results,
   * `Queue.result` overwrites the public `result` with the parsed value.
   */
  readonly #result: Uint8Array | null;

  /** @internal */
  constructor(
    message: api.QueueMessage,
    { value = message.value, tenant }: {
      value?: Uint8Array;
      tenant?: string | undefined;
    } = {},
  ) {
    if (tenant !== undefined) this.tenant = tenant;
    this.id = message.id;
    this.value = value;
    this.state = message.state;
    this.isCancelled = message.isCancelled ?? false;
    this.attempt = message.attempt;
    this.enqueuedAtMs = message.enqueuedAtMs;
    this.dueAtMs = message.dueAtMs;
    this.priority = message.priority;
    this.orderingKey = message.orderingKey || null;
    this.holder = message.holder || null;
    this.error = message.errors.reduceRight<Error | null>(
      (cause, { name, message, stack }) =>
        Object.assign(new Error(message, cause ? { cause } : {}), {
          name,
          stack,
        }),
      null,
    );
    this.lastError = this.error && String(this.error);
    this.progress = message.progress ?? null;
    this.result = this.#result = message.result ?? null;
    this.timeLimitMs = message.timeoutMs ?? 0;
    this.deliveredAtMs = message.deliveredAtMs ?? null;
    this.waitedMs = spanMs(message.enqueuedAtMs, message.deliveredAtMs);
    this.ranMs = message.state === "completed"
      ? spanMs(message.deliveredAtMs, message.dueAtMs)
      : null;
  }

  /**
   * Decodes the value, or another part, as UTF-8. A progress that is null gives empty text.
   *
   * @throws {DkvError} MESSAGE_NOT_KEPT for a result that doesn't exist.
   */
  text(part: MessagePart = "value"): string {
    checkArgument("part", { kind: "part", value: part });
    if (part === "result" && this.#result === null) {
      throw missingPart(this, part);
    }
    return decodeLeniently(this.#bytes(part) ?? NO_BYTES);
  }

  /**
   * Parses the value, or another part, as JSON. The type is what you expect it to be: nothing
   * checks it.
   *
   * @throws {SyntaxError} if it isn't valid JSON.
   * @throws {DkvError} MESSAGE_NOT_KEPT for a result or a progress that doesn't exist.
   */
  json<Type = unknown>(part: MessagePart = "value"): Type {
    if (this.#bytes(part) === null) throw missingPart(this, part);
    const name = () => `The ${part} of message ${JSON.stringify(this.id)}`;
    return parseStored(this.text(part), name) as Type;
  }

  #bytes(part: MessagePart): Uint8Array | null {
    return part === "result" ? this.#result : this[part];
  }
}

/** The time between two Unix times; null if one is unknown, and 0 if the clocks were set back. */
function spanMs(startMs = 0, endMs = 0): number | null {
  return startMs > 0 && endMs > 0 ? Math.max(0, endMs - startMs) : null;
}

/** The error for reading a part that a message doesn't have. @internal */
export function missingPart(
  { id, state }: QueueMessage,
  part: MessagePart,
): DkvError {
  const reason = state === "completed"
    ? "it has succeeded, but its handler gave none, or only its id is kept"
    : `it is ${state}`;
  const text = `The message ${JSON.stringify(id)} has no ${part}: ${reason}`;
  return new DkvError("MESSAGE_NOT_KEPT", text, {
    advice: part === "progress"
      ? "check that `progress` isn't null"
      : undefined,
  });
}

/**
 * @throws {TypeError} if the name can't be part of a queue's path.
 * @internal
 */
export function checkQueueName(name: string): void {
  checkArgument("name", { kind: "text", value: name });
  if (/^[^/]{1,255}$/.test(name)) return;
  throw new TypeError(
    `The name of a queue must have 1 to 255 characters and no /, not ${
      JSON.stringify(name)
    }`,
  );
}

/** @throws {TypeError} unless the argument is a name or one queue. @internal */
export function checkQueue(queue: unknown): void {
  if (typeof queue === "string" || QUEUE_PATH in Object(queue)) return;
  throw new TypeError(
    `queue must be a name or a queue, not ${
      describe(queue)
    }. For the queues of all tenants, name the tenant: .of(tenant)`,
  );
}

/** @internal */
export function enqueueRequest(
  queue: Key,
  message: MessageOptions & { readonly value: Value },
): api.EnqueueRequest {
  return {
    queue,
    value: message.value,
    id: message.id ?? "",
    keepIdMs: toDurationMs("keepIdMs", message.keepIdMs),
    delayMs: toDurationMs("delayMs", Math.max(0, delayMsOf(message)))!,
    priority: toPriority(message.priority),
    orderingKey: message.orderingKey ?? "",
    backoff: backoffOf(message.backoffMs),
    keysIfUndelivered: [], // Only the queue of Deno KV has such keys.
    timeoutMs: toDurationMs("timeLimitMs", message.timeLimitMs),
    rerun: message.rerun || undefined,
  };
}

function delayMsOf({ delayMs, dueAt }: MessageOptions): number {
  if (dueAt === undefined) return delayMs ?? 0;
  if (delayMs === undefined) {
    return withoutTemporal(dueAt).getTime() - Date.now();
  }
  throw new TypeError("A message takes delayMs or dueAt, not both");
}

/** @internal */
export function backoffOf(backoffMs?: readonly number[]): api.Backoff | null {
  if (backoffMs === undefined) return null;
  return { pausesMs: backoffMs.map((ms) => toDurationMs("backoffMs", ms)!) };
}

/**
 * Converts the value that a handler threw, of any type, into a list for the store: the error
 * itself, followed by its causes.
 *
 * @internal
 */
export function failuresOf(
  thrown: unknown,
  left = FAILURES_MAX,
): api.Failure[] {
  try {
    const {
      name = "",
      message = typeof thrown === "string" ? thrown : inspect(thrown),
      stack = "",
      cause,
    }: Partial<Error> = Object(thrown);
    const text = `${message}`.slice(0, CHARACTERS_MAX.message);
    const failure = {
      name: `${name}`.slice(0, CHARACTERS_MAX.name),
      message: text,
      // A stack begins with the message. That is shortened here, too, so that a long message
      // doesn't push the frames out.
      stack: `${stack}`.replace(message, () => text)
        .slice(0, CHARACTERS_MAX.stack),
    };
    const isLast = cause === undefined || cause === thrown || left === 1;
    return [failure, ...isLast ? [] : failuresOf(cause, left - 1)];
  } catch {
    return [{ name: "", message: "An object without text", stack: "" }];
  }
}
