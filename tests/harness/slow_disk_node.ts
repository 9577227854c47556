/**
 * Runs `dkv` with a slow disk: while its data directory has a file `slow`, every fsync and every
 * commit takes longer. While it has a file `stalled`, they hang, and make that file non-empty.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { StatementSync } from "node:sqlite";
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

function pause(): void {
  const sleep = () =>
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, DELAY_MS);
  if (existsSync(`${DIRECTORY}/slow`)) sleep();
  while (isStalled()) sleep();
}

const { syncData, syncDataSync } = Deno.FsFile.prototype;
Deno.FsFile.prototype.syncData = async function () {
  if (existsSync(`${DIRECTORY}/slow`)) await delay(DELAY_MS);
  while (isStalled()) await delay(DELAY_MS);
  await syncData.call(this);
};
Deno.FsFile.prototype.syncDataSync = function () {
  pause();
  syncDataSync.call(this);
};
const { run } = StatementSync.prototype;
StatementSync.prototype.run = function (...values: unknown[]) {
  if (/^commit/i.test(this.sourceSQL)) pause();
  return Reflect.apply(run, this, values);
};

Deno.exit(await main(Deno.args));
