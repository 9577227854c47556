/**
 * The unit in which dkv counts work. One unit is about the time that the store takes to write one
 * short key: a few microseconds. The counts decide when a long task pauses, and whether a
 * transaction is refused (`store/budgets/command_budget.ts`). All replicas must decide alike, so
 * they count keys and bytes, never pages or time, and a change of these prices needs a new cluster
 * version. Reads that take longer than their price only end a step sooner (`step_timer.ts`).
 *
 * @see docs/decisions.md#each-command-has-a-budget
 * @module
 */

/** The price of each kind of work, in units. */
export const WORK = {
  /** Writing or deleting a key or an entry of an index, or reading a row from the disk. */
  row: 1,
  /**
   * Finding a key in the store's index of keys (`store/key_index/`), or preparing one operation of
   * a transaction.
   */
  lookup: 1 / 2,
  /** Passing a key in a range. */
  visit: 1 / 32,
  /** Comparing the version or the lease of a key in a range. */
  comparedKey: 3 / 64,
  /** Counting a key of a range. The key index adds up hundreds of keys at once. */
  countedKey: 1 / 2 ** 16,
  /** Adding, changing or removing a message of a queue. */
  message: 2,
  /** Parsing or passing one part of a JSON text: an element of an array, or a field. */
  jsonPart: 1 / 16,
  /** Encoding a value of a record for an index. */
  encodedValue: 1 / 8,
  readByte: 1 / 1024,
  writtenByte: 1 / 512,
  parsedByte: 1 / 512,
  encodedByte: 1 / 64,
  /** Dividing one code unit of a text into words. */
  dividedCharacter: 1 / 256,
  /** Comparing a word of a record with a word of a search. */
  comparedWord: 1 / 1024,
} as const;

/** A step works on at most this many keys, or units of other work: a few milliseconds. */
export const KEYS_PER_STEP = 1000;

/**
 * Counts some units of work, and says whether the step is over, by its work or by the node's timer.
 * A loop that may have to pause writes `if (meter(work)) yield;`.
 */
export type Meter = (work: number) => boolean;

/** For work that needn't pause, as in a client. */
export const UNMETERED: Meter = () => false;

/** Ends each step before it would do more than `workMax`, or when the `timer` is up. */
export function stepsOf(
  workMax: number,
  timer?: { readonly isUp: boolean },
): Meter {
  let spent = 0;
  return (work) => {
    spent += work;
    if (spent <= workMax && !timer?.isUp) return false;
    spent = work;
    return true;
  };
}

/** The work of reading a row of this size. */
export function workToRead(bytes: number): number {
  return WORK.row + bytes * WORK.readByte;
}

/** The work of writing a row of this size. */
export function workToWrite(bytes: number): number {
  return WORK.row + bytes * WORK.writtenByte;
}

/** The work of counting a range with this many keys. */
export function workToCount(keys: number): number {
  return WORK.lookup + keys * WORK.countedKey;
}
