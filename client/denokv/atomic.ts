/**
 * `Deno.AtomicOperation`: the checks, mutations and messages of one write. Its errors match the
 * errors of Deno 2.9.3.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import {
  KvU64,
  toKey,
  toValue,
  toWrittenKey,
  versionstampBytes,
  versionstampOf,
} from "./codec.ts";
import type { KvSerializer } from "./serializer.ts";
import type {
  AtomicCheck,
  KvCommitError,
  KvCommitResult,
  KvEnqueueOptions,
  KvKey,
  KvMutation,
} from "./types.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import { NO_BYTES } from "../../base/encoding/protobuf.ts";
import { toInteger } from "../transport/messages.ts";
import { enqueueRequest } from "../operations/queue_message.ts";

/**
 * A placeholder for the last part of a key. The store replaces it with the versionstamp of the
 * write.
 *
 * @internal
 */
export const COMMIT_VERSIONSTAMP: unique symbol = Symbol(
  "KvCommitVersionstamp",
);

const DELAY_MS_MAX = 30 * 86_400_000;
const BACKOFF_STEPS_MAX = 5;
const BACKOFF_MS_MAX = 3_600_000;

/**
 * The database that an {@linkcode AtomicOperation} commits to.
 *
 * @internal
 */
export interface AtomicTarget {
  readonly serializer: KvSerializer;
  /** The path of the database's queue. */
  readonly queue: Uint8Array;
  write(
    write: Omit<api.AtomicWriteRequest, "database">,
  ): Promise<api.AtomicWriteResponse>;
}

/**
 * Changes that are applied together if all checks hold, and otherwise not at all. `Kv.atomic`
 * begins one.
 */
export class AtomicOperation {
  readonly #target: AtomicTarget;
  readonly #checks: AtomicCheck[] = [];
  /**
   * Functions that make the mutations. As in Deno, a value is serialized when it is added, but its
   * key is encoded only at each commit, so an invalid key makes `commit` throw.
   */
  readonly #mutations: (() => api.AtomicMutation)[] = [];
  readonly #enqueues: (() => api.EnqueueRequest)[] = [];

  /**
   * Use `Kv.atomic`.
   *
   * @internal
   */
  constructor(target: AtomicTarget) {
    this.#target = target;
  }

  /** Applies the changes only if these keys have these versionstamps. */
  check(...checks: AtomicCheck[]): this {
    for (const { key, versionstamp } of checks) {
      this.#checks.push({ key, versionstamp });
    }
    return this;
  }

  /**
   * Adds changes. Each sees the earlier ones.
   *
   * @throws {TypeError} if one is invalid, or its value can't be serialized.
   */
  mutate(...mutations: KvMutation[]): this {
    for (const mutation of mutations) {
      const { key, type: kind } = mutation;
      if (kind === "delete") {
        if ("value" in mutation && mutation.value) {
          throw new TypeError("Invalid mutation 'delete' with value");
        }
        this.#mutations.push(() => ({
          kind,
          key: toWrittenKey(key),
          value: NO_BYTES,
          encoding: "",
        }));
        continue;
      }
      if (!["set", "sum", "min", "max"].includes(kind)) {
        throw new TypeError("Invalid mutation type");
      }
      if (!("value" in mutation)) {
        throw new TypeError(`Invalid mutation '${kind}' without value`);
      }
      const { data: value, encoding } = toValue(
        mutation.value,
        this.#target.serializer,
      );
      const ttlMs = kind === "set" ? toTtlMs(mutation.expireIn) : undefined;
      this.#mutations.push(() => {
        const isSuffixed = kind === "set" && Array.isArray(key) &&
          key.at(-1) === COMMIT_VERSIONSTAMP;
        return {
          kind: isSuffixed ? "setSuffixed" : kind,
          key: toWrittenKey(isSuffixed ? key.slice(0, -1) : key),
          value,
          encoding,
          ttlMs,
        };
      });
    }
    return this;
  }

  /** Adds to a {@linkcode KvU64}, modulo 2^64. A missing key counts as 0. */
  sum(key: KvKey, n: bigint): this {
    return this.mutate({ type: "sum", key, value: new KvU64(n) });
  }

  /** Lowers a {@linkcode KvU64} to `n` if it is larger. A missing key is set to `n`. */
  min(key: KvKey, n: bigint): this {
    return this.mutate({ type: "min", key, value: new KvU64(n) });
  }

  /** Raises a {@linkcode KvU64} to `n` if it is smaller. A missing key is set to `n`. */
  max(key: KvKey, n: bigint): this {
    return this.mutate({ type: "max", key, value: new KvU64(n) });
  }

  /** Stores a value. With `expireIn`, the key is deleted after that many milliseconds. */
  set(key: KvKey, value: unknown, options?: { expireIn?: number }): this {
    const expireIn = options?.expireIn;
    return this.mutate({
      type: "set",
      key,
      value,
      ...expireIn !== undefined && { expireIn },
    });
  }

  /** Deletes a key, if it exists. */
  delete(key: KvKey): this {
    return this.mutate({ type: "delete", key });
  }

  /**
   * Adds a message of up to 8 MiB to the queue.
   *
   * @throws {TypeError} if an option is out of range, or the value can't be serialized.
   */
  enqueue(value: unknown, options?: KvEnqueueOptions): this {
    const { delay: delayMs = 0, backoffSchedule, keysIfUndelivered = [] } =
      options ?? {};
    checkDelay(delayMs);
    if (backoffSchedule !== undefined) checkBackoff(backoffSchedule);
    const serialized = this.#target.serializer.serialize(value);
    this.#enqueues.push(() => ({
      ...enqueueRequest(this.#target.queue, {
        value: serialized,
        delayMs,
        ...backoffSchedule && { backoffMs: backoffSchedule },
      }),
      // The empty key can't be written.
      keysIfUndelivered: keysIfUndelivered.map(toKey)
        .filter(({ length }) => length > 0),
    }));
    return this;
  }

  /**
   * Applies the changes, exactly once even if the client has to send them again. Keys and values
   * can have 8 MiB together.
   *
   * @throws {TypeError} if a key is invalid, or `sum`, `min` or `max` meets another type. Nothing
   *   is changed then.
   * @throws {OutcomeUnknownError} if the changes may or may not have been applied.
   * @throws {DkvError} REQUEST_TOO_LARGE, QUOTA_EXCEEDED, PERMISSION_DENIED, NO_LEADER
   */
  async commit(): Promise<KvCommitResult | KvCommitError> {
    const checks = this.#checks.map(({ key, versionstamp }) => (
      { key: toWrittenKey(key), versionstamp: versionstampBytes(versionstamp) }
    ));
    const mutations = this.#mutations.map((make) => make());
    const enqueues = this.#enqueues.map((make) => make());
    try {
      const { succeeded, revision, stampCount } = await this.#target.write({
        checks,
        mutations,
        enqueues,
      });
      return succeeded
        ? { ok: true, versionstamp: versionstampOf(revision, stampCount) }
        : { ok: false };
    } catch (cause) {
      throw hasCode(cause, "VALUE_INVALID")
        ? new TypeError(cause.message, { cause })
        : cause;
    }
  }
}

function toTtlMs(expireIn: number | undefined): number | undefined {
  if (expireIn === undefined || (Number.isInteger(expireIn) && expireIn >= 0)) {
    return expireIn && toInteger(expireIn);
  }
  throw new TypeError(
    `expireIn must be a non-negative integer: received ${expireIn}`,
  );
}

function checkDelay(delayMs: number): void {
  if (delayMs < 0) {
    throw new TypeError(`Delay must be >= 0: received ${delayMs}`);
  }
  if (delayMs > DELAY_MS_MAX) {
    throw new TypeError(
      `Delay cannot be greater than 30 days: received ${delayMs}`,
    );
  }
  if (Number.isNaN(Number(delayMs))) throw new TypeError("Delay cannot be NaN");
}

function checkBackoff(schedule: readonly number[]): void {
  if (schedule.length > BACKOFF_STEPS_MAX) {
    throw new TypeError(
      `Invalid backoffSchedule, max ${BACKOFF_STEPS_MAX} intervals allowed`,
    );
  }
  const at = schedule.findIndex((ms) =>
    typeof ms !== "number" || !(ms >= 0 && ms <= BACKOFF_MS_MAX)
  );
  if (at < 0) return;
  throw new TypeError(
    `Invalid backoffSchedule, interval at index ${at} is invalid`,
  );
}
