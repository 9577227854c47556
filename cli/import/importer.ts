/**
 * Runs `dkv import`. It reads its input twice: once to check all records, and once to write them.
 *
 * ```text
 *   source.ts ─▶ text ─▶ export_lines.ts ┐               ┌▶ 1. first_pass.ts
 *                        json_records.ts ├─▶ records ────┤
 *                        csv_records.ts  ┘               └▶ 2. record_writer.ts
 * ```
 *
 * @module
 */

import { errorOfStep, hasCode } from "../../base/errors.ts";
import { BUILT_IN_ZONES } from "../../base/time/built_in_zones.ts";
import type { TimeZone } from "../../base/time/time_zone.ts";
import {
  raiseUnusedShards,
  shardStates,
} from "../../client/admin/revisions.ts";
import type { Client } from "../../client/client.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { connect } from "../connection.ts";
import { CommandError, EXIT, exitCodeOf, UsageError } from "../exit.ts";
import { quoteForShell } from "../launch/exec.ts";
import { noteRefused, refusedJson } from "../refused_keys.ts";
import { checkPrefix } from "../selection.ts";
import { note, ProgressBar, StopSignals } from "../terminal.ts";
import { PATIENT, summary } from "../transfer.ts";
import { noteMomentBefore } from "../way_back.ts";
import { lacksSeparator } from "../../client/calls/separator.ts";
import { checkClosedNames, closeNames } from "./closed_names.ts";
import { csvRecords } from "./csv_records.ts";
import { exportLines } from "./export_lines.ts";
import { checkRecords } from "./first_pass.ts";
import { type ImportInvocation, READING_FLAGS } from "./flags.ts";
import type { Format } from "./format.ts";
import { jsonRecords } from "./json_records.ts";
import { totalQuotaOf } from "./quota.ts";
import { RecordWriter } from "./record_writer.ts";
import { ImportSource } from "./source.ts";
import { FIELD_TYPES } from "./typed_values.ts";

/**
 * An import continues this many revisions after the export's revision, because the exported cluster
 * may have kept running after the export.
 */
const LATER_REVISIONS = 1_000_000_000;
/** The revision of a database or shard in which no key was ever written. */
const UNUSED_REVISION = 1;
const OF_DATES = ["zone", "date-order", "first-year"] as const;

/** Resolves with the exit code. */
export async function runImport(cli: ImportInvocation): Promise<number> {
  const [path] = cli.expect("FILE");
  const { resume: isResumed, "skip-lines": skipped, encoding } = cli.flags;
  const format = formatOf(cli);
  const source = new ImportSource(path, {
    isResumed,
    skipped,
    format,
    encoding,
  });
  using stop = new StopSignals();
  let signals = 0;
  stop.onSignal((signal) => {
    // After the first signal, wait for the transactions in flight. Exit immediately on the second
    // signal, unless that would also end dkv's interactive shell.
    if (++signals > 1 && !cli.shell) Deno.exit(exitCodeOf(signal));
  });
  // True until the first record is about to be written. An error before that needs no hint on how
  // to resume.
  let isFirst = true;
  try {
    await using client = await connect(cli, { ...PATIENT, stop });
    const status = await client.status();
    const quota = await totalQuotaOf(client, status);
    source.setTarget(targetOf(cli, status));
    await using writer = new RecordWriter(client, { source, status, quota });
    await checkRecords(source, {
      client,
      quota,
      nowMs: status.timeMs,
      signal: stop.abortSignal,
      needsDistinctKeys: cli.flags.key !== undefined,
    });
    await checkNumbering(cli, client);
    await checkClosedNames(source, { client, status });
    const progress = new ProgressBar("importing");
    await source.each(stop.abortSignal, async (record) => {
      if (isFirst) {
        await continueAfter(source.revision, client);
        await noteMomentBefore(cli, client);
      }
      isFirst = false;
      await writer.add(record);
      progress.update(writer.records, source.fraction);
    });
    await writer.finish();
    // The records that an index has refused get another try, because later lines may have freed
    // their unique values.
    const refused = stop.received ? [] : await writer.writePostponed();
    const seconds = progress.end();
    if (stop.received !== null) {
      note(`dkv: interrupted; ${source.hint()}`);
      return exitCodeOf(stop.received);
    }
    await closeNames(source, client);
    await source.removeProgress();
    const { records } = writer;
    const text = summary("imported", { records, seconds });
    await cli.print({ records, seconds, ...refusedJson(refused) }, text);
    for (const warning of writer.warnings()) note(`dkv: ${warning}`);
    noteRefused(refused);
    // `notFound` is also the exit code for a condition that didn't hold.
    return refused.length > 0 ? EXIT.notFound : EXIT.done;
  } catch (error) {
    if (isFirst) throw error;
    note(`dkv: ${source.hint()}`);
    throw errorOfStep(error);
  }
}

/** @throws {UsageError} if the flags don't fit together. */
function formatOf(cli: ImportInvocation): Format {
  const { prefix, csv, "old-prefix": from, unverified: isUnverified } =
    cli.flags;
  const ofRecords = [
    "key",
    "csv",
    "array",
    ...FIELD_TYPES,
    "decimal",
    "unit",
    "null",
    ...OF_DATES,
  ] as const;
  const ofCsv = [
    "delimiter",
    "header-line",
    "last-line",
    "optional",
    "unquoted",
    "relax-quotes",
  ] as const;
  if (csv) cli.refuse(["array"], "can't be combined with --csv");
  else cli.refuse(ofCsv, "requires --csv");
  if (prefix === undefined) {
    cli.refuse([...ofRecords, "old-prefix"], "requires --prefix P");
    return exportLines({ isUnverified });
  }
  // Otherwise, `--prefix user` would make the key `user7`, which no collection has.
  if (lacksSeparator(prefix)) {
    throw new UsageError(
      `--prefix must end in / or :, as in --prefix ${
        quoteForShell(`${prefix}/`)
      }`,
    );
  }
  if (from !== undefined) {
    checkPrefix(from, cli.flags);
    cli.refuse(ofRecords, "can't be combined with --old-prefix");
    return exportLines({ isUnverified, move: { from, to: prefix } });
  }
  cli.refuse(["unverified"], "with --prefix requires --old-prefix P");
  if (cli.flags.date.length === 0) cli.refuse(OF_DATES, "requires --date");
  const options = { ...cli.flags, prefix, zone: zoneOf(cli.flags.zone) };
  return csv ? csvRecords(options) : jsonRecords(options);
}

function zoneOf(name: string | undefined): TimeZone | undefined {
  const zone = name === undefined ? undefined : BUILT_IN_ZONES.find(name);
  if (zone !== null) return zone;
  throw new UsageError(
    `--zone must be a zone such as UTC or Europe/Berlin, not ${
      JSON.stringify(name)
    }`,
  );
}

/**
 * Refuses to number records under a prefix that has keys. They would replace unrelated records,
 * such as the records of an earlier file.
 */
async function checkNumbering(
  { flags }: ImportInvocation,
  client: Client,
): Promise<void> {
  const { prefix, key, "old-prefix": from, resume, "skip-lines": skipped } =
    flags;
  const isNumbered = key === undefined && from === undefined;
  if (prefix === undefined || !isNumbered || resume || skipped !== undefined) {
    return;
  }
  for await (const _ of client.list({ prefix, limit: 1 })) {
    throw new CommandError(
      `The prefix ${
        JSON.stringify(prefix)
      } has keys, which numbered records could replace. Pass another --prefix, or --key FIELD`,
    );
  }
}

/** Where the records go, and how they are read. A resumed import must have the same. */
function targetOf(
  { given }: ImportInvocation,
  { database, cluster }: NodeStatus,
): string {
  const words = Object.keys(READING_FLAGS).flatMap((name) =>
    given.get(name)?.map((text) => `--${name}=${text}`) ?? []
  );
  const options = words.length > 0 ? ` with ${words.join(" ")}` : "";
  return `database ${database || "default"} of cluster ${cluster}${options}`;
}

/**
 * Makes an unused database continue after the revisions of the exported cluster. The fencing token
 * of a lock, by which other systems tell its holder from former holders, is a revision. If
 * revisions started again from 1, tokens would recur, and writes of a former holder could be
 * accepted.
 *
 * Raising a revision discards the history before it. So if any shard was ever written, all shards
 * stay as they are: a revert or a watch needs the history of the empty shards, too.
 */
async function continueAfter(
  exported: number,
  client: Client,
): Promise<void> {
  if (exported === 0) return;
  const raised = exported + LATER_REVISIONS;
  const revisions = (await shardStates(client)).map(({ revision }) => revision);
  // An interrupted attempt of this import may have raised some of the shards.
  const isUnused = revisions.every((revision) =>
    revision === UNUSED_REVISION || revision === raised
  );
  let obstacle = "the database has been used before";
  try {
    if (isUnused) return await raiseUnusedShards(client, raised);
  } catch (error) {
    // REVISION_FUTURE means that a program has just written a key, so the database is used now.
    if (hasCode(error, "PERMISSION_DENIED")) {
      obstacle = "this user doesn't administer the cluster";
    } else if (!hasCode(error, "REVISION_FUTURE")) throw error;
  }
  if (Math.min(...revisions) >= exported) return;
  note(
    `dkv: ${obstacle}, so its revisions don't continue after the export's revisions: tokens of locks can recur`,
  );
}
