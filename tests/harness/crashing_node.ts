/**
 * Runs `dkv`, and throws an uncaught error at the signal SIGUSR2.
 *
 * @module
 */

import { main } from "../../cli/main.ts";

Deno.addSignalListener("SIGUSR2", () => {
  throw new Error("a defect of the test");
});
Deno.exit(await main(Deno.args));
