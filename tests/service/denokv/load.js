/**
 * Puts load on a cluster through a client of Deno KV, and prints the result as a line of JSON.
 *
 *     load.js set SECONDS LOOPS URL         measures the rate of `kv.set`
 *     load.js add CLIENTS PAUSE_MS URL…     increments the key `add` with `sum`
 *     load.js check CLIENTS PAUSE_MS URL…   increments the key `check` with a conditional `set`
 *
 * The last two run until their input is closed, and print `begun` when the first increment is
 * acknowledged. The clients are distributed over the URLs, and pause between their increments.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { args, inputEnd, open } from "./open.js";

const [mode, first, second, ...urls] = args;

async function set() {
  const seconds = Number(first);
  const loops = Number(second);
  const { kv } = await open(urls[0]);
  let count = 0;
  const started = performance.now();
  const end = started + seconds * 1000;
  await Promise.all(Array.from({ length: loops }, async (_, loop) => {
    for (; performance.now() < end; count++) {
      await kv.set(["load", loop], count);
    }
  }));
  const elapsed = (performance.now() - started) / 1000;
  kv.close();
  return { count, perSecond: Math.round(count / elapsed) };
}

/** The numbers that were written successfully with a check. */
const written = [];

/**
 * True if acknowledged. A check also fails if the client has retried a write that had succeeded.
 */
async function attempt({ kv, KvU64 }, key) {
  if (mode === "add") return (await kv.atomic().sum(key, 1n).commit()).ok;
  const entry = await kv.get(key);
  // The counter is a `KvU64`, because every client can read that type from every other client.
  const next = new KvU64((entry.value?.value ?? 0n) + 1n);
  const { ok } = await kv.atomic().check(entry).set(key, next).commit();
  if (ok) written.push(Number(next.value));
  return ok;
}

/** Increments the key until the input is closed. */
async function increment() {
  const key = [mode];
  const pauseMs = Number(second);
  let isOver = false;
  void inputEnd().then(() => isOver = true);
  let [acknowledged, attempted, errors, longestMs] = [0, 0, 0, 0];
  await Promise.all(Array.from({ length: Number(first) }, async (_, at) => {
    const client = await open(urls[at % urls.length]);
    while (!isOver) {
      attempted++;
      const started = performance.now();
      try {
        if (await attempt(client, key) && acknowledged++ === 0) {
          console.log("begun");
        }
      } catch {
        errors++;
      }
      longestMs = Math.max(longestMs, performance.now() - started);
      if (pauseMs > 0) await delay(2 * pauseMs * Math.random());
    }
    client.kv.close();
  }));
  longestMs = Math.round(longestMs);
  return { acknowledged, attempted, errors, longestMs, written };
}

console.log(JSON.stringify(mode === "set" ? await set() : await increment()));
