#!/bin/sh
# Deno 2.9.3: a server of node:net that listens on an address of another machine fails with EINVAL.
# Deno.listen, like bind(2) and Node 20, reports that the address is not available. So a server that waits
# for its DNS name or floating IP address must retry after both codes (service/server/listener.ts).
#
# Output seen: AddrNotAvailable EINVAL
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . deno@2.9.3
cat >listen.mjs <<'JS'
import { createServer } from "node:net";
const hostname = "192.0.2.1"; // Reserved for documentation (RFC 5737).
try {
  Deno.listen({ hostname, port: 0 }).close();
} catch ({ name }) {
  createServer().on("error", ({ code }) => console.log(name, code)).listen(0, hostname);
}
JS
seen=$(node_modules/.bin/deno run --allow-net listen.mjs)
echo "$seen"
[ "$seen" = "AddrNotAvailable EINVAL" ]
