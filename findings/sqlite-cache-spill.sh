#!/bin/sh
# SQLite 3.53.2, in Deno 2.9.3: `PRAGMA cache_spill` has two surprises. The documentation says that a number
# sets the threshold in pages (https://sqlite.org/pragma.html#pragma_cache_spill), but a multiple of 256 turns
# spilling off. And within a transaction, ON and OFF change what the pragma reports, but not what SQLite does.
# So dkv turns spilling off once, before its first transaction (cluster/disk/schema.ts).
#
# Output seen, with the reported threshold and whether 8 MB of rows reach the disk before the commit:
# 255: 255 true; 256: 0 false; OFF then ON: 10 false; ON then OFF: 0 true
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . deno@2.9.3
cat >spill.mjs <<'JS'
import { DatabaseSync } from "node:sqlite";
function spills(...values) {
  const name = values.join(" then ");
  const [before, within] = values;
  const db = new DatabaseSync(name);
  db.exec("PRAGMA journal_mode=WAL; CREATE TABLE t(v); PRAGMA wal_checkpoint(TRUNCATE)");
  db.exec(`PRAGMA cache_size=10; PRAGMA cache_spill=${before}; BEGIN`);
  if (within) db.exec(`PRAGMA cache_spill=${within}`);
  for (let row = 0; row < 2000; row++) db.exec("INSERT INTO t VALUES (zeroblob(4000))");
  const reported = db.prepare("PRAGMA cache_spill").get().cache_spill;
  return `${name}: ${reported} ${Deno.statSync(`${name}-wal`).size > 0}`;
}
console.log([spills(255), spills(256), spills("OFF", "ON"), spills("ON", "OFF")].join("; "));
JS
seen=$(node_modules/.bin/deno run --allow-read --allow-write spill.mjs)
echo "$seen"
[ "$seen" = "255: 255 true; 256: 0 false; OFF then ON: 10 false; ON then OFF: 0 true" ]
