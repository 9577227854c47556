/**
 * Finds a key that a transaction could write twice, because a key may change only once per
 * revision. Deletes may overlap, because the second delete finds nothing left. Branches may write
 * the same keys, because only one branch runs. In a footprint, the branches are the parts of an
 * `either`, whereas every part of an `all` runs.
 *
 * The search sorts the writes. Comparing all pairs of 10,000 writes would stall the node.
 *
 * @module
 */

import { endOf, type Key, NO_END } from "../range.ts";
import { type Footprint, hasAccess } from "../users/footprint.ts";

/** A key that is stored, or a range that is deleted. */
interface Write {
  readonly start: Key;
  /** The exclusive end of a deleted range; null for a stored key. */
  readonly end: Key | null;
  /** Which part has the write, among the parts of the footprint that is being searched. */
  part: number;
}

/** Returns a key that a request with this footprint could write twice, or null. */
export function findDuplicateWrite(footprint: Footprint): Key | null {
  // Saves the search for a transaction that stores no key, such as an enqueue.
  return hasAccess(footprint, "store") ? search(footprint, []) : null;
}

/** Returns a duplicate within a footprint. If there is none, it has appended all its `writes`. */
function search(footprint: Footprint, writes: Write[]): Key | null {
  if (footprint.type === "store") {
    const { key, from = key } = footprint;
    writes.push({ start: key, end: null, part: 0 });
    // A rename also deletes its old key, `from`.
    if (from !== key) writes.push({ start: from, end: null, part: 0 });
  } else if (footprint.type === "delete") {
    const { range } = footprint;
    writes.push({ start: range.start, end: endOf(range) ?? NO_END, part: 0 });
  }
  if (footprint.type !== "all" && footprint.type !== "either") return null;
  const first = writes.length;
  let writingParts = 0;
  for (const part of footprint.parts) {
    const before = writes.length;
    const duplicate = search(part, writes);
    if (duplicate !== null) return duplicate;
    if (writes.length > before) writingParts++;
    for (let at = before; at < writes.length; at++) {
      writes[at]!.part = writingParts;
    }
  }
  if (footprint.type === "either" || writingParts < 2) return null;
  return searchAcrossParts(writes.slice(first).sort(byStart));
}

/** Returns a key that one part stores and another part stores or deletes, or null. */
function searchAcrossParts(sorted: readonly Write[]): Key | null {
  /** For each part, the highest end of its deletes so far, until a stored key lies beyond it. */
  const deletedUntil = new Map<number, Key>();
  let lastStored: Write | undefined;
  for (const write of sorted) {
    const { start, end, part } = write;
    if (end !== null) {
      if (end > (deletedUntil.get(part) ?? "")) deletedUntil.set(part, end);
      continue;
    }
    if (lastStored?.start === start && lastStored.part !== part) return start;
    lastStored = write;
    for (const [deletingPart, until] of deletedUntil) {
      if (until <= start) deletedUntil.delete(deletingPart);
      else if (deletingPart !== part) return start;
    }
  }
  return null;
}

/** Sorts a delete before a stored key at its start, so that the search meets the delete first. */
function byStart(a: Write, b: Write): number {
  if (a.start !== b.start) return a.start < b.start ? -1 : 1;
  return Number(a.end === null) - Number(b.end === null);
}
