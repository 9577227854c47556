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

/** Runs a random test with the given seeds and with {@linkcode SEED}. An error names its seed. */
export function forEachSeed(
  seeds: readonly number[],
  run: (seed: number) => void,
): void {
  for (const seed of [...seeds, SEED]) {
    try {
      run(seed);
    } catch (cause) {
      throw new Error(`The run with SEED=${seed} has failed`, { cause });
    }
  }
}
