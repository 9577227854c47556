/**
 * The seed of random tests: the same in each run, so that a commit passes or fails for everybody.
 * The variable SEED replaces it, as in the nightly workflow. Importing this module also gives the
 * seed to fast-check.
 *
 * @module
 */

import * as fc from "fast-check";

const DEFAULT_SEED = 20261226;

const { state } = Deno.permissions.querySync({ name: "env", variable: "SEED" });

export const SEED = Number(
  (state === "granted" && Deno.env.get("SEED")) || DEFAULT_SEED,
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
