#!/bin/sh
# Deno 2.9.3: `Deno.unrefTimer` takes a `number | NodeJS.Timeout`, but silently ignores the number of
# a timer, so the timer keeps the program running. `clearTimeout` accepts the same number.
# dkv always passes the object that `setTimeout` returns.
#
# Output seen: unrefTimer(object) exits, unrefTimer(number) waits, clearTimeout(number) exits
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . deno@2.9.3
try() {
  output=$(node_modules/.bin/deno eval "const t = setTimeout(() => console.log('waits'), 500); $1")
  echo "${output:-exits}"
}
seen="unrefTimer(object) $(try 'Deno.unrefTimer(t)')"
seen="$seen, unrefTimer(number) $(try 'Deno.unrefTimer(Number(t))')"
seen="$seen, clearTimeout(number) $(try 'clearTimeout(Number(t))')"
echo "$seen"
[ "$seen" = "unrefTimer(object) exits, unrefTimer(number) waits, clearTimeout(number) exits" ]
