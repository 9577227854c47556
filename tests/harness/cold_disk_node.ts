/**
 * Runs `dkv` as with a cold cache on a slow disk: while its data directory has a file `cold`, the
 * first read of each block of versions and of each page of the key index takes 5 ms. That file
 * then tells the highest number of such reads in one iteration of the event loop.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { StatementSync } from "node:sqlite";
import { setImmediate } from "node:timers";
import { main } from "../../cli/main.ts";

const READ_MS = 5;
const FILE = `${Deno.args[Deno.args.indexOf("--data") + 1]}/cold`;

const cached = new Set<string>();
const reads = { inIteration: 0, most: 0 };

function read(row: string): void {
  if (cached.has(row)) return;
  cached.add(row);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, READ_MS);
  if (reads.inIteration++ === 0) setImmediate(() => reads.inIteration = 0);
  if (reads.inIteration <= reads.most) return;
  reads.most = reads.inIteration;
  Deno.writeTextFileSync(FILE, `${reads.most}`);
}

const { get } = StatementSync.prototype;
StatementSync.prototype.get = function (...values: unknown[]) {
  const table = /FROM (event|page)\b/.exec(this.sourceSQL)?.[1];
  if (table !== undefined && existsSync(FILE)) {
    // One statement can fetch a list of blocks.
    const ids = table === "event" ? `${values[0]}`.match(/\d+/g) : values;
    for (const id of ids ?? []) read(`${table} ${id}`);
  }
  return Reflect.apply(get, this, values);
};

Deno.exit(await main(Deno.args));
