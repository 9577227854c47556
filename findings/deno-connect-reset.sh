#!/bin/sh
# Deno 2.9.3 on Linux: if a server resets a connection right after the system has established it,
# Deno.connect() can reject with NotConnected, besides ConnectionReset. A server does that to its
# backlog when it closes its listener. So a client that expects refusals and resets must expect this
# third error, too (tests/cluster/descriptors_e2e_test.ts). It is a race, so the script repeats.
#
# Output seen:
#   NotConnected: Transport endpoint is not connected (os error 107)
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . deno@2.9.3
cat >client.mjs <<'JS'
const to = { hostname: "127.0.0.1", port: Number(Deno.args[0]) };
const connect = () =>
  Deno.connect(to).then((socket) => socket.close(), ({ name, message }) => {
    if (name !== "NotConnected") return;
    console.log(`${name}: ${message}`);
    Deno.exit();
  });
for (const endMs = Date.now() + 40_000; Date.now() < endMs;) {
  await Promise.all(Array.from({ length: 8 }, connect));
}
JS
cat >server.mjs <<'JS'
import { spawn } from "node:child_process";
import { createServer } from "node:net";
const server = createServer((socket) => socket.on("error", () => {}).resetAndDestroy());
server.listen(0, "127.0.0.1", () => {
  const args = ["run", "--allow-net=127.0.0.1", "client.mjs", server.address().port];
  spawn("node_modules/.bin/deno", args, { stdio: "inherit" }).on("exit", () => server.close());
});
JS
seen=$(node server.mjs)
echo "$seen"
[ "$seen" = "NotConnected: Transport endpoint is not connected (os error 107)" ]
