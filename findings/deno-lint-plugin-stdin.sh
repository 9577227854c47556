#!/bin/sh
# Deno 2.9.3: `deno lint -` applies the built-in rules of deno.json to its input, but silently skips the
# plugins. So tests/scripts/lint_plugin_test.ts lints files.
#
# Output seen:
#   file: demo/always no-debugger
#   input: no-debugger
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . deno@2.9.3
echo '{ "lint": { "plugins": ["./plugin.ts"] } }' >deno.json
cat >plugin.ts <<'TS'
const always: Deno.lint.Rule = {
  create: (context) => ({ Program: (node) => context.report({ node, message: "seen" }) }),
};
export default { name: "demo", rules: { always } };
TS
echo 'debugger;' >example.ts
rules() {
  NO_COLOR=1 node_modules/.bin/deno lint "$1" <example.ts 2>&1 | sed -n 's/^error\[\(.*\)\].*/\1/p' | sort | xargs
}
echo "file: $(rules example.ts)"
echo "input: $(rules -)"
