/**
 * The commands `export` and `import`. `json_lines.ts` defines the format, and `importer.ts` reads
 * and writes the records of an import.
 *
 * @module
 */

import { errorOfStep, hasCode } from "../../base/errors.ts";
import { replaceFile } from "../../base/files.ts";
import { counted, formatCount } from "../../base/text.ts";
import type { Client, Entry, ListOptions } from "../../client/client.ts";
import { command } from "../command.ts";
import {
  connect,
  DATABASE_FLAGS,
  mapShards,
  timeoutFlag,
} from "../connection.ts";
import { EXIT, exitCodeOf } from "../exit.ts";
import { defined, number, text, toggle } from "../flags.ts";
import { BatchWriter, Source } from "../importer.ts";
import type { Invocation } from "../invocation.ts";
import {
  ExportChecksum,
  formatRecord,
  type KeyValueRecord,
} from "../json_lines.ts";
import { KEYS_FLAGS, listedKeys, STATE_FLAGS } from "../selection.ts";
import { note, Output, ProgressBar, StopSignals } from "../terminal.ts";

/** Long enough to outlast an election. */
const TIMEOUT_MS = 30_000;
const PATIENT = { timeoutMs: TIMEOUT_MS };
/** A short timeout, for calls that an export can do without if they fail. */
const BRIEFLY = { timeoutMs: 3000 };
/**
 * An import continues this many revisions after the export's revision, because the exported cluster
 * may have kept running after the export.
 */
const LATER_REVISIONS = 1_000_000_000;
/** How many expiry times an export asks for at once. */
const TTL_CALLS_MAX = 32;

const LEASES_LEFT_OUT =
  "dkv: without a majority, the expiry times of leases are not exported. dkv backup --data keeps them";

const PATIENT_FLAGS = { ...DATABASE_FLAGS, timeout: timeoutFlag(TIMEOUT_MS) };
const { json: _, ...EXPORT_FLAGS } = PATIENT_FLAGS;

// ------------------------------------------------------------------ export

export const exporting = command({
  usage: ["[PREFIX]", "--from KEY --to KEY"],
  about: "write keys and values as JSON lines",
  details: [
    "All keys are read at the same revision. Binary keys and values are base64 in keyBase64 and valueBase64. Keys with a TTL or a lease get expiresAt. Other databases, locks, elections, users and roles are not exported: see dkv backup. The first line is the revision of the cluster, and the last line is a checksum. With --file, the file appears only when the export is complete.",
  ],
  permissions: ["write"],
  examples: ["dkv export > all.jsonl", "dkv export gre --file greetings.jsonl"],
  synonyms: ["dump"],
  flags: {
    file: text("FILE", "file to write; - is standard output"),
    ...KEYS_FLAGS,
    revision: STATE_FLAGS.revision,
    serializable: STATE_FLAGS.serializable,
    ...EXPORT_FLAGS,
  },
  async run(cli) {
    const { out, flags: { file: path, revision, serializable } } = cli;
    const keys = listedKeys(cli);
    const isAll = "prefix" in keys && keys.prefix === "";
    await using client = await connect(cli, PATIENT);
    const stores = await mapShards(cli, async (shard) => {
      const status = await shard.status();
      if (serializable) return status;
      // Take the revision from an empty transaction. The node that has sent the status may be
      // behind, or have no replica.
      return { ...status, revision: (await shard.transact({})).revision };
    }, { client, ...PATIENT });
    const current = Math.max(...stores.map(({ revision }) => revision));
    const count = stores.reduce((sum, { keys }) => sum + keys, 0);
    const total = isAll ? count : null;
    const isHidden = path === undefined && out.isTerminal;
    const progress = new ProgressBar("exporting", { isHidden });
    let records = 0;
    await writeTo(path, out, async (target) => {
      const listed = { ...keys, ...defined({ revision, serializable }) };
      const checksum = new ExportChecksum();
      const write = (line: string) => {
        checksum.add(line);
        return target.line(line);
      };
      for await (const record of recordsOf(client, listed)) {
        if (records === 0) await write(ExportChecksum.head(current));
        await write(formatRecord(record));
        records++;
        progress.update(records, total === null ? null : records / total);
      }
      if (records > 0) await write(checksum.tail(current));
    });
    note(summary("exported", { records, seconds: progress.end() }));
    if (isAll) await noteOtherDatabases(client);
    return records > 0 ? EXIT.done : EXIT.notFound;
  },
});

/** Lists keys with their expiry times. Only a majority can tell when a lease expires. */
async function* recordsOf(
  client: Client,
  options: ListOptions,
): AsyncGenerator<KeyValueRecord> {
  // The cluster's Unix time minus this process's monotonic time. Expiry times are computed from it,
  // because the clock of this machine may be wrong.
  const originMs = (await client.status()).timeMs - performance.now();
  let hasMajority = true;
  const expiryOf = async ({ keyBytes, lease, expiresAtMs }: Entry) => {
    if (expiresAtMs !== null) return expiresAtMs;
    if (lease === 0n || !hasMajority) return undefined;
    try {
      const patience = options.serializable ? BRIEFLY : {};
      const leftMs = await client.ttl(keyBytes, patience) ?? 0;
      if (leftMs === Infinity) return undefined;
      return Math.round(originMs + performance.now() + leftMs);
    } catch (error) {
      if (!options.serializable) throw error;
      if (hasMajority) note(LEASES_LEFT_OUT);
      hasMajority = false;
    }
  };
  const recordOf = async (entry: Entry) => {
    const expiresAtMs = await expiryOf(entry);
    return { key: entry.keyBytes, value: entry.value, expiresAtMs };
  };
  const entries: Entry[] = [];
  const take = () => Promise.all(entries.splice(0).map(recordOf));
  for await (const entry of client.list(options)) {
    if (!isCandidate(entry) && entries.push(entry) === TTL_CALLS_MAX) {
      yield* await take();
    }
  }
  yield* await take();
}

async function noteOtherDatabases(client: Client): Promise<void> {
  const own = (await client.status()).database || "default";
  // Listing the databases needs a majority and the role root. If it fails, the note is less
  // specific.
  const list = await client.databases.list(BRIEFLY).catch(() => null);
  const names = list?.databases.map(({ name }) => name);
  const others = names?.filter((name) => name !== own).join(", ");
  if (others === "") return;
  const omitted = others ?? "any other databases";
  note(
    `dkv: this export of ${own} leaves out ${omitted}. dkv backup saves everything`,
  );
}

/**
 * True for the key of a program that holds a lock, leads an election, or waits for either. Such a
 * key ends in the id of its own lease. An export leaves it out: after an import, nobody would
 * delete the key, and `etcdctl lock` would wait for that.
 */
function isCandidate({ key, lease }: Entry): boolean {
  if (lease === 0n) return false;
  const id = lease.toString(16);
  return key.endsWith(`/${id}`) || key.endsWith(`/${id.padStart(16, "0")}`);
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

function summary(
  verb: string,
  { records, seconds }: { records: number; seconds: number },
): string {
  const perSecond = formatCount(records / Math.max(seconds, 0.001));
  const count = counted(records, "record");
  return `${count} ${verb} in ${seconds.toFixed(1)} s, ${perSecond}/s`;
}

// ------------------------------------------------------------------ import

export const importing = command({
  usage: ["FILE", "-"],
  about: "store keys and values from JSON lines",
  details: [
    "Import into a new cluster before anything else uses it: an empty cluster continues after the revisions of the exported one, so that fencing tokens of its locks don't recur.",
    "The whole input is checked first: if a line is invalid, or an export fails its checksum, nothing is imported. --resume continues an interrupted import; its progress is in FILE.progress. Standard input, -, is first copied to a temporary file.",
  ],
  permissions: ["write"],
  examples: ["dkv import all.jsonl", "dkv export | dkv import -"],
  flags: {
    resume: toggle("continue an interrupted import"),
    "skip-lines": number("skip the first N lines"),
    unverified: toggle("accept an export that you have edited"),
    ...PATIENT_FLAGS,
  },
  async run(cli) {
    const [path] = cli.expect("FILE");
    const { resume: isResumed, unverified: isUnverified } = cli.flags;
    const skipped = cli.flags["skip-lines"];
    const source = new Source(path, { isResumed, skipped, isUnverified });
    using stop = new StopSignals();
    let signals = 0;
    stop.onSignal((signal) => {
      // After the first signal, wait for the transactions in flight; exit immediately on the
      // second.
      if (++signals > 1 && !cli.shell) Deno.exit(exitCodeOf(signal));
    });
    let isFirst = true;
    try {
      await using client = await connect(cli, { ...PATIENT, stop });
      await source.check(stop.abortSignal);
      const status = await client.status();
      const { database, cluster } = status;
      const name = database || "default";
      source.setTarget(`database ${name} of cluster ${cluster}`);
      await using writer = new BatchWriter(client, { source, status });
      const progress = new ProgressBar("importing");
      await source.each(stop.abortSignal, async (record, line) => {
        if (isFirst) await continueAfter(source.revision, { client, cli });
        isFirst = false;
        await writer.add(record, line);
        progress.update(writer.records, source.fraction);
      });
      await writer.finish();
      const seconds = progress.end();
      if (stop.received !== null) {
        note(`dkv: interrupted; ${source.hint()}`);
        return exitCodeOf(stop.received);
      }
      await source.removeProgress();
      const { records } = writer;
      const text = summary("imported", { records, seconds });
      await cli.print({ records, seconds }, text);
    } catch (error) {
      if (isFirst) throw error;
      note(`dkv: ${source.hint()}`);
      throw errorOfStep(error);
    }
  },
});

/**
 * Makes an empty cluster continue after the revisions of the exported cluster. The fencing tokens
 * of locks are revisions. If revisions started again from 1, tokens would recur, and writes of a
 * former holder could be accepted.
 */
async function continueAfter(
  revision: number,
  { client, cli }: { client: Client; cli: Invocation },
): Promise<void> {
  if (revision === 0) return;
  const raise = (shard: Client) => raiseRevision(shard, revision);
  const obstacles = await mapShards(cli, raise, { client, ...PATIENT });
  const obstacle = obstacles.find((reason) => reason !== null);
  if (obstacle === undefined) return;
  note(
    `dkv: ${obstacle}, so its revisions don't continue after the export's revisions: tokens of locks can recur`,
  );
}

/**
 * Raises the revision of an empty database or shard far above `revision`. Returns null if its
 * revision has reached `revision` afterwards, and otherwise the reason why it hasn't.
 */
async function raiseRevision(
  client: Client,
  revision: number,
): Promise<string | null> {
  let obstacle = "the cluster already has keys";
  try {
    if (await client.count() === 0) {
      await client.compact(revision + LATER_REVISIONS, { raise: true });
      return null;
    }
  } catch (error) {
    // An earlier attempt of this import has raised the revision already.
    if (hasCode(error, "REVISION_COMPACTED")) return null;
    if (!hasCode(error, "PERMISSION_DENIED")) throw error;
    obstacle = "this user doesn't administer the cluster";
  }
  return (await client.transact({})).revision < revision ? obstacle : null;
}
