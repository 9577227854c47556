/**
 * Increments a new counter until its input ends. Fails if a call fails, or if the counter differs
 * from the number of calls, which it prints.
 *
 *     counter.js URL
 *
 * @module
 */

import { args, inputEnd, open } from "./open.js";

const { kv } = await open(args[0]);
const key = [crypto.randomUUID()];
let isRunning = true;
inputEnd().then(() => isRunning = false);
let calls = 0n;
do {
  await kv.atomic().sum(key, 1n).commit();
  if (calls++ === 0n) console.log("running");
  const { value } = (await kv.get(key)).value;
  if (value !== calls) throw new Error(`${calls} calls have counted ${value}`);
  await new Promise((resolve) => setTimeout(resolve, 100));
} while (isRunning);
console.log(String(calls));
kv.close();
