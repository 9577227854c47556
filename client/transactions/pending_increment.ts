/**
 * The increments of a transaction's function. The commit sends them to the store, which does the
 * addition, so the transaction needn't read the key, and has no conflict over it. If the function
 * does read the key, the client must compute the same sum as the store will.
 *
 * @module
 */

import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { DkvError } from "../../base/errors.ts";
import { decodeLeniently } from "../../base/encoding/utf8.ts";
import { decodeDecimal, isInt64 } from "../../proto/formats/decimal.ts";
import { type Key, toBytes, type Value } from "../calls/keys.ts";
import type { Expiry, Increment } from "../operations/options.ts";

/** The value of a key, and when the key expires. */
interface Content {
  readonly value: Value;
  readonly expiry: Expiry;
}

/** What a transaction adds to one key. It never changes. @internal */
export class PendingIncrement {
  readonly #key: Key;
  readonly #by: bigint;
  /** True if the program has passed no bigint, so that the sum must fit in a number. */
  readonly #isNumber: boolean;
  /** The TTL for a key that has neither a TTL nor a lease. */
  readonly #ttl: Pick<Expiry, "ttlMs">;

  /** @throws {RangeError} if `by` doesn't fit in 64 bits. */
  constructor(key: Key, { by = 1, ttlMs }: Increment) {
    this.#key = key;
    this.#by = BigInt(by);
    this.#isNumber = typeof by === "number";
    this.#ttl = ttlMs === undefined ? {} : { ttlMs };
    if (isInt64(this.#by)) return;
    throw new RangeError(`${by} is out of range for a 64-bit number (decimal)`);
  }

  /** The options for `Atomic.increment`. */
  get options(): Increment {
    return { by: this.#isNumber ? Number(this.#by) : this.#by, ...this.#ttl };
  }

  /**
   * One increment with the effect of `earlier` and then this increment. The store would refuse a
   * transaction that changes a key twice.
   *
   * @throws {DkvError} VALUE_INVALID if the sum doesn't fit.
   */
  after(earlier: PendingIncrement | undefined): PendingIncrement {
    if (earlier === undefined) return this;
    const isNumber = this.#isNumber && earlier.#isNumber;
    const by = this.#addTo(earlier.#by, isNumber);
    return new PendingIncrement(this.#key, {
      by: isNumber ? Number(by) : by,
      ...this.#ttl,
      ...earlier.#ttl,
    });
  }

  /**
   * What the key has after the increment. `old` is null if the key doesn't exist.
   *
   * @throws {DkvError} VALUE_INVALID if the old value isn't a number, or if the sum doesn't fit.
   */
  applyTo(old: Content | null): Content {
    const number = old === null ? 0n : decodeDecimal(toBytes(old.value));
    if (number === null) throw this.#invalid("is not a 64-bit decimal integer");
    return {
      value: fromLatin1(this.#addTo(number).toString()),
      expiry: this.expiryAfter(old?.expiry),
    };
  }

  /** When the key expires after the increment. A key that has a TTL or a lease keeps it. */
  expiryAfter(old: Expiry = {}): Expiry {
    return old.lease || old.ttlMs !== undefined ? old : this.#ttl;
  }

  #addTo(number: bigint, isNumber = this.#isNumber): bigint {
    const sum = number + this.#by;
    if (!isInt64(sum)) {
      throw this.#invalid("would overflow a signed 64-bit integer");
    }
    if (isNumber && !Number.isSafeInteger(Number(sum))) {
      throw this.#invalid(
        "would not fit a JavaScript number. Pass a bigint, such as 1n",
      );
    }
    return sum;
  }

  #invalid(problem: string): DkvError {
    const key = JSON.stringify(decodeLeniently(toBytes(this.#key)));
    return new DkvError("VALUE_INVALID", `The value of key ${key} ${problem}`);
  }
}
