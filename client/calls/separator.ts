/**
 * The rule for every text prefix that selects keys: it ends in a separator. Without the rule,
 * `user/1` would also take the keys of `user/10`.
 *
 * @module
 */

import { describe } from "./arguments.ts";

/** True for text that isn't empty, and doesn't end in `/` or `:`. Bytes have no separator. */
export function lacksSeparator(
  prefix: string | Uint8Array | undefined,
): boolean {
  return typeof prefix === "string" && prefix !== "" &&
    !prefix.endsWith("/") && !prefix.endsWith(":");
}

/** @throws {TypeError} for a prefix such as `user/1`, unless `partial` allows it. */
export function checkSeparator(
  { prefix, partial }: {
    readonly prefix?: string | Uint8Array | undefined;
    readonly partial?: boolean | undefined;
  },
): void {
  if (partial || !lacksSeparator(prefix)) return;
  const [given, advised, other] = ["", "/", "0/"].map((end) =>
    describe(`${prefix}${end}`)
  );
  throw new TypeError(
    `A prefix must end in "/" or ":", so use ${advised}. With ${given}, the call would also reach the keys of ${other}. If you mean that, pass { partial: true }`,
  );
}
