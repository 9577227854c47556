#!/bin/sh
# Deno 2.9.11 (V8 15.8): when a field that has only held small integers gets another number, V8
# replaces the hidden class of all such objects. A function that TurboFan has compiled goes on
# creating its literals with the replaced class, and is never deoptimized. So each of these objects
# must be converted at its first use. Maglev's code switches to the new class, and a field that has
# once held null needs no new class. store/lsm/version.ts relies on the latter.
#
# Output seen, as objects of 1000 with a replaced class: maglev 0, turbofan 1000, after null 0
set -eu
deno=$("$(dirname "$0")/../../.ci/deno" eval 'console.log(Deno.execPath())')
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat >count.mjs <<'JS'
const native = (name, ...args) => new Function(...args, `return %${name}(${args})`);
const [optimize, first] = Deno.args;
globalThis.kept = { key: "first", position: JSON.parse(first) };
const make = (position) => ({ key: "hot", position });
native("PrepareFunctionForOptimization", "f")(make);
[1, 2, 3].forEach(make);
native(optimize, "f")(make);
make(4);
const large = { key: "large", position: 2 ** 40 };
const isSame = native("HaveSameMap", "a", "b");
let replaced = 0;
for (let position = 0; position < 1000; position++) {
  const made = make(position);
  if (!isSame(made, large) && made.position === position) replaced++;
}
console.log(`${replaced}`);
JS
count() { "$deno" run --v8-flags=--allow-natives-syntax count.mjs "$@"; }
seen="maglev $(count OptimizeMaglevOnNextCall 0), turbofan $(count OptimizeFunctionOnNextCall 0)"
seen="$seen, after null $(count OptimizeFunctionOnNextCall null)"
echo "$seen"
[ "$seen" = "maglev 0, turbofan 1000, after null 0" ]
