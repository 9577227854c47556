#!/bin/sh
# Deno 2.9.11: `source.compare(target, targetStart, targetEnd, sourceStart, sourceEnd)` of node:buffer
# checks targetEnd against the length of the source. So it throws if a short key is compared with a
# range far into a page, although both ranges are valid. Without the last two arguments, it works.
# store/lsm/encoded_key.ts compares subarrays instead.
#
# Output seen: node 0 0, deno ERR_OUT_OF_RANGE 0
set -eu
deno=$("$(dirname "$0")/../../.ci/deno" eval 'console.log(Deno.execPath())')
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >compare.mjs <<'JS'
import { Buffer } from "node:buffer";
function compare(...offsets) {
  try {
    return Buffer.from("bob").compare(Buffer.from("annbob"), ...offsets);
  } catch (error) {
    return error.code;
  }
}
console.log(`${compare(3, 6, 0, 3)} ${compare(3, 6)}`);
JS
seen="node $(node compare.mjs), deno $("$deno" run compare.mjs)"
echo "$seen"
[ "$seen" = "node 0 0, deno ERR_OUT_OF_RANGE 0" ]
