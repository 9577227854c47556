/**
 * The id that all parts of one delete share, in all shards: 42 bits with the Unix time of the call
 * in milliseconds, and then 11 bits of a counter that begins at random, as in MongoDB's ObjectId.
 *
 * @see docs/decisions.md#a-large-delete-goes-in-batches
 * @module
 */

export const DELETE_IDS_PER_MS = 2 ** 11;

export function deleteIdOf(callTimeMs: number, counter: number): number {
  // A clock outside of these bits would give a number that no message can carry.
  const timeMs = Math.min(Math.max(1, Math.floor(callTimeMs)), 2 ** 42 - 1);
  return timeMs * DELETE_IDS_PER_MS + counter % DELETE_IDS_PER_MS;
}

/** The Unix time in milliseconds at which a delete was called, by the clocks of the nodes. */
export function callTimeMsOf(deleteId: number): number {
  return Math.floor(deleteId / DELETE_IDS_PER_MS);
}
