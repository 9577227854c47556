/**
 * The arithmetic of majorities, with which `redundancy.ts` and `zone_loss.ts` find out how many
 * failures a group survives. While a group changes its members, it has several sets of voters, and
 * needs a majority in each.
 *
 * @module
 */

/**
 * How many voters a group can lose and still have a majority in each set; negative if it already
 * lacks one. Only the voters for which `counts` returns true contribute to a majority.
 */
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
