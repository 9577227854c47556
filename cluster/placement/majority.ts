/**
 * The arithmetic of majorities. While a group changes its members, it has several sets of voters,
 * and needs a majority in each.
 *
 * @module
 */

/** How many more voters count than a majority needs, in the set that has the fewest to spare. */
export function spareOf<Voter>(
  sets: readonly (readonly Voter[])[],
  counts: (voter: Voter) => boolean,
): number {
  return Math.min(
    ...sets.map((voters) =>
      voters.filter(counts).length - Math.floor(voters.length / 2) - 1
    ),
  );
}
