#!/bin/sh
# keyv 5.6.0 with @keyv/redis 5.1.6: `setMany` stores the entries, but resolves with undefined. Its type is
# Promise<boolean[]>, and that is what it gives for a store without a `setMany` of its own, such as the default
# one. So a program sees another result when it changes the store. client/adapters/keyv.ts has no `setMany`.
#
# Output seen: [ true ] undefined 1
set -eu
dir=$(mktemp -d)
trap 'kill "${server:-}" 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -q -y -p "$dir/valkey" -c conda-forge valkey-server=9.1.0 >/dev/null
npm install --silent --prefix . keyv@5.6.0 @keyv/redis@5.1.6
valkey/bin/valkey-server --port 0 --unixsocket "$dir/socket" --save "" >/dev/null &
server=$!
until [ -S socket ]; do kill -0 "$server" && sleep 0.1; done
cat >set.mjs <<'JS'
import KeyvRedis from "@keyv/redis";
import Keyv from "keyv";
const entries = [{ key: "a", value: 1 }];
const redis = new Keyv({ store: new KeyvRedis({ socket: { path: "socket" } }) });
console.log(await new Keyv().setMany(entries), await redis.setMany(entries), await redis.get("a"));
await redis.disconnect();
JS
seen=$(node set.mjs)
echo "$seen"
[ "$seen" = "[ true ] undefined 1" ]
