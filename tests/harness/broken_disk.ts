/**
 * Disks that fail.
 *
 * @module
 */

import { StatementSync } from "node:sqlite";

/** Makes every fsync and every commit of this process fail until the result is disposed of. */
export function breakDisks({ onlySyncs = false } = {}): Disposable {
  const { syncData, syncDataSync } = Deno.FsFile.prototype;
  const { run } = StatementSync.prototype;
  const fail = () => {
    throw new Error("Input/output error (os error 5)");
  };
  Deno.FsFile.prototype.syncDataSync = fail;
  Deno.FsFile.prototype.syncData = () => Promise.try(fail);
  StatementSync.prototype.run = function (...values: unknown[]) {
    if (!onlySyncs && /^commit/i.test(this.sourceSQL)) fail();
    return Reflect.apply(run, this, values);
  };
  return {
    [Symbol.dispose]() {
      Object.assign(Deno.FsFile.prototype, { syncData, syncDataSync });
      StatementSync.prototype.run = run;
    },
  };
}
