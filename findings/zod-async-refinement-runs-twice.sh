#!/bin/sh
# zod 4.6.7: one call of `~standard.validate` runs an asynchronous refinement twice. Zod first tries to
# parse synchronously, gives up at the first promise, and starts over. `safeParseAsync` runs the
# refinement once, and so does `~standard.validate` of Valibot 1.6.0. A refinement that asks a database
# therefore asks twice for each check by a collection (docs/collections.md).
#
# Output seen: zod validate: 2, zod safeParseAsync: 1, valibot validate: 1
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . zod@4.6.7 valibot@1.6.0
cat >count.mjs <<'JS'
import * as v from "valibot";
import { z } from "zod";
let calls = 0;
const isFree = async () => ++calls > 0;
async function callsOf(check) {
  calls = 0;
  await check();
  return calls;
}
const zod = z.string().refine(isFree);
const valibot = v.pipeAsync(v.string(), v.checkAsync(isFree));
console.log(
  `zod validate: ${await callsOf(() => zod["~standard"].validate("ann"))},`,
  `zod safeParseAsync: ${await callsOf(() => zod.safeParseAsync("ann"))},`,
  `valibot validate: ${await callsOf(() => valibot["~standard"].validate("ann"))}`,
);
JS
seen=$(node count.mjs)
echo "$seen"
[ "$seen" = "zod validate: 2, zod safeParseAsync: 1, valibot validate: 1" ]
