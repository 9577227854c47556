/**
 * What errors and warnings about a lack of space advise. An operator who sees few keys on a full
 * disk doesn't think of their old versions, and would delete current keys, which frees hardly any
 * space.
 *
 * @module
 */

/** Names the commands that show and drop old versions. */
export const HISTORY_ADVICE =
  "Old versions may take the space: `dkv database` shows their size as HISTORY, and " +
  "`dkv reclaim --database NAME` drops them, after which nothing can be reverted";
