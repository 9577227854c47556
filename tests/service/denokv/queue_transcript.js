/**
 * Uses the queue of Deno KV and prints the results, which must equal the results for `:memory:`.
 * Deno's own store delivers in any order, so they are sorted.
 *
 *     queue_transcript.js ADDRESS|:memory:
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { inspect } from "node:util";
import { args, open } from "./open.js";

const { kv, KvU64 } = await open(args[0]);
const delivered = [];
const show = (value) => inspect(value, { breakLength: Infinity });

async function until(isDone) {
  while (!await isDone()) await delay(10);
}

async function printError(run) {
  try {
    await run();
    console.log("no error");
  } catch ({ name, message }) {
    console.log(name, message);
  }
}

for (
  const options of [
    ...[-1, NaN, 30 * 86_400_000 + 1, 30 * 86_400_000].map((delay) => ({
      delay,
    })),
    ...[[1, 2, 3, 4, 5, 6], [0, -1], [3_600_001], [NaN]].map((
      backoffSchedule,
    ) => ({ backoffSchedule })),
  ]
) {
  await printError(() => void kv.atomic().enqueue("never", options));
}

const values = [
  1,
  "text",
  null,
  undefined,
  2n,
  Uint8Array.of(1),
  new KvU64(3n),
  { a: new Map([[1, [2]]]) },
];
for (const value of values) console.log(Object.keys(await kv.enqueue(value)));
const taken = await kv.set(["taken"], 1);
for (const versionstamp of [null, taken.versionstamp]) {
  const { ok } = await kv.atomic().check({ key: ["taken"], versionstamp })
    .enqueue(`checked: ${versionstamp !== null}`, null).set(["with"], 1)
    .commit();
  console.log(ok);
}
const startMs = Date.now();
await kv.enqueue("delayed", { delay: 300.5 });
await kv.enqueue("far", { delay: 3_600_000 });
await kv.enqueue("fails once", { backoffSchedule: [0.5] });
await kv.enqueue("fails", {
  backoffSchedule: [1, 1],
  keysIfUndelivered: [["dead", 1], ["dead", 2]],
});
await kv.enqueue("fails at once", {
  backoffSchedule: [],
  keysIfUndelivered: [["dead", 3]],
});
for (let at = 0; at < 50; at++) await kv.enqueue("together");

const count = (value) => delivered.filter((one) => one === show(value)).length;
async function handle(value, ...rest) {
  delivered.push([value, ...rest].map(show).join());
  if (value === "delayed") console.log("on time", Date.now() - startMs >= 299);
  if (value === "together") await until(() => count("together") === 50);
  const fails = value === "fails once"
    ? count(value) === 1
    : `${value}`.startsWith("fails");
  if (fails) throw new Error("As planned");
}

const listeners = [kv.listenQueue(handle), kv.listenQueue(handle)];
const dead = () => Array.fromAsync(kv.list({ prefix: ["dead"] }));
await until(async () =>
  delivered.length >= values.length + 58 && (await dead()).length === 3
);
console.log(delivered.sort().join("\n"));
const [first, second, third] = await dead();
console.log(
  first.value,
  second.value,
  third.value,
  first.versionstamp === second.versionstamp,
);
console.log(
  (await Array.fromAsync(kv.list({ prefix: [] }))).map(({ key }) => key.join()),
);

kv.close();
console.log(await Promise.all(listeners));
await printError(() => kv.listenQueue(handle));
for (const call of [() => kv.enqueue(1), () => kv.close()]) {
  await Promise.try(call).catch(({ name }) => console.log(name));
}
