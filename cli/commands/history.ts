/**
 * The commands that read, undo and delete the history of keys, and the flag `--at`.
 *
 * @module
 */

import { hasCode } from "../../base/errors.ts";
import { fromLatin1, toLatin1 } from "../../base/latin1.ts";
import { counted, formatTime, printable, shortened } from "../../base/text.ts";
import { Admin } from "../../client/admin.ts";
import type { Client } from "../../client/client.ts";
import { rangeOf, type Target, toRange } from "../../client/keys.ts";
import { LowLevel } from "../../client/low_level.ts";
import { bytesField, Entry } from "../../client/result.ts";
import { deadlineOf, isDeadline } from "../../proto/formats/deadline.ts";
import {
  beginningAt,
  type RevertCalls,
  Reverter,
  type RevertProgress,
} from "../../proto/formats/revert.ts";
import { shardKeyOfRange } from "../../proto/formats/shard_key.ts";
import {
  type Difference,
  type Entry as EntryMessage,
  HISTORY_METHODS,
  type KeyVersion,
  type Range,
  type RevertRequest,
} from "../../proto/generated/kvstore_client.ts";
import { command } from "../command.ts";
import {
  BULK_TIMEOUT_MS,
  connect,
  DATABASE_FLAGS,
  timeoutFlag,
} from "../connection.ts";
import { denoKvText, shownKey } from "../denokv_text.ts";
import { EXIT, notFound, UsageError } from "../exit.ts";
import { defined, moment, number, toggle, unixMsOf } from "../flags.ts";
import type { Invocation } from "../invocation.ts";
import { entryJson } from "../json_lines.ts";
import {
  countMigrations,
  countQueues,
  describeMigrations,
  describeQueues,
  type QueueCounts,
} from "../left_out.ts";
import { noteRefused, refusedJson } from "../refused_keys.ts";
import {
  keyOf,
  KEYS_FLAGS,
  selectedKeys,
  selectsAll,
  STATE_FLAGS,
} from "../selection.ts";
import { mapShards, type ShardVisit } from "../shards.ts";
import { bold, dim, green, note, red, yellow } from "../terminal.ts";

/** How much of a value a line shows. `--json` prints all of it. */
const SHOWN_CHARACTERS = 60;

export const history = command({
  usage: ["KEY"],
  about: "print the earlier values of a key",
  details: [
    "Prints each put and delete with its revision and time, the newest first. By default, the cluster keeps them for an hour.",
  ],
  examples: ["dkv history greeting"],
  flags: {
    limit: number("stop after N results", { min: 1 }),
    ...DATABASE_FLAGS,
  },
  async run(cli) {
    const [word] = cli.expect("KEY");
    const { limit = Infinity } = cli.flags;
    const key = Buffer.from(keyOf(word));
    let count = 0;
    let next = 0;
    await mapShards(cli, async (shard) => {
      for (let more = true; more && count < limit;) {
        const request = { key, revision: next };
        const page = await shard.request(HISTORY_METHODS.Versions, request);
        for (const version of page.versions.slice(0, limit - count)) {
          await printVersion(cli, version);
          count++;
          next = version.revision - 1;
        }
        ({ more } = page);
      }
    }, { key });
    if (count === 0) return notFound(`The history has no key ${word}`);
  },
});

function printVersion(
  cli: Invocation,
  { revision, timeMs, entry }: KeyVersion,
): Promise<void> {
  const time = timeMs === 0 ? undefined : formatTime(timeMs);
  const expiry = entry?.lease ? ` (${expiryText(entry)})` : "";
  const change = entry
    ? `${green("put")}\t${shown(entry)}${expiry}`
    : red("del");
  return cli.print(
    { type: entry ? "put" : "delete", revision, time, ...jsonOf(entry) },
    `${dim(String(revision))}\t${time ?? "time unknown"}\t${change}`,
  );
}

const PERIOD_USAGE = [
  "KEY --at TIME",
  "--prefix P --at TIME [--until TIME]",
  "--prefix P --last",
];

const PERIOD_FLAGS = {
  ...KEYS_FLAGS,
  at: STATE_FLAGS.at,
  revision: number("the past state as a revision, instead of --at", { min: 1 }),
  last: toggle("the moment before the last change of these keys"),
  until: moment("a later moment, like --at; default: now"),
  ...DATABASE_FLAGS,
};

export const diff = command({
  usage: PERIOD_USAGE,
  about: "print what has changed since a moment",
  details: [
    "Prints each key that was created, changed or deleted, with the beginning of its old and new value, and with their expiry if that differs. --json prints the whole values. The exit code is 1 if nothing has changed.",
  ],
  examples: ["dkv diff --prefix gre --revision 1"],
  flags: PERIOD_FLAGS,
  async run(cli) {
    let count = 0;
    await forEachShard(cli, async (shard, { period, progress }) => {
      do {
        const page = await diffPage(shard, period, fromLatin1(progress.start));
        count += page.differences.length;
        for (const difference of page.differences) {
          await printDifference(cli, difference);
        }
        progress.start = toLatin1(page.next);
      } while (progress.start !== "");
    });
    if (count === 0) return notFound("Nothing has changed");
  },
});

function printDifference(
  cli: Invocation,
  { from, to, mayRevert }: Difference,
): Promise<void> {
  const { key } = (from ?? to)!;
  const type = from === null ? "created" : to === null ? "deleted" : "changed";
  const paint = { created: green, deleted: red, changed: yellow }[type];
  const isExpiryChanged = from && to && from.lease !== to.lease;
  const values = [from, to].filter((entry) => entry !== null).map((entry) =>
    isExpiryChanged ? `${shown(entry)} (${expiryText(entry)})` : shown(entry)
  );
  return cli.print({
    type,
    ...bytesField("key", key),
    from: jsonOf(from),
    to: jsonOf(to),
    mayRevert,
  }, `${paint(type)}\t${bold(shownKey(key))}\t${values.join(" -> ")}`);
}

export const revert = command({
  usage: PERIOD_USAGE,
  about: "undo the changes since a moment",
  details: [
    "Undoes what dkv diff prints for the same arguments, with new writes, so a revert can be reverted. Keys get their old values and expiry times back. Up to 100 keys change in one transaction. If the command is interrupted, repeat it with the same time or revision, and with the time of its start as --until.",
    "It leaves keys alone that have changed after --until, or while it runs; the exit code is then 1. It also leaves alone keys with a lease, and old values whose TTL has ended. It never changes queues, locks or users.",
    "Indexes follow the keys. If an old value would be a duplicate in a unique index at the end, the command leaves that key alone, names it, and exits with 1. --dry-run doesn't find such keys.",
  ],
  examples: ["dkv put draft oops", "dkv revert draft --last"],
  flags: { ...PERIOD_FLAGS, "dry-run": toggle("only print what would happen") },
  async run(cli) {
    const { "dry-run": dryRun = false } = cli.flags;
    const reverter = new Reverter();
    const queues: (QueueCounts | null)[] = [];
    const migrations: (number | null)[] = [];
    await forEachShard(cli, async (shard, { period, progress, owns }) => {
      const calls = revertCalls(shard, { period, dryRun, owns });
      await reverter.revertShard(progress, calls);
      const [ofQueues, ofMigrations] = await Promise.all([
        countQueues(shard, period.range),
        countMigrations(shard, period.range),
      ]);
      queues.push(ofQueues);
      migrations.push(ofMigrations);
    });
    const { reverted, conflicts, skipped } = reverter;
    const refused = Array.from(
      reverter.refused,
      ([key, error]) => ({ key: fromLatin1(key), error }),
    );
    const parts = [
      `${counted(reverted, "key")} ${dryRun ? "would be " : ""}reverted`,
      conflicts > 0 && `${conflicts} left alone because of later changes`,
      skipped > 0 &&
      `${skipped} left alone because of a lease, a TTL or their size`,
      refused.length > 0 && `${refused.length} left alone because of an index`,
    ];
    await cli.print(
      { reverted, conflicts, skipped, ...refusedJson(refused) },
      parts.filter(Boolean).join("; "),
    );
    noteRefused(refused);
    const untouched = [describeQueues(queues), describeMigrations(migrations)]
      .filter(Boolean).join("; ");
    if (untouched !== "") note(`dkv: a revert leaves out ${untouched}`);
    return conflicts + refused.length > 0 ? EXIT.notFound : EXIT.done;
  },
});

function revertCalls(
  shard: Client,
  { period, dryRun, owns }: Pick<Visit, "period" | "owns"> & {
    dryRun: boolean;
  },
): RevertCalls {
  const revert = (fields: Pick<RevertRequest, "range" | "keys">) =>
    shard.request(HISTORY_METHODS.Revert, { ...period, ...fields, dryRun }, {
      write: !dryRun,
    });
  return {
    owns: (key) => owns(fromLatin1(key)),
    async revertPage(start) {
      const range = { ...period.range, start: fromLatin1(start) };
      const page = await revert({ range, keys: [] });
      return { ...page, next: toLatin1(page.next) };
    },
    revertKeys: (keys) =>
      revert({ range: period.range, keys: keys.map(fromLatin1) }),
    async diffPage(start) {
      const page = await diffPage(shard, period, fromLatin1(start));
      const keys = page.differences
        .map(({ from, to }) => toLatin1((from ?? to)!.key));
      return { keys, next: toLatin1(page.next) };
    },
  };
}

/** The page of the differences that begins at the key `start`. */
function diffPage(shard: Client, period: Period, start: Uint8Array) {
  const range = { ...period.range, start };
  const request = { ...period, range, countOnly: false };
  return shard.request(HISTORY_METHODS.Diff, request);
}

/** The keys that `diff` compares, and `revert` changes. */
function targetOf(cli: Invocation<typeof PERIOD_FLAGS>): Target {
  // Unlike for `del`, an empty prefix is allowed, because a revert can be reverted.
  const isAll = cli.flags.prefix === "" && selectsAll(cli);
  return isAll ? { prefix: "" } : selectedKeys(cli);
}

/** The keys that the flags select, and the revisions of both moments in one shard. */
interface Period {
  readonly range: Range;
  readonly fromRevision: number;
  readonly toRevision: number;
}

/** The work of `diff` or `revert` in one shard. */
interface Visit extends ShardVisit<RevertProgress> {
  readonly period: Period;
}

/**
 * Calls `take` for each shard that may have some of the keys, one shard after the other.
 *
 * The periods of all shards are fixed first, and the successors of a shard that splits inherit its
 * period. A period that ended only when its shard's turn came would include the writes that
 * programs have made meanwhile, and a revert would undo them. Also, if the history of any shard
 * lacks a moment, the command fails before it has changed anything.
 */
async function forEachShard(
  cli: Invocation<typeof PERIOD_FLAGS>,
  take: (shard: Client, visit: Visit) => Promise<void>,
): Promise<void> {
  const { at: atMs, revision, last: isLast } = cli.flags;
  const target = targetOf(cli);
  if ([atMs, revision, isLast].filter(Boolean).length !== 1) {
    throw new UsageError(`${cli.name} takes --at TIME, --revision N or --last`);
  }
  const { start, end } = boundsOf(target);
  await using client = await connect(cli);
  const isWide = atMs !== undefined && shardKeyOfRange(start, end) === null;
  const key = isWide ? undefined : await keyInOneShard(client, target);
  // The cluster's time is read only once, so that an age such as `10m` means the same moment in all
  // shards.
  const { timeMs: nowMs, shards } = await client.status();
  // Reaching all shards can take seconds, so their newest revisions may be later than the start of
  // the command. A single group needs no clock: the time 0 means its newest revision.
  const { until: untilMs = isWide && shards > 0 ? nowMs : 0 } = cli.flags;
  const selection = { cli, range: { start, end }, nowMs, untilMs };
  const planned = await mapShards(cli, async (shard, visit) => {
    const period = await periodIn(shard, selection);
    if (period === null) return [];
    return [{
      ...visit,
      progress: { ...beginningAt(toLatin1(start)), period },
    }];
  }, { client, key });
  await mapShards(
    cli,
    (shard, visit) => take(shard, { ...visit, period: visit.progress.period }),
    { client, key, resumed: planned.flat() },
  );
}

/** The period that the flags select in one shard; null if `--last` finds no change. */
async function periodIn(
  shard: Client,
  { cli, range, nowMs, untilMs }: {
    cli: Invocation<typeof PERIOD_FLAGS>;
    range: Range;
    nowMs: number;
    untilMs: number;
  },
): Promise<Period | null> {
  const { at: atMs, revision } = cli.flags;
  const fromRevision = atMs === undefined
    ? revision
    : await locate(shard, unixMsOf(atMs, nowMs));
  const toRevision = await locate(shard, unixMsOf(untilMs, nowMs));
  if (fromRevision !== undefined) return { range, fromRevision, toRevision };
  const request = { range, revision: toRevision };
  const last = await shard.request(HISTORY_METHODS.LastChange, request);
  if (last.revision === 0) return null;
  // Tell the user the revision. Repeating an interrupted revert with `--last` would undo the
  // revert itself, which is the last change by then.
  note(`The moment before the last change is --revision ${last.revision - 1}`);
  return { range, fromRevision: last.revision - 1, toRevision };
}

export const compact = command({
  about: "delete old versions of keys",
  details: [
    "The cluster does this itself after an hour. When a disk is full, delete keys first, and then their old versions, which frees the space. Watches and reads of earlier revisions fail afterwards.",
  ],
  examples: ["dkv compact"],
  flags: { ...DATABASE_FLAGS, timeout: timeoutFlag(BULK_TIMEOUT_MS) },
  async run(cli) {
    const revisions = await mapShards(cli, compactAll, {
      timeoutMs: BULK_TIMEOUT_MS,
    });
    const [revision] = revisions;
    if (revisions.length === 1) {
      const text = `old versions before revision ${revision} deleted`;
      return await cli.print({ revision }, text);
    }
    const text = `old versions deleted in ${revisions.length} shards`;
    await cli.print({ revisions }, text);
  },
});

/**
 * Deletes all old versions in a database or shard. Returns the revision up to which it has
 * compacted.
 */
async function compactAll(client: Client): Promise<number> {
  // Get the current revision from a transaction. The status of a node could be behind.
  const { revision } = await new LowLevel(client).transact({});
  await new Admin(client).compact(revision).catch((error) => {
    // REVISION_COMPACTED isn't an error here. It means that nothing has changed since the last
    // compaction.
    if (!hasCode(error, "REVISION_COMPACTED")) throw error;
  });
  return revision;
}

/**
 * A key by which to find the shard that has all keys of the target.
 *
 * @throws {UsageError} if the keys can be in several shards
 */
async function keyInOneShard(
  client: Client,
  target: Target,
): Promise<Uint8Array> {
  const { start, end } = boundsOf(target);
  if (shardKeyOfRange(start, end) !== null) return start;
  if ((await client.status()).shards === 0) return start;
  throw new UsageError(
    "Each shard has its own revisions, so this needs a prefix in one shard, such as ann/",
  );
}

/**
 * Converts `--at`, `--revision` and `--allow-stale` to the options of a read of `target`. With
 * `--at`, it asks the shard that has the keys, because a time corresponds to a different revision
 * in each shard.
 */
export async function stateOf(
  cli: Invocation<typeof STATE_FLAGS>,
  { client, target }: { client: Client; target: Target },
) {
  const { at, revision, "allow-stale": allowStale } = cli.flags;
  if (at === undefined) return defined({ revision, allowStale });
  if (revision !== undefined) {
    throw new UsageError("--at and --revision exclude each other");
  }
  const atMs = unixMsOf(at, (await client.status()).timeMs);
  const key = await keyInOneShard(client, target);
  const [located] = await mapShards(cli, (shard) => locate(shard, atMs), {
    client,
    key,
  });
  return defined({ revision: located, allowStale });
}

async function locate(client: Client, timeMs: number): Promise<number> {
  return (await client.request(HISTORY_METHODS.Locate, { timeMs })).revision;
}

function boundsOf(target: Target): Range {
  return "key" in target ? rangeOf(target.key) : toRange(target);
}

function shown({ key, value }: EntryMessage): string {
  const text = denoKvText(key, value)?.value ?? printable(value);
  return shortened(text, SHOWN_CHARACTERS);
}

function expiryText({ lease }: EntryMessage): string {
  if (isDeadline(lease)) return `expires ${formatTime(deadlineOf(lease))}`;
  return lease === 0n ? "does not expire" : `lease ${lease}`;
}

function jsonOf(entry: EntryMessage | null): object | null {
  return entry && entryJson(new Entry({ ...entry, keyBytes: entry.key }));
}
