#!/bin/sh
# Better Auth 1.7.30: when it deletes many rows, such as all sessions of a user, it runs the hook `delete.after` for
# only 100 of them, with any adapter. It reads the rows for the hooks with `findMany`, whose default limit is 100, and
# then deletes all rows. `advanced.database.defaultFindManyLimit` raises that number.
#
# Output seen: 0 sessions left, 100 hooks
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . --legacy-peer-deps better-auth@1.7.30
cat >hooks.mjs <<'JS'
import { betterAuth } from "better-auth";
import { memoryAdapter } from "better-auth/adapters/memory";
const tables = { user: [], session: [], account: [], verification: [] };
let hooks = 0;
const { internalAdapter } = await betterAuth({
  baseURL: "http://localhost",
  database: memoryAdapter(tables),
  databaseHooks: { session: { delete: { after: () => void hooks++ } } },
}).$context;
const { id } = await internalAdapter.createUser({ name: "Ann", email: "ann@example.com" });
for (let n = 0; n < 200; n++) await internalAdapter.createSession(id);
await internalAdapter.deleteUser(id);
console.log(`${tables.session.length} sessions left, ${hooks} hooks`);
JS
seen=$(node hooks.mjs)
echo "$seen"
[ "$seen" = "0 sessions left, 100 hooks" ]
