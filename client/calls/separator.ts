/**
 * The rule for the prefix of a keyspace, a collection, a permission, a delete or a revert. Such a
 * prefix ends in a separator. Without the rule, `user/1` would also take the keys of `user/10`.
 *
 * @module
 */

/** True for text that isn't empty, and doesn't end in `/` or `:`. Bytes have no separator. */
export function lacksSeparator(
  prefix: string | Uint8Array | undefined,
): boolean {
  return typeof prefix === "string" && prefix !== "" &&
    !prefix.endsWith("/") && !prefix.endsWith(":");
}
