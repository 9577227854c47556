/**
 * Predicts what a request adds to secondary indexes, so that quotas and full disks can count the
 * entries before the request is in the log. A footprint can't say that by itself: the entries
 * depend on the indexes that exist, and on the values that the request replaces.
 *
 * An estimate from the size of a value would have to assume an array of a thousand elements, and
 * would refuse ordinary writes long before the quota is reached. So this module computes the
 * entries as the write will. For a key that no index covers, it reads and parses nothing.
 *
 * Three sorts of keys count (`layout.ts`): entries, doubts, and the definition, which is written
 * again when a record first has an array in a field (`#bytesToMark`). The command that creates an
 * index makes the first step of its build itself, so the prediction counts that step.
 *
 * @module
 */

import { encode, NO_BYTES } from "../../base/encoding/protobuf.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import {
  KEYS_PER_STEP,
  type Meter,
  stepsOf,
  WORK,
  workToRead,
} from "../../base/resources/work.ts";
import { isUnindexable } from "../../proto/formats/index_entry.ts";
import { WORDS_VERSION } from "../../proto/formats/index_words.ts";
import type { StoredIndex } from "../../proto/generated/entry.ts";
import { type Index, writeIndex } from "../../proto/generated/kvstore.ts";
import { isOneKey, type Key } from "../range.ts";
import {
  type Access,
  accessesOf,
  type Footprint,
  type StoreAccess,
} from "../users/footprint.ts";
import type { Mvcc } from "../versions/mvcc.ts";
import { nextRecords, STEP } from "./build.ts";
import type { Definitions } from "./definitions.ts";
import { doubtKeyOf } from "./doubts.ts";
import {
  type ActiveIndex,
  activeIndexOf,
  ENTRY_OVERHEAD_BYTES,
  entryKeyOf,
  indexForKey,
  multikeyFieldsOf,
  parseRecord,
} from "./entries.ts";
import { buildRange, definitionKey } from "./layout.ts";

/** What one access of a request adds to the keys of indexes. */
export interface Growth {
  /** The number of keys that the access creates. */
  readonly added: number;
  /** The size of these keys. */
  readonly addedBytes: number;
  /** The number of keys afterwards, minus the number before. Negative if there will be fewer. */
  readonly net: number;
}

/** Returns the growth for each access of one footprint. */
export type GrowthOf = (access: Access) => Growth;

/** Predicts the growth for one footprint. The store may change between two steps. */
export type Prediction = () => Steps<GrowthOf>;

const NO_GROWTH: Growth = { added: 0, addedBytes: 0, net: 0 };
export const noGrowth: GrowthOf = () => NO_GROWTH;

/** The most that the store lets one write or transaction add. */
const LARGEST = {
  keys: LIMITS.derivedBytesMax / ENTRY_OVERHEAD_BYTES,
  bytes: LIMITS.derivedBytesMax,
};

/** What a prediction needs from the store. */
export interface GrowthNeeds {
  readonly keys: Pick<Mvcc, "find" | "existing" | "read" | "timer">;
  readonly definitions: Pick<
    Definitions,
    "covering" | "doubtOf" | "get" | "inherited" | "withId"
  >;
}

/** The prediction for a request with this footprint; null if the request changes no index. */
export function predictGrowth(
  footprint: Footprint,
  store: GrowthNeeds,
): Prediction | null {
  const accesses = accessesOf(footprint).filter((access) =>
    changesIndexes(access, store.definitions)
  );
  return accesses.length === 0
    ? null
    : () => new Predictor(store).run(accesses);
}

/**
 * Leaves out the deletes of ranges: they add nothing, and counting their entries takes too long.
 */
function changesIndexes(
  access: Access,
  definitions: GrowthNeeds["definitions"],
): boolean {
  if (access.type === "changeIndex") return access.creates;
  if (access.type === "store") return definitions.covering(access.key) !== null;
  return access.type === "delete" && isOneKey(access.range) &&
    definitions.covering(access.range.start) !== null;
}

/** An index in which a value is doubtful (`doubts.ts`), and the kind of the value there. */
interface Doubtful {
  readonly index: ActiveIndex;
  readonly kind: string;
}

/** Computes the growth for the accesses of one request. */
class Predictor {
  readonly #keys: GrowthNeeds["keys"];
  readonly #definitions: GrowthNeeds["definitions"];
  #work = 0;
  /** The definitions that an earlier record of the request marks as having arrays. */
  readonly #marked = new Set<StoredIndex>();
  readonly #meter: Meter;

  constructor({ keys, definitions }: GrowthNeeds) {
    this.#keys = keys;
    const meter = stepsOf(KEYS_PER_STEP, keys.timer);
    this.#meter = (work) => {
      this.#work += work;
      return meter(work);
    };
    this.#definitions = definitions;
  }

  /**
   * Stops after as much work as a transaction may do. The next write then counts with the most that
   * any request can add.
   */
  *run(accesses: readonly Access[]): Steps<GrowthOf> {
    const growths = new Map<Access, Growth>();
    for (const access of accesses) {
      // A search that finds nothing does no counted work, but may have used up the step's time.
      if (this.#meter(0)) yield;
      if (this.#work <= LIMITS.transactionWorkMax) {
        growths.set(access, yield* this.#growthOf(access));
      } else if (access.type !== "delete") {
        const { keys, bytes } = LARGEST;
        growths.set(access, { added: keys, addedBytes: bytes, net: keys });
        break;
      }
    }
    return (access) => growths.get(access) ?? NO_GROWTH;
  }

  *#growthOf(access: Access): Steps<Growth> {
    if (access.type === "changeIndex") {
      const { index, upgrades } = access;
      return yield* upgrades === undefined
        ? this.#ofCreation(index)
        : this.#ofNote(index, upgrades);
    }
    if (access.type === "store") return yield* this.#ofStore(access);
    if (access.type !== "delete") return NO_GROWTH;
    return {
      ...NO_GROWTH,
      net: -(yield* this.#countStored(access.range.start)),
    };
  }

  *#ofStore(access: StoreAccess): Steps<Growth> {
    const { key, value } = access;
    // The new value is taken to be the current value of the key `from`, followed by `value`. `from`
    // is the key itself in an append, and the old key in a rename. A write that only keeps the
    // value, such as `touch`, counts too: it adds entries if a build hasn't reached the record yet.
    const from = access.rewritesValue ? key : access.from;
    if (value === undefined && from === undefined) return NO_GROWTH;
    const head = from === undefined ? NO_BYTES : yield* this.#valueOf(from);
    const counts = yield* this.#countEntries({
      key,
      value: joined(head, value),
    });
    // The key of a doubt has the revision of its record, so each write adds a new doubt.
    const added = counts.added + counts.doubts.length, { stored } = counts;
    let { addedBytes } = counts;
    for (const { index, kind } of counts.doubts) {
      addedBytes += doubtKeyOf(index, kind, { key, modRevision: 0 }).length;
    }
    if (added === 0) return NO_GROWTH;
    const isRename = from !== undefined && from !== key;
    const before = (yield* this.#countStored(key)) +
      (isRename ? yield* this.#countStored(from) : 0);
    return { added, addedBytes, net: added + stored - before };
  }

  /** The definition of an index, and the entries that the first step of its build adds. */
  *#ofCreation(index: Index): Steps<Growth> {
    const { state } = this.#definitions.get(index) ??
      this.#definitions.inherited(index) ?? {};
    if (state === "ready" || state === "building") return NO_GROWTH;
    const step = yield* this.#ofFirstStep(index, {
      upgrades: 0,
      hasEntries: true,
    });
    return { ...step, added: step.added + 1, net: step.net + 1 };
  }

  /**
   * With the command `noteCheck`, a client reports that it has checked an index. If the client has
   * more upgrades than the index tracks, further records become doubtful, and the command makes the
   * first step of a search for them (`doubt_tracking.ts`).
   */
  *#ofNote(index: Index, upgrades: number): Steps<Growth> {
    const stored = this.#definitions.get(index);
    if (stored?.state !== "ready") return NO_GROWTH;
    const { upgrades: tracked = -1, cursor } = stored.doubts ?? {};
    if (tracked >= upgrades || cursor !== undefined) return NO_GROWTH;
    return yield* this.#ofFirstStep(stored.index, {
      upgrades,
      hasEntries: false,
    });
  }

  /** The definition's bytes, the first records' doubts, and with `hasEntries` their entries. */
  *#ofFirstStep(
    index: Index,
    { upgrades, hasEntries }: { upgrades: number; hasEntries: boolean },
  ): Steps<Growth> {
    const stored = { index, id: 0, cursor: buildRange(index).start };
    const active = activeIndexOf({
      ...stored,
      doubts: { upgrades, sinceRevision: 0 },
      wordsVersion: WORDS_VERSION,
    });
    let added = 0;
    let bytes = 0;
    const { records } = yield* nextRecords(stored, this.#keys, this.#meter);
    for (const { key, modRevision } of records) {
      if (bytes >= STEP.entryBytes) break;
      const record = { key, value: yield* this.#valueOf(key) };
      const own = indexForKey(active, key);
      const { tuples: [tuples = []], doubtKinds: [kind] } = yield* parseRecord(
        [own],
        record,
        this.#meter,
      );
      if (kind) {
        added++;
        bytes += doubtKeyOf(own, kind, { key, modRevision }).length;
      }
      for (const tuple of hasEntries && !isUnindexable(tuples) ? tuples : []) {
        added++;
        bytes += entryKeyOf(own, tuple, key).length;
      }
    }
    return { added, addedBytes: definitionBytes(index) + bytes, net: added };
  }

  /**
   * The number of entries and doubts that a record has now. A build may not have reached it yet.
   */
  *#countStored(key: Key): Steps<number> {
    if (this.#definitions.covering(key) === null) return 0;
    const value = yield* this.#valueOf(key);
    const { stored, doubts } = yield* this.#countEntries({ key, value });
    const record = this.#keys.find(key);
    const hasDoubt = ({ index, kind }: Doubtful) =>
      record && this.#definitions.withId(index.id) &&
      this.#definitions.doubtOf(index, record, kind);
    return stored + doubts.filter(hasDoubt).length;
  }

  /** Counts the entries for a value: the entries that the store has, and the others. */
  *#countEntries(record: { key: Key; value: Uint8Array }) {
    const counts = {
      stored: 0,
      added: 0,
      addedBytes: 0,
      doubts: [] as Doubtful[],
    };
    const indexes = this.#definitions.covering(record.key) ?? [];
    const parsed = yield* parseRecord(indexes, record, this.#meter);
    for (const [at, tuples] of parsed.tuples.entries()) {
      const kind = parsed.doubtKinds[at];
      if (kind) counts.doubts.push({ index: indexes[at]!, kind });
      // An index that refuses the value gets no entries.
      if (isUnindexable(tuples)) continue;
      const fields = parsed.arrayFields[at]!;
      if (fields > 0) {
        counts.addedBytes += this.#bytesToMark(indexes[at]!, fields);
      }
      for (const tuple of tuples) {
        const entry = entryKeyOf(indexes[at]!, tuple, record.key);
        if (this.#meter(WORK.lookup + entry.length * WORK.readByte)) yield;
        if (this.#keys.find(entry)) counts.stored++;
        else {
          counts.added++;
          counts.addedBytes += entry.length;
        }
      }
    }
    return counts;
  }

  /**
   * The definition of an index notes up to which field its records have had arrays, because queries
   * must then look out for repeated records. Returns the size of the definition if this record
   * makes the store write it again, and otherwise 0.
   */
  #bytesToMark(index: ActiveIndex, arrayFields: number): number {
    const stored = this.#definitions.withId(index.id);
    if (stored === undefined || this.#marked.has(stored)) return 0;
    if (arrayFields <= multikeyFieldsOf(stored)) return 0;
    this.#marked.add(stored);
    return definitionBytes(stored.index);
  }

  /** Empty if the key doesn't exist. */
  *#valueOf(key: Key): Steps<Uint8Array> {
    if (this.#meter(0)) yield;
    const record = this.#keys.find(key);
    if (record === undefined) return NO_BYTES;
    const { value } = this.#keys.read(record.position);
    if (this.#meter(workToRead(value.length))) yield;
    return value;
  }
}

/** About the most that the key and the value of a definition take. */
function definitionBytes(index: Index): number {
  return definitionKey(index).length + encode(writeIndex, index).length +
    ENTRY_OVERHEAD_BYTES;
}

function joined(head: Uint8Array, tail: Uint8Array = NO_BYTES): Uint8Array {
  if (head.length === 0) return tail;
  const bytes = new Uint8Array(head.length + tail.length);
  bytes.set(head);
  bytes.set(tail, head.length);
  return bytes;
}
