/**
 * Describes the databases and users that `dkv export` leaves out. The command prints these phrases,
 * so that nobody takes an export for a backup. `client/history/left_out.ts` describes what an
 * export leaves out of the exported database itself.
 *
 * @see docs/reference/state.md
 * @module
 */

import { counted } from "../base/encoding/text.ts";
import type { Client } from "../client/client.ts";
import { BRIEFLY } from "../client/history/left_out.ts";
import { Users } from "../client/users.ts";

/**
 * Describes the other databases, the settings of the client's database, and the users. If a list
 * can't be read, a vaguer phrase takes its place, because the export has succeeded.
 */
export async function describeCluster(client: Client): Promise<string[]> {
  const phrases = await Promise.all([
    describeDatabases(client).catch(() => ["any other databases"]),
    describeUsers(client).catch(() => ["any users and roles"]),
  ]);
  return phrases.flat();
}

async function describeDatabases(client: Client): Promise<string[]> {
  const own = (await client.status()).database || "default";
  const { databases } = await client.databases.list(BRIEFLY);
  const others = databases.map(({ name }) => name)
    .filter((name) => name !== own);
  const { shards = [], quota = {} } =
    databases.find(({ name }) => name === own) ?? {};
  const noun = others.length === 1 ? "database" : "databases";
  const phrases = others.length > 0 ? [`the ${noun} ${others.join(", ")}`] : [];
  if (shards.length > 1) {
    phrases.push(`its division into ${shards.length} shards`);
  }
  if (Object.values(quota).some(Boolean)) phrases.push("its quota");
  return phrases;
}

async function describeUsers(client: Client): Promise<string[]> {
  const { users, roles } = await new Users(client, BRIEFLY).list();
  if (users.length + roles.length === 0) return [];
  return [
    `${counted(users.length, "user")} and ${counted(roles.length, "role")}`,
  ];
}
