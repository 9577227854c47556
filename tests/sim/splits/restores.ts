/**
 * Restores the backups of the database that splits into empty stores, as `dkv restore --at` does.
 * Together, the restored shards must have each key and message that the model had at that moment
 * exactly once, and nothing else. Before that, the archive loses its power during an append.
 *
 * @module
 */

import { LIMITS } from "../../../base/limits.ts";
import { Archive } from "../../../cluster/backup/archive.ts";
import type { Backup } from "../../../cluster/backup/backup.ts";
import { backupOf } from "../../../cluster/backup/open.ts";
import {
  restoreBackup,
  revisionAfter,
} from "../../../cluster/backup/restore.ts";
import {
  layoutOf,
  parseShardName,
  rangeOfShard,
} from "../../../proto/formats/shard_layout.ts";
import type { RestoreStep } from "../../../proto/generated/entry.ts";
import { EMPTY_STATE, Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { append, encoded, progressOf } from "../../cluster/backup/replica.ts";
import { tempDir } from "../../harness/needs.ts";
import { FakeRows } from "../../store/fake_rows.ts";
import { messagesIn } from "../../store/queues/queue_model.ts";
import { applyEntry } from "../../store/requests.ts";
import { listAll, textOf } from "../checks/states.ts";
import { tearNextAppend } from "../checks/torn_appends.ts";
import { SPLIT_DATABASE } from "../plan.ts";
import { Random } from "../random.ts";
import { must } from "../violation.ts";
import type { Series } from "./backups.ts";
import type { StampedChange } from "./database_model.ts";
import { DATA, isExpiring, queueOf, SHARD_KEYS } from "./keys.ts";

/** How far the stamp of a log entry may be ahead of the true time if no clock has jumped. */
const SKEW_MS = 100;
const RULE = "a restore is exact on both sides of a split";

/**
 * Restores the end of a series, and each Unix time in `momentsMs` that the series covers.
 * `changes` are all changes of the model. Returns the number of times that it has restored.
 */
export async function checkRestores(
  series: Series,
  { changes, momentsMs }: {
    changes: readonly StampedChange[];
    momentsMs: readonly number[];
  },
): Promise<number> {
  const last = series.findLastIndex((round) => round.changes !== null);
  await using directory = await tempDir();
  for (const [round, { frames, wallTimeMs }] of series.entries()) {
    if (round > last) break;
    const isIncremental = round > 0;
    const bytes = await encoded(frames, { wallTimeMs, isIncremental, round });
    append(directory.path, isIncremental ? "changes" : "base", bytes);
  }
  const random = new Random(series[last]!.wallTimeMs, "torn append");
  const archive = last === 0
    ? await Archive.read(directory.path)
    : await tearNextAppend(directory.path, { round: last + 1, random });
  const saved = changes.slice(0, series[last]!.changes!);
  const covered = momentsMs.filter((atMs) =>
    atMs > series[0]!.wallTimeMs + SKEW_MS && atMs <= series[last]!.wallTimeMs
  );
  for (const atMs of [undefined, ...covered]) {
    const backup = await backupOf(archive, { database: SPLIT_DATABASE, atMs });
    const found = (await restore(backup)).flatMap(contentsOf).sort();
    const expected = contentsAt(saved, atMs ?? Infinity).sort();
    must(
      found.join() === expected.join(),
      RULE,
      () =>
        `at ${
          atMs ?? "the end"
        }, it has ${found.length} items, not ${expected.length}, ` +
        `and differs in [${[
          ...new Set(found).symmetricDifference(new Set(expected)),
        ]}]`,
    );
  }
  return covered.length;
}

/** The shards of the backup's only database, once they have deleted what they don't own. */
async function restore(backup: Backup): Promise<Store[]> {
  const { groups, cuts = [] } = backup.databases[0]!;
  const layout = layoutOf(groups.length, cuts);
  const shardsMin = groups.length;
  const stores = groups.map((_, number) => {
    const initialShard = { range: rangeOfShard(layout, number), shardsMin };
    const options = { state: EMPTY_STATE, limits: LIMITS, initialShard };
    return new Store(new FakeRows(), options);
  });
  const send = (name: string, step: RestoreStep) => {
    const { number } = parseShardName(name);
    // The steps for `default` only create the database in the catalogue.
    const store = number === undefined ? undefined : stores[number]!;
    if (store !== undefined) apply(store, { type: "restore", step });
    return progressOf(store);
  };
  await restoreBackup(backup, {
    connect: (name) =>
      Promise.resolve({
        send: (step) => Promise.try(send, name, step),
        [Symbol.asyncDispose]: () => Promise.resolve(),
      }),
    revision: revisionAfter(backup, 0),
    enablesAuthentication: false,
    onProgress() {},
  });
  for (const store of stores) {
    while (store.ownership.shard!.trimCursor !== null) {
      apply(store, { type: "trimShard", shardsMin });
    }
  }
  return stores;
}

function apply(store: Store, request: Request): void {
  const { result } = applyEntry(store, [request], 0, TRUSTED).results[0]!;
  must(result.type !== "error", RULE, () => JSON.stringify(result));
}

/** The keys that don't expire, and the messages of the clients, as `name=text`. */
function contentsOf(store: Store): string[] {
  const states = ["ready", "delayed", "running", "dead"] as const;
  const messages = SHARD_KEYS.map(queueOf).flatMap((queue) =>
    states.flatMap((state) => messagesIn(store, state, queue))
      .map(({ id }) => `${queue}${id}=`)
  );
  return listAll(store, { range: DATA, revision: 0 })
    .filter(({ key }) => !isExpiring(key))
    .map(({ key, value }) => `${key}=${textOf(value)}`)
    .concat(messages);
}

/** Like {@linkcode contentsOf}, for the model at a Unix time. */
function contentsAt(changes: readonly StampedChange[], atMs: number): string[] {
  const texts = new Map<string, string | null>();
  for (const { name, text, wallTimeMs } of changes) {
    if (wallTimeMs <= atMs) texts.set(name, text);
  }
  return [...texts].flatMap(([name, text]) =>
    text === null ? [] : `${name}=${text}`
  );
}
