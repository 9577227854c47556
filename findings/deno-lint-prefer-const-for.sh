#!/bin/sh
# Deno 2.9.3: the lint rule prefer-const says that a variable is "never reassigned" if the head of a for loop
# declares it without a value and the body assigns it. Its hint, const, would be a syntax error.
# So client/recipes/feed.ts declares such a variable before its loop.
#
# Output seen: `last` is never reassigned
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . deno@2.9.3
cat >loop.ts <<'TS'
export function untilStable(read: () => number): void {
  for (let last; last !== read();) {
    last = read();
  }
}
TS
seen=$(NO_COLOR=1 node_modules/.bin/deno lint loop.ts 2>&1 | grep -o '`last` is never reassigned')
echo "$seen"
