/**
 * Runs `dkv` with a wall clock that SIGUSR2 advances by the lifetime of a token, and SIGWINCH sets
 * back as far.
 *
 * @module
 */

import { LIMITS } from "../../base/limits.ts";
import { main } from "../../cli/main.ts";
import { AdminService } from "../../service/admin_service.ts";

const { now } = Date;
let jumps = 0;
Date.now = () => now() + jumps * LIMITS.tokenMs;
// A test can expire the logins on one node, without a jump of the cluster's time that expires keys,
// too.
AdminService.prototype.wallMs = () => Date.now();
for (const [signal, step] of [["SIGUSR2", 1], ["SIGWINCH", -1]] as const) {
  Deno.addSignalListener(signal, () => {
    jumps += step;
    console.log("the clock has jumped");
  });
}

Deno.exit(await main(Deno.args));
