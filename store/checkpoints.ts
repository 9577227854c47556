/**
 * Finds the checkpoints of the named migrations that cover a key. The search follows the prefixes
 * of that key, so its work doesn't grow with the migrations of other keys.
 *
 * @see proto/formats/migration_checkpoint.ts
 * @module
 */

import { prefixEnd } from "../base/latin1.ts";
import type { Steps } from "../base/scheduler.ts";
import { type Meter, WORK, workToRead } from "../base/work.ts";
import { MIGRATIONS } from "../proto/formats/bookkeeping.ts";
import { prefixOfCheckpoint } from "../proto/formats/migration_checkpoint.ts";
import { declarationOf, EVERY_TENANT } from "../proto/formats/tenant.ts";
import type { Mvcc } from "./mvcc.ts";
import type { Key } from "./range.ts";
import type { Entry, Range } from "../proto/generated/kvstore.ts";

/** Serves one command, before its first change: it caches the checkpoints. */
export class Checkpoints {
  readonly #mvcc: Pick<Mvcc, "count" | "existing" | "read">;
  readonly #meter: Meter;
  /** The checkpoints of each prefix; null if no longer prefix has any, either. */
  readonly #byPrefix = new Map<Key, readonly Entry[] | null>();

  constructor(mvcc: Pick<Mvcc, "count" | "existing" | "read">, meter: Meter) {
    this.#mvcc = mvcc;
    this.#meter = meter;
  }

  *covering(key: Key): Steps<Entry[]> {
    const own = yield* this.#along(key, 0);
    const declaration = declarationOf(key);
    if (declaration === null) return own;
    return own.concat(yield* this.#along(declaration, EVERY_TENANT.length));
  }

  /** The checkpoints of all prefixes of a path, from the prefix of `length` bytes on. */
  *#along(path: Key, length: number): Steps<Entry[]> {
    let found: Entry[] = [];
    for (; length <= path.length; length++) {
      const checkpoints = yield* this.#of(path.slice(0, length));
      if (checkpoints === null) break;
      found = found.concat(checkpoints);
    }
    return found;
  }

  *#of(prefix: Key): Steps<readonly Entry[] | null> {
    if (this.#meter(WORK.visit + prefix.length * WORK.readByte)) yield;
    const known = this.#byPrefix.get(prefix);
    if (known !== undefined) return known;
    if (this.#meter(WORK.row)) yield;
    const isEmpty = this.#mvcc.count(pathsFrom(prefix), 0) === 0;
    const checkpoints = isEmpty ? null : yield* this.#read(prefix);
    this.#byPrefix.set(prefix, checkpoints);
    return checkpoints;
  }

  *#read(prefix: Key): Steps<Entry[]> {
    const checkpoints: Entry[] = [];
    for (const record of this.#mvcc.existing(pathsFrom(`${prefix}\0`))) {
      if (this.#meter(workToRead(record.valueBytes))) yield;
      if (prefixOfCheckpoint(record.key) !== prefix) continue;
      checkpoints.push(this.#mvcc.read(record.position));
    }
    return checkpoints;
  }
}

/** The checkpoints whose paths begin with a prefix. */
function pathsFrom(prefix: Key): Range {
  const start = MIGRATIONS + prefix;
  return { start, end: prefixEnd(start) };
}
