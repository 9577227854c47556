/**
 * The settings of a queue: its pause, its rate limit, the defaults of its messages, and how long it
 * keeps completed messages. They are the value of one key of the queue (`keys.ts`), which exists
 * only while something is set.
 *
 * A tenant's queue inherits each setting that it lacks from its declaration (`declarations.ts`).
 *
 * @module
 */

import { compareBytes } from "../../base/encoding/byte_order.ts";
import { encode, NO_BYTES } from "../../base/encoding/protobuf.ts";
import { declarationOf } from "../../proto/formats/tenant.ts";
import {
  type ConfigureQueueRequest,
  type MessageDefaults,
  type QueueSettings,
  type RateLimit,
  readQueueSettings,
  type Retention,
  writeQueueSettings,
} from "../../proto/generated/kvstore.ts";
import { decodeRow } from "../decode_row.ts";
import type { Key } from "../range.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { baseOf, KIND, type QueueWriter, readStored } from "./keys.ts";
import type { MessageIndex, QueueIndex } from "./message_index.ts";
import { clearWindow } from "./rate_window.ts";

/** The settings of a queue that nobody has configured. */
export const NO_SETTINGS: QueueSettings = decodeRow(
  readQueueSettings,
  NO_BYTES,
);

/** What {@linkcode StoredQueueSettings} needs from the other parts of the queues. */
export interface SettingsNeeds {
  readonly index: Pick<MessageIndex, "open" | "heads" | "saveState">;
  readonly writer: Pick<QueueWriter, "mvcc" | "put" | "delete">;
}

/** Reads the settings that apply to a queue, including the inherited settings. */
export function readSettings(
  mvcc: Pick<Mvcc, "find" | "read">,
  queue: Key,
): QueueSettings {
  const own = readOwnSettings(mvcc, queue);
  const declaration = declarationOf(queue);
  return declaration === null
    ? own
    : inherit(own, readOwnSettings(mvcc, declaration));
}

/** Fills in what a tenant's own settings lack. */
export function inherit(
  own: QueueSettings,
  declared: QueueSettings,
): QueueSettings {
  if (own === NO_SETTINGS) return declared;
  return {
    isPaused: own.isPaused || declared.isPaused,
    rateLimit: own.rateLimit ?? declared.rateLimit,
    keep: own.keep ?? declared.keep,
    defaults: inheritDefaults(own.defaults, declared.defaults),
  };
}

function inheritDefaults(
  own: MessageDefaults | null,
  declared: MessageDefaults | null,
): MessageDefaults | null {
  if (own === null || declared === null) return own ?? declared;
  return {
    backoff: own.backoff ?? declared.backoff,
    priority: own.priority ?? declared.priority,
    timeoutMs: own.timeoutMs ?? declared.timeoutMs,
    keepIdMs: own.keepIdMs ?? declared.keepIdMs,
  };
}

/** Reads the settings in the key of a queue. */
export function readOwnSettings(
  mvcc: Pick<Mvcc, "find" | "read">,
  queue: Key,
): QueueSettings {
  const key = baseOf(queue) + KIND.settings;
  return readStored(mvcc, key, readQueueSettings) ?? NO_SETTINGS;
}

/** Reads and changes settings, and caches them in each `QueueIndex`, a queue's state in memory. */
export class StoredQueueSettings {
  readonly #index: SettingsNeeds["index"];
  readonly #writer: SettingsNeeds["writer"];

  constructor({ index, writer }: SettingsNeeds) {
    this.#index = index;
    this.#writer = writer;
  }

  /** The settings that apply to a queue, including the inherited settings. */
  of(queue: QueueIndex): QueueSettings {
    const own = this.ownOf(queue);
    const declaration = this.#index.heads.declarationOf(queue);
    return declaration ? inherit(own, this.ownOf(declaration)) : own;
  }

  ownOf(queue: QueueIndex): QueueSettings {
    return queue.cachedSettings ??= readOwnSettings(
      this.#writer.mvcc,
      queue.queue,
    );
  }

  /**
   * Changes the settings of a queue. A field that the request lacks stays as it is, and an empty
   * message removes the setting. Returns false, and writes nothing, if all stays as it is.
   */
  configure(request: ConfigureQueueRequest): boolean {
    const queue = this.#index.open(request.queue);
    if (!this.wouldChange(queue, request)) return false;
    const old = this.ownOf(queue);
    const data = encodeAfter(old, request);
    const key = baseOf(request.queue) + KIND.settings;
    if (data.length > 0) this.#writer.put(key, data);
    else this.#writer.delete(key);
    queue.cachedSettings = decodeRow(readQueueSettings, data);
    if (old.rateLimit !== null && this.of(queue).rateLimit === null) {
      // The window has the times of the recent deliveries, which only a rate limit needs.
      clearWindow(queue.state);
      this.#index.saveState(queue);
    }
    return true;
  }

  /** False if a queue's own settings are already as a request asks. */
  wouldChange(queue: QueueIndex, request: ConfigureQueueRequest): boolean {
    const old = this.ownOf(queue);
    const stored = encode(writeQueueSettings, old);
    return compareBytes(encodeAfter(old, request), stored) !== 0;
  }

  /** Removes all settings of a queue. Returns false if it has none. */
  remove(queue: QueueIndex): boolean {
    queue.cachedSettings = undefined;
    return this.#writer.delete(baseOf(queue.queue) + KIND.settings);
  }
}

/** Encodes the settings that a queue has after a request. */
function encodeAfter(
  old: QueueSettings,
  request: ConfigureQueueRequest,
): Uint8Array {
  return encode(writeQueueSettings, {
    isPaused: request.isPaused ?? old.isPaused,
    rateLimit: replace(old.rateLimit, request.rateLimit, setsRateLimit),
    defaults: replace(old.defaults, request.defaults, setsDefaults),
    keep: replace(old.keep, request.keep, setsKeep),
  });
}

/** A setting after a request: kept if the request lacks it, and removed if it is empty there. */
function replace<Setting>(
  old: Setting | null,
  requested: Setting | null,
  isSet: (requested: Setting) => boolean,
): Setting | null {
  if (requested === null) return old;
  return isSet(requested) ? requested : null;
}

/** False if a request only pauses, resumes, or removes settings. */
export function setsAny(
  { rateLimit, defaults, keep }: ConfigureQueueRequest,
): boolean {
  return setsRateLimit(rateLimit) || setsDefaults(defaults) || setsKeep(keep);
}

/** False if a request with this field keeps or removes the rate limit. */
export function setsRateLimit(limit: RateLimit | null): limit is RateLimit {
  return limit !== null && (limit.count !== 0 || limit.perMs !== 0);
}

/** False if a request with this field keeps or removes the setting `keep`. */
export function setsKeep(keep: Retention | null): keep is Retention {
  return keep !== null && (keep.ageMs !== 0 || keep.bytes !== 0);
}

/** False if a request with this field keeps or removes the defaults. */
function setsDefaults(
  defaults: MessageDefaults | null,
): defaults is MessageDefaults {
  if (defaults === null) return false;
  const { backoff, priority, timeoutMs, keepIdMs } = defaults;
  return (backoff ?? priority ?? timeoutMs ?? keepIdMs) !== undefined;
}
