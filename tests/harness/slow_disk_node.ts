/**
 * Runs `dkv` with a slow disk: while its data directory has a file `slow`, each sync takes longer.
 * While it has a file `stalled`, the syncs hang, and make that file non-empty. The syncs that
 * SQLite makes itself, as in a checkpoint, aren't affected.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { main } from "../../cli/main.ts";

const DELAY_MS = 350;
const DIRECTORY = Deno.args[Deno.args.indexOf("--data") + 1];

/** True if the disk hangs. A test sees from the size of the file that the node is waiting. */
function isStalled(): boolean {
  try {
    Deno.writeTextFileSync(`${DIRECTORY}/stalled`, "waiting", {
      create: false,
    });
    return true;
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return false;
    throw error;
  }
}

const file = Deno.FsFile.prototype;
for (const name of ["sync", "syncData"] as const) {
  const sync = file[name];
  file[name] = async function (this: Deno.FsFile) {
    if (existsSync(`${DIRECTORY}/slow`)) await delay(DELAY_MS);
    while (isStalled()) await delay(DELAY_MS);
    await sync.call(this);
  };
}

Deno.exit(await main(Deno.args));
