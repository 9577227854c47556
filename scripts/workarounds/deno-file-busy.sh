#!/bin/bash
# Deno 2.9.11: a file can be used while its syncData() runs in the background, but only if the process
# had a free file descriptor when the sync began. Otherwise, calls on the open file throw
# Deno.errors.Busy, which doesn't name the shortage. A log that appends during its sync therefore
# needs a spare descriptor (cluster/disk/errors.ts).
#
# Output seen:
#   ok, ok
#   Busy: file busy, Busy: Resource is unavailable because it is in use by a promise
set -eu
deno=$("$(dirname "$0")/../../.ci/deno" eval 'console.log(Deno.execPath())')
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >sync.mjs <<'JS'
const log = Deno.createSync("log");
function outcomeOf(call) {
  try {
    call();
    return "ok";
  } catch ({ name, message }) {
    return `${name}: ${message}`;
  }
}
async function useDuringSync() {
  const sync = log.syncData();
  const calls = [() => log.writeSync(new Uint8Array(1)), () => log.statSync()];
  console.log(calls.map(outcomeOf).join(", "));
  await sync;
}
await useDuringSync();
while (outcomeOf(() => Deno.openSync("log")) === "ok");
await useDuringSync();
JS
seen=$(ulimit -n 128 && "$deno" run --allow-read --allow-write sync.mjs)
echo "$seen"
[ "$seen" = "ok, ok
Busy: file busy, Busy: Resource is unavailable because it is in use by a promise" ]
