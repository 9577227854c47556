/**
 * The seed of random tests: new in each run, unless the variable SEED has one. Importing this
 * module also gives it to fast-check.
 *
 * @module
 */

import fc from "fast-check";

const { state } = Deno.permissions.querySync({ name: "env", variable: "SEED" });

export const SEED = Number(
  state === "granted" && Deno.env.get("SEED") || Date.now() % 2 ** 31,
);

fc.configureGlobal({ seed: SEED });
