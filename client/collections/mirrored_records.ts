/**
 * Reads the entries of a mirror, the copy in memory that `Collection.mirror` keeps, as records. A
 * mirror's reads are synchronous, so the mirror shows an entry only after an asynchronous schema
 * has answered, and keeps that answer.
 *
 * @module
 */

import { isPromise } from "../../base/realms.ts";
import type { Entry } from "../calls/result.ts";
import type { Deadline } from "../transport/deadline.ts";
import { copyRecordValue } from "./difference.ts";
import { type CollectionRecord, invalidRecord, toRecord } from "./results.ts";
import type { ValueFormat } from "./schema.ts";

/** @internal */
export class MirroredRecords<Output> {
  readonly #format: ValueFormat<Output>;
  readonly #deadline: () => Deadline;
  /** The answers of an asynchronous schema, by the bytes of the value. */
  readonly #answers = new WeakMap<Uint8Array, CollectionRecord<Output>>();

  /** `deadline` limits the wait for one answer, or a schema that hangs would stop the mirror. */
  constructor(format: ValueFormat<Output>, deadline: () => Deadline) {
    this.#format = format;
    this.#deadline = deadline;
  }

  /** Call before the mirror shows an entry. Returns a promise if the mirror must wait. */
  check(entry: Entry): Promise<void> | undefined {
    if (this.#format.schema === undefined) return undefined;
    const record = toRecord(entry, this.#format);
    return isPromise(record) ? this.#keep(entry, record) : undefined;
  }

  /** Each call returns a value of its own, which the program may change. */
  read(entry: Entry): CollectionRecord<Output> {
    const { key } = entry, answer = this.#answers.get(entry.value);
    if (answer !== undefined) {
      if ("error" in answer) return answer;
      return { key, value: copyRecordValue(answer.value) as Output };
    }
    const record = toRecord(entry, this.#format);
    if (!isPromise(record)) return record;
    const text =
      "The schema has checked this value at once before, but now answers with a promise";
    return invalidRecord(key, new TypeError(text));
  }

  async #keep(
    entry: Entry,
    record: Promise<CollectionRecord<Output>>,
  ): Promise<void> {
    const answer = await this.#deadline()
      .wait(record, "The schema did not check the value")
      .catch((error) => invalidRecord(entry.key, error));
    this.#answers.set(entry.value, answer);
  }
}
