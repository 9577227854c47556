#!/bin/sh
# Deno 2.9.3 on Linux: one timer of 200 ms wakes the main thread about twice, because the event loop
# returns from its wait before the deadline, and waits again. Node 20 wakes once. So an idle server
# pays for more wake-ups than it has timers, and a thread that only sleeps should use Atomics.wait
# (base/watchdog/freeze_worker.ts), which wakes once.
#
# Output seen: timer: more than 1.5 wake-ups; Atomics.wait: fewer
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . deno@2.9.3
cat >sleep.mjs <<'JS'
import { readFileSync } from "node:fs";
const SLEEPS = 15;
const switches = () =>
  +/^voluntary_ctxt_switches:\s+(\d+)/m.exec(readFileSync("/proc/self/status", "utf8"))[1];
async function wakesOften(sleep) {
  await sleep();
  const before = switches();
  for (let count = 0; count < SLEEPS; count++) await sleep();
  return (switches() - before) / SLEEPS > 1.5 ? "more than 1.5 wake-ups" : "fewer";
}
const shared = new Int32Array(new SharedArrayBuffer(4));
const timer = await wakesOften(() => new Promise((resolve) => setTimeout(resolve, 200)));
const wait = await wakesOften(() => Atomics.wait(shared, 0, 0, 200));
console.log(`timer: ${timer}; Atomics.wait: ${wait}`);
JS
seen=$(node_modules/.bin/deno run -A sleep.mjs)
echo "$seen"
[ "$seen" = "timer: more than 1.5 wake-ups; Atomics.wait: fewer" ]
[ "$(node sleep.mjs)" = "timer: fewer; Atomics.wait: fewer" ]
