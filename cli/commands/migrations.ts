/**
 * The command `migrations`, which lists the named migrations of a database.
 *
 * @module
 */

import { fromLatin1, textOfKey } from "../../base/latin1.ts";
import { printable } from "../../base/text.ts";
import {
  listMigrations,
  type MigrationProgress,
} from "../../client/admin/migrations.ts";
import { toBytes } from "../../client/keys.ts";
import { isDeclaration, shownPath } from "../../proto/formats/tenant.ts";
import { command } from "../command.ts";
import { connect, DATABASE_FLAGS } from "../connection.ts";
import { valued } from "../flags.ts";
import { note, table } from "../terminal.ts";

export const migrations = command({
  about: "list the named migrations with their progress",
  details: [
    "A program starts a named migration with migrate(). An unfinished migration is running, or has stopped; the next call continues after LAST KEY. A migration of all tenants has a prefix such as */invoice/, and works in one shard after the other.",
  ],
  examples: ["dkv migrations"],
  synonyms: ["migration", "migrate"],
  flags: {
    prefix: valued("P", "only collections whose prefix starts with P", String),
    ...DATABASE_FLAGS,
  },
  async run(cli) {
    cli.expect();
    await using client = await connect(cli);
    const all = await listMigrations(client, cli.flags.prefix ?? "");
    if (all.length === 0) return note("dkv: There are no named migrations");
    if (cli.isJson) {
      for (const migration of all) await cli.print(jsonOf(migration), "");
      return;
    }
    const headings = ["PREFIX", "NAME", "STATE", "SHARDS ENDED", "LAST KEY"];
    await cli.out.line(table(headings, all.map(rowOf)).join("\n"));
  },
});

function rowOf(migration: MigrationProgress): string[] {
  const { prefix, name, shards, endedShards, lastKeys } = migration;
  const shown = (text: string) => printable(fromLatin1(text));
  return [
    shown(shownPath(prefix)),
    printable(toBytes(name)),
    endedShards === shards ? "ended" : "unfinished",
    `${endedShards} of ${shards}`,
    [...new Set(lastKeys)].map(shown).join(", "),
  ];
}

function jsonOf(migration: MigrationProgress): object {
  const { prefix, name, shards, endedShards, lastKeys } = migration;
  return {
    prefix: textOfKey(shownPath(prefix)),
    allTenants: isDeclaration(prefix),
    name,
    hasEnded: endedShards === shards,
    shards,
    endedShards,
    lastKeys: lastKeys.map((key) => textOfKey(key)),
  };
}
