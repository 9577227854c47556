/**
 * Runs `dkv` with a wall clock that SIGUSR2 advances by the lifetime of a token.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { main } from "../../cli/main.ts";

Deno.addSignalListener("SIGUSR2", () => {
  const { now } = Date;
  Date.now = () => now() + LIMITS.tokenMs;
  console.log("the clock has jumped");
});

Deno.exit(await main(Deno.args));
