/**
 * The commands `export` and `import`. In `client/admin/`, `export_format.ts` defines the format,
 * and `exporter.ts` reads the records of an export. The folder `cli/import/` has the import.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { crc32 } from "node:zlib";
import { replaceFile } from "../../base/files/files.ts";
import { closedTenants } from "../../client/admin/closed_tenants.ts";
import { ExportWriter } from "../../client/admin/export_format.ts";
import { Exporter } from "../../client/admin/exporter.ts";
import { shardStates } from "../../client/admin/revisions.ts";
import type { Client } from "../../client/client.ts";
import { toRange } from "../../client/calls/keys.ts";
import { leftOutOfExport } from "../../client/history/left_out.ts";
import { command } from "../command.ts";
import { connect } from "../connection.ts";
import { EXIT } from "../exit.ts";
import { defined, text } from "../flags.ts";
import { IMPORT_FLAGS } from "../import/flags.ts";
import { describeCluster } from "../left_out.ts";
import { KEYS_FLAGS, listedKeys, STATE_FLAGS } from "../selection.ts";
import { note, Output, ProgressBar } from "../terminal.ts";
import { PATIENT, PATIENT_FLAGS, summary } from "../transfer.ts";

type Range = ReturnType<typeof toRange>;

const LEASES_LEFT_OUT =
  "dkv: without a majority, the expiry times of leases are not exported. dkv backup --data keeps them";

const { json: _, ...EXPORT_FLAGS } = PATIENT_FLAGS;

// ------------------------------------------------------------------ export

/**
 * Thrown to discard an export without records. After a misspelled prefix, that export would
 * otherwise replace a good file.
 */
class EmptyExportError extends Error {}

export const exporting = command({
  usage: ["[PREFIX]", "--from KEY --to KEY"],
  about: "write keys and values as JSON lines",
  details: [
    "All keys are read at the same revision. Binary keys and values are base64 in keyBase64 and valueBase64. Keys with a TTL or a lease get expiresAt, and each erased tenant gets a line closedTenant. Indexes, queues with their messages, leases, locks, elections, users, roles and other databases are not exported. The command prints how many it leaves out; dkv backup saves them. The first line is the revision of the cluster, and the last line is a checksum. With --file, the file appears only when the export is complete, and an export without records replaces no file.",
  ],
  permissions: ["write"],
  examples: [
    "dkv export > all.jsonl",
    "dkv export gre --partial --file greetings.jsonl",
  ],
  synonyms: ["dump"],
  flags: {
    file: text("FILE", "file to write; - is standard output"),
    ...KEYS_FLAGS,
    revision: STATE_FLAGS.revision,
    "allow-stale": STATE_FLAGS["allow-stale"],
    ...EXPORT_FLAGS,
  },
  async run(cli) {
    const { out, flags: { file: path, revision, "allow-stale": allowStale } } =
      cli;
    const keys = listedKeys(cli);
    const range = toRange(keys);
    await using client = await connect(cli, PATIENT);
    const stores = await shardStates(client, { allowStale });
    const current = Math.max(...stores.map(({ revision }) => revision));
    const count = stores.reduce((sum, { keys }) => sum + keys, 0);
    const total = isEverything(range) ? count : null;
    const isHidden = path === undefined && out.isTerminal;
    const progress = new ProgressBar("exporting", { isHidden });
    const onNoMajority = () => note(LEASES_LEFT_OUT);
    const exporter = new Exporter(client, { allowStale, onNoMajority });
    const writer = new ExportWriter(current, crc32);
    const isReplacing = path !== undefined && path !== "-" && existsSync(path);
    await writeTo(path, out, async (target) => {
      const entries = client.list({
        ...keys,
        ...defined({ revision, allowStale }),
      });
      for await (const record of exporter.records(entries)) {
        for (const line of writer.add(record)) await target.line(line);
        const { records } = writer;
        progress.update(records, total === null ? null : records / total);
      }
      if (writer.records === 0 && isReplacing) throw new EmptyExportError();
      // The names come after the keys, so that a tenant who is erased meanwhile is closed.
      const read = { range, ...defined({ revision, allowStale }) };
      for await (const prefix of closedTenants(client, read)) {
        for (const line of writer.addClosedTenant(prefix)) {
          await target.line(line);
        }
      }
      for (const line of writer.end()) await target.line(line);
    }).catch((error) => {
      if (!(error instanceof EmptyExportError)) throw error;
    });
    const { records } = writer;
    note(summary("exported", { records, seconds: progress.end() }));
    if (records === 0 && isReplacing) note(`dkv: ${path} stays as it was`);
    await noteLeftOut(client, { exporter, range });
    return writer.isEmpty ? EXIT.notFound : EXIT.done;
  },
});

function isEverything({ start, end }: Range): boolean {
  return start.length === 0 && end.length === 0;
}

/** Prints what an export of a range of keys doesn't contain, if there is anything. */
async function noteLeftOut(
  client: Client,
  { exporter, range }: { exporter: Exporter; range: Range },
): Promise<void> {
  const described = await Promise.all([
    isEverything(range) ? describeCluster(client) : [],
    leftOutOfExport(client, range),
  ]);
  const parts = [...described.flat(), ...exporter.describeLeftOut()];
  if (parts.length === 0) return;
  const own = (await client.status()).database || "default";
  const omitted = parts.join("; ");
  note(
    `dkv: this export of ${own} leaves out ${omitted}. dkv backup saves everything`,
  );
}

/** Writes to a temporary file and renames it, so that `path` is never a partial export. */
async function writeTo(
  path: string | undefined,
  out: Output,
  write: (target: Output) => Promise<void>,
): Promise<void> {
  if (path === undefined || path === "-") return await write(out);
  await replaceFile(path, async (file) => {
    const target = new Output(file);
    await write(target);
    await target.flush();
  });
}

// ------------------------------------------------------------------ import

export const importing = command({
  usage: [
    "FILE [--old-prefix P --prefix P]",
    "FILE --prefix P [--key FIELD] [--csv] [--number A,B] [--date A,B] …",
  ],
  about: "store an export, JSON records or CSV rows",
  details: [
    "By default, FILE has the lines of dkv export, with key, value and perhaps expiresAt. Other fields are refused. --old-prefix and --prefix move the keys.",
    "With --prefix alone, each JSON line, or each element of a JSON array, is a record. With --csv, each row is one. Its key is P followed by the value of FIELD, or else by its number. Texts stay texts, unless --number, --boolean or --date names their field. JSON keeps its names; a column with a dot in its name becomes a nested field.",
    "Import an export into a new cluster before anything else uses it: a database in which no key was ever written continues after the revisions of the export, so that fencing tokens of locks don't recur. Any other database keeps its revisions and its history.",
    "The whole input is checked first: if a line is invalid or too large, two records have the same key, or an export fails its checksum, nothing is imported. --resume continues an interrupted import; its progress is in FILE.progress. Standard input, -, is first copied to a temporary file.",
    "Indexes follow the keys. If a record would be a duplicate in a unique index at the end, the command leaves that record out, names it, and exits with 1.",
    "The command prints the moment before its first write, for dkv revert.",
  ],
  permissions: ["write"],
  examples: [
    "dkv import all.jsonl",
    "dkv export | dkv import -",
    "dkv export gre --partial | dkv import - --old-prefix= --prefix copy/",
    `echo '{"id":7,"name":"Ann"}' | dkv import - --prefix guest/ --key id`,
    "printf 'id,age\\n8,31\\n' | dkv import - --csv --prefix guest/ --key id --number age",
  ],
  flags: IMPORT_FLAGS,
  async run(cli) {
    // Imported dynamically, so that other commands don't load csv-parse and SQLite.
    const { runImport } = await import("../import/importer.ts");
    return await runImport(cli);
  },
});
