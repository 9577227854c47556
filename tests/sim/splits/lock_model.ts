/**
 * A model of the locks in the simulator's split database. The model knows no shards. It tracks the
 * holder, the waiters and the fencing token of each lock.
 *
 * @module
 */

import { parseCandidateKey } from "../../../proto/formats/lock_key.ts";
import type { Compare } from "../../../proto/generated/kvstore.ts";
import type { Store } from "../../../store.ts";
import type { ShardRange } from "../../../proto/formats/shard_layout.ts";
import type { Key } from "../../../store/range.ts";
import { listAll } from "../checks/states.ts";
import { must } from "../violation.ts";
import { isIn, LOCKS, owns } from "./keys.ts";

interface Candidate {
  /** The name of the lock. */
  readonly name: Key;
  readonly key: Key;
  readonly lease: bigint;
  readonly token: number;
}

export class LockModel {
  /** The candidates for all locks, in the order in which they have entered. */
  #candidates: Candidate[] = [];
  /** The highest token that each lock has given out. */
  readonly #tokens = new Map<Key, number>();

  /** What a comparison of the revision that created a candidate's key must find. */
  holds({ key, end, createRevision }: Compare): boolean {
    const range = { start: key, end: end ?? `${key}\0` };
    const first = this.#candidates.find(({ key }) => isIn(range, key));
    return (first?.token ?? 0) === createRevision;
  }

  enter(key: Key, { lease, token }: Pick<Candidate, "lease" | "token">): void {
    const { name } = parseCandidateKey(key, lease)!;
    const highest = this.#tokens.get(name) ?? 0;
    must(
      token > highest,
      "fencing tokens rise",
      () => `${name} gives out the token ${token} after ${highest}`,
    );
    this.#tokens.set(name, token);
    this.#candidates.push({ name, key, lease, token });
  }

  release(key: Key): void {
    this.#candidates = this.#candidates.filter((other) => other.key !== key);
  }

  endLease(lease: bigint): void {
    this.#candidates = this.#candidates.filter((other) =>
      other.lease !== lease
    );
  }

  /** A client that takes itself for the holder has written the key that a lock guards. */
  written(name: Key, token: number): void {
    const holder = this.#candidates.find((other) => other.name === name);
    must(
      holder?.token === token,
      "a lock has one holder",
      () => `${name} is written with ${token}, but held with ${holder?.token}`,
    );
  }

  /** Checks that a shard has exactly the candidates for its locks. */
  compare({ store, range }: { store: Store; range: ShardRange }): void {
    const found = listAll(store, { range: LOCKS, revision: 0 })
      .filter(({ key }) => owns(range, key))
      .map(({ lease, createRevision }) => `${lease} with ${createRevision}`);
    const expected = this.#candidates.filter(({ key }) => owns(range, key))
      .map(({ lease, token }) => `${lease} with ${token}`);
    must(
      found.sort().join() === expected.sort().join(),
      "locks go on after a split",
      () => `the candidates are the leases [${found}], not [${expected}]`,
    );
  }
}
