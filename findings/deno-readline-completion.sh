#!/bin/bash
# Deno 2.9.3: node:readline/promises throws when a completion replaces the typed word instead of extending
# it, for example to add quotes. Node 20 completes the word, and so does Deno's node:readline with a callback,
# which cli/shell.ts therefore uses.
#
# Seen: node: "my key"   deno: TypeError: this._refreshLine is not a function
set -euo pipefail
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
npm install --silent --prefix . deno@2.9.3

cat >main.mjs <<'JS'
import process from "node:process";
import { createInterface } from "node:readline/promises";
import { PassThrough } from "node:stream";
const [input, output] = [new PassThrough(), new PassThrough()];
const completer = (word) => [['"my key"'], word];
const lines = createInterface({ input, output, terminal: true, completer });
let failure;
process.on("unhandledRejection", (error) => failure = String(error));
process.on("exit", () => console.log(failure ?? lines.line));
lines.write("my");
lines.write("\t", { name: "tab" });
JS
seen="node: $(node main.mjs)   deno: $(node_modules/.bin/deno run --allow-env main.mjs)"
echo "$seen"
[[ $seen == 'node: "my key"   deno: TypeError: this._refreshLine is not a function' ]]
