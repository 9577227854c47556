/**
 * Counts the pending requests of one database on a node. Its shards count together, so that the
 * limits don't grow with their number.
 *
 * @module
 */

export class DatabaseLoad {
  proposals = 0;
  proposalBytes = 0;
  reads = 0;
  watches = 0;
}
