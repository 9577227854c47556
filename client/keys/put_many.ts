/**
 * `putMany` for keys and collections: checks the program's records, gives them to `put_batches.ts`,
 * and says how far a failed load has come.
 *
 * @module
 */

import { textOfKey } from "../../base/encoding/latin1.ts";
import { counted } from "../../base/encoding/text.ts";
import { DkvError, OutcomeUnknownError } from "../../base/errors.ts";
import { LeftoverError } from "../../base/outcome.ts";
import { isBytes, isError, isPromise } from "../../base/realms.ts";
import { writeRefused } from "../../base/refused_writes.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkBytes,
  checkOptions,
  describe,
  splitOptions,
} from "../calls/arguments.ts";
import {
  describeKey,
  type Key,
  keyOf,
  nameOf,
  type Value,
} from "../calls/keys.ts";
import { onAbort } from "../calls/signals.ts";
import {
  EXPIRY,
  type Expiry,
  type PutIfAbsentOptions,
} from "../operations/options.ts";
import { type BatchedPut, PutBatches } from "./put_batches.ts";
import type { Requests } from "./requests.ts";

/**
 * What {@linkcode Client.putMany} stores: pairs of a key and a value, as in a `Map`. A third
 * element gives a record its own `ttlMs` or `lease`.
 */
export type PutManyRecords<Name, Content> =
  | Iterable<readonly [key: Name, value: Content, expiry?: Expiry]>
  | AsyncIterable<readonly [key: Name, value: Content, expiry?: Expiry]>;

/** Options of {@linkcode Client.putMany}. `timeoutMs` applies to each batch. */
export type PutManyOptions = PutIfAbsentOptions;

/** The result of {@linkcode Client.putMany}. */
export interface PutManyResult {
  /** The number of records. */
  readonly stored: number;
}

/** How the values of a client or a collection are stored. */
interface Storage<Name, Content> {
  /** Checks a value, and takes it as it is now: a generator may reuse its objects. */
  readonly encode: (key: Name, value: Content) => Value | Promise<Value>;
  readonly write: (
    puts: readonly BatchedPut[],
    limits: CallOptions,
  ) => Promise<void>;
}

interface Put extends BatchedPut {
  /** The number of records before this record. */
  readonly position: number;
}

/** @internal */
export async function putMany<Name extends Key, Content>(
  requests: Requests,
  { records, options, ...storage }: Storage<Name, Content> & {
    records: PutManyRecords<Name, Content>;
    options: PutManyOptions;
  },
): Promise<PutManyResult> {
  checkRecords(records);
  checkOptions(options, { ...CALL_OPTIONS, ...EXPIRY });
  const [limits, expiry] = splitOptions(options);
  const load = new Load(requests, { write: storage.write, limits });
  const putOf = (record: unknown, position: number) => {
    limits.signal?.throwIfAborted();
    const [key, value, own = expiry] = checkedRecord<Name, Content>(record);
    const put = { name: nameOf(key), expiry: { ...own }, position };
    const encoded = storage.encode(key, value);
    return isPromise(encoded)
      ? encoded.then((value) => ({ ...put, value }))
      : { ...put, value: encoded };
  };
  let stored = 0;
  /** The error of a record that isn't valid. */
  let invalid: { cause: unknown; record: unknown } | undefined;
  try {
    for await (const record of untilAborted(records, limits.signal)) {
      let put;
      try {
        put = await putOf(record, stored);
      } catch (cause) {
        invalid = { cause, record };
        break;
      }
      if (!await load.add(put)) break;
      stored++;
    }
  } finally {
    // Also if the iterable has thrown, so that all records that it has yielded are stored.
    await load.finish();
  }
  if (invalid === undefined) return { stored };
  const { cause, record } = invalid;
  const key: unknown = Array.isArray(record) ? record[0] : undefined;
  const isKey = typeof key === "string" || isBytes(key);
  const name = isKey ? nameOf(key) : undefined;
  throw load.failure(cause, { position: stored, name });
}

/** Lets a signal end the wait for the next record, which may never come from a stalled stream. */
function untilAborted<Item>(
  records: Iterable<Item> | AsyncIterable<Item>,
  signal: AbortSignal | undefined,
): Iterable<Item> | AsyncIterable<Item> {
  if (!signal || !(Symbol.asyncIterator in records)) return records;
  const source = records[Symbol.asyncIterator]();
  const step = async () => await source.next();
  const end = async (): Promise<IteratorResult<Item>> =>
    await source.return?.() ?? { done: true, value: undefined };
  const next = () =>
    new Promise<IteratorResult<Item>>((resolve, reject) => {
      const abort = () => {
        // A generator ends only after its pending step, so nothing waits for that end.
        end().catch(() => {});
        reject(signal.reason);
      };
      if (signal.aborted) return abort();
      const stop = onAbort(signal, abort);
      step().then(resolve, reject).finally(stop);
    });
  return { [Symbol.asyncIterator]: () => ({ next, return: end }) };
}

function checkRecords(records: unknown): void {
  const isIterable = typeof records === "object" && records !== null &&
    (Symbol.iterator in records || Symbol.asyncIterator in records);
  if (isIterable) return;
  throw new TypeError(
    `records must be an iterable of [key, value], not ${
      describe(records)
    }. For the properties of an object, pass Object.entries(object)`,
  );
}

function checkedRecord<Name, Content>(
  record: unknown,
): [Name, Content, Expiry?] {
  if (!Array.isArray(record) || record.length < 2 || record.length > 3) {
    throw new TypeError(
      "A record must be an array: [key, value] or [key, value, { ttlMs }]",
    );
  }
  checkBytes("key", record[0]);
  if (record[2] !== undefined) checkOptions(record[2], EXPIRY);
  return record as [Name, Content, Expiry?];
}

/** The writes of one call, and their outcomes so far. */
class Load {
  readonly #requests: Requests;
  readonly #batches: PutBatches<Put>;
  readonly #write: (puts: readonly Put[]) => Promise<void>;
  /** The puts that the store has confirmed. */
  #confirmed = 0;
  #isInDoubt = false;

  constructor(
    requests: Requests,
    { write, limits }: Pick<Storage<Key, Value>, "write"> & {
      limits: CallOptions;
    },
  ) {
    this.#requests = requests;
    this.#write = async (puts) => {
      try {
        await write(puts, limits);
        this.#confirmed += puts.length;
      } catch (error) {
        this.#isInDoubt ||= error instanceof OutcomeUnknownError;
        throw error;
      }
    };
    this.#batches = new PutBatches(requests, {
      write: this.#write,
      settle: (puts) => this.#repeatRefused(puts),
    });
  }

  /** False if a batch has failed; {@linkcode finish} then throws its error. */
  add(put: Put): boolean | Promise<boolean> {
    return this.#batches.add(put)?.then(() => true, () => false) ?? true;
  }

  async finish(): Promise<void> {
    try {
      await this.#batches.finish();
    } catch (error) {
      throw this.failure(error, this.#batches.firstUnstored!);
    }
  }

  /** The earlier batches have ended, so they have freed all unique values that they will free. */
  async #repeatRefused(puts: readonly Put[]): Promise<void> {
    const refused = puts.filter(({ isStored }) => !isStored);
    // The errors of indexes have whole keys.
    const byKey = new Map(
      refused.map((put) => [this.#wholeName(put.name), put]),
    );
    const left = await writeRefused(byKey.keys(), async (keys) => {
      const part = keys.map((key) => byKey.get(key)!);
      await this.#write(part);
      for (const put of part) put.isStored = true;
    });
    for (const key of byKey.keys()) if (left.has(key)) throw left.get(key);
  }

  #wholeName(name: string): string {
    return nameOf(this.#requests.prefix.add(keyOf(name)));
  }

  /** The error of the call, with `stored`. It has `noEffect` only if nothing can be stored. */
  failure(
    cause: unknown,
    { position, name }: { position: number; name: string | undefined },
  ): unknown {
    const isUntouched = this.#confirmed === 0 && !this.#isInDoubt;
    // Such as the reason of a signal, by which the program recognizes its own abort.
    if (!(cause instanceof DkvError) && !isTypeError(cause) && isUntouched) {
      return cause;
    }
    const key = name === undefined ? undefined : this.#wholeName(name);
    const record = key === undefined ? "" : `, ${describeKey(key)}`;
    const known = `putMany has stopped at record ${position + 1}${record}. ${
      this.#storedText(position)
    }`;
    return Object.assign(errorOf(cause, { known, isUntouched }), {
      stored: position,
      ...key !== undefined && { key: textOfKey(key) },
    });
  }

  #storedText(position: number): string {
    const before = `It has stored the ${
      counted(position, "record")
    } before that`;
    if (this.#isInDoubt) return `${before}, and perhaps others`;
    const later = this.#confirmed - position;
    if (later > 0) return `${before}, and ${counted(later, "later record")}`;
    return position > 0 ? before : "It has stored no record";
  }
}

function isTypeError(error: unknown): error is Error {
  return isError(error) && /^(Type|Range)Error$/.test(error.name);
}

function errorOf(
  cause: unknown,
  { known, isUntouched }: { known: string; isUntouched: boolean },
): Error {
  if (isTypeError(cause)) {
    return new TypeError(`${known}: ${cause.message}`, { cause });
  }
  if (!(cause instanceof DkvError)) {
    return new OutcomeUnknownError(cause, known);
  }
  if (cause instanceof OutcomeUnknownError) {
    return new OutcomeUnknownError(cause.cause, known);
  }
  if (!isUntouched) return new LeftoverError(cause, known);
  const { code, message, advice, violation } = cause;
  return new DkvError(code, `${known}: ${message}`, {
    cause,
    advice,
    violation,
  });
}
