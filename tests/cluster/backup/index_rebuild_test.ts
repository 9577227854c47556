/** Backups of stopped nodes whose key index is damaged, from directories without a cluster. */

import { assertEquals, assertGreater, assertMatch } from "@std/assert";
import { readFileSync } from "node:fs";
import { DatabaseSync } from "node:sqlite";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { rebuildKeyIndex } from "../../../cluster/backup/index_rebuild.ts";
import { offlineBackup } from "../../../cluster/backup/offline.ts";
import { saveBackup } from "../../../cluster/backup/save.ts";
import { PAGE_BYTES } from "../../../cluster/disk/schema.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type { Request } from "../../../store/command.ts";
import { ALL_ENTRIES } from "../../../store/indexes/layout.ts";
import { KeyIndex } from "../../../store/key_index/key_index.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { needs, tempDir } from "../../harness/needs.ts";
import { Random } from "../../sim/random.ts";
import {
  ALL,
  atomic,
  compact,
  del,
  grant,
  put,
  transact,
} from "../../store/requests.ts";
import { savedKeys } from "./contents.ts";
import { Replica } from "./replica.ts";
import { committedImage } from "../../harness/image.ts";
import { assertKeyIndex } from "../../harness/store.ts";

const HOUR_MS = 3_600_000;
const NO_MANIFEST = "UPDATE state SET crc = crc + 1 WHERE name = 'index'";

/** A replica with runs, logs, leases and renewals, in the middle of a compaction. */
function busyReplica({ hasTimeline }: { hasTimeline: boolean }): Replica {
  const replica = new Replica();
  const { store, rows } = replica;
  const random = new Random(1);
  const request = (step: number) => {
    const key = `${random.below(100)}`.padEnd(100, "x");
    return random.pick<Request>([
      put(key, ""),
      put(key, "leased", 7n),
      { ...put(key), ttlMs: HOUR_MS },
      transact(
        atomic(key, "", { function: "keep", lease: 0n, ttlMs: HOUR_MS + step }),
      ),
      del(key),
    ]);
  };
  replica.apply([grant(7n, HOUR_MS)], { hasTimeline });
  for (let step = 1; step < 1000; step++) {
    replica.apply([request(step)], { hasTimeline });
    if (step % 400 === 0) store.merges.flushMemtables();
    store.merges.mergeAhead();
  }
  replica.apply([compact(store.revision)], { hasTimeline });
  store.compactor.removeCompacted(300);
  assertGreater(store.state.physicalPosition, 1);
  rows.save("store", store.state);
  rows.commits.commitBlocking();
  return replica;
}

function recordsIn({ pages }: SqliteRows) {
  const index = allSteps(KeyIndex.open(pages));
  assertKeyIndex(index);
  return index.existing(ALL).toArray();
}

/** Rebuilds the index once without each of its pages, and returns the reported losses. */
function lossesOf({ rows }: Replica): Set<string | null> {
  const [image, expected] = [committedImage(rows), recordsIn(rows)];
  using cleanup = new DisposableStack();
  const open = () =>
    cleanup.adopt(
      new SqliteRows({ path: ":memory:", image }),
      (one) => one.close(),
    );
  type Log = { log: { first: number } };
  const { lastId, keys, derived } = rows.pages.manifest() as {
    lastId: number;
    keys: Log;
    derived: Log;
  };
  const runPages = Array.from({ length: lastId }, (_, at) => at + 1);
  const losses = new Set<string | null>();
  for (const id of [keys.log.first, derived.log.first, ...runPages]) {
    const [damaged, rebuilt] = [open(), open()];
    damaged.pages.remove([id]);
    rebuilt.pages.clear();
    const { loss } = rebuildKeyIndex(rebuilt, damaged.pages);
    const found = recordsIn(rebuilt);
    const others = found.filter(({ lease }, at) =>
      lease !== expected[at]?.lease
    );
    if (loss === null) assertEquals(found, expected);
    else assertGreater(Number(loss.match(/\d+/)) + 1, others.length);
    assertEquals(found.length, expected.length);
    losses.add(loss);
  }
  return losses;
}

Deno.test("index rebuild: with the timeline, no page is needed", () => {
  using replica = busyReplica({ hasTimeline: true });
  assertEquals(lossesOf(replica), new Set([null]));
});

Deno.test("index rebuild: older renewals come from the old index, or are reported", () => {
  using replica = busyReplica({ hasTimeline: false });
  const [withoutKeyLog, withoutRenewalLog] = lossesOf(replica);
  assertEquals(withoutKeyLog, null);
  assertMatch(withoutRenewalLog!, /up to \d+ keys may lack renewals/);
});

Deno.test("index rebuild: derives the entries of ready and unfinished indexes, and reports dropped entries", () => {
  using _limits = smallerLimits({
    indexBuildStepRecords: 3,
    indexDeleteStepEntries: 3,
  });
  using replica = new Replica();
  const [ready, building] = ["a", "b"].map((name) => ({
    prefix: "u/",
    name,
    fields: [name],
    unique: false,
  }));
  const record = (at: number) => put(`u/${at}`, `{"a":[${at},-1],"b":${at}}`);
  replica.apply([
    { type: "createIndexes", indexes: [ready!] },
    ...Array.from({ length: 10 }, (_, at) => record(at)),
    { type: "createIndexes", indexes: [building!] },
    record(8),
  ]);
  const entriesIn = ({ pages }: SqliteRows) =>
    allSteps(KeyIndex.open(pages)).existing(ALL_ENTRIES).map(({ key }) => key)
      .toArray();
  const rebuild = () => {
    replica.rows.save("store", replica.store.state);
    replica.rows.commits.commitBlocking();
    const image = committedImage(replica.rows);
    const rebuilt = new SqliteRows({ path: ":memory:", image });
    rebuilt.pages.clear();
    const { loss, lacksEntries } = rebuildKeyIndex(rebuilt, replica.rows.pages);
    recordsIn(rebuilt);
    const entries = entriesIn(rebuilt);
    rebuilt.close();
    return { loss, lacksEntries, entries };
  };
  const { entries, ...outcome } = rebuild();
  assertEquals(entries.length, 2 * 10 + 3 + 1);
  assertEquals(entries, entriesIn(replica.rows));
  assertEquals(outcome, { loss: null, lacksEntries: false });
  replica.apply([{ type: "dropIndex", index: ready! }]);
  assertEquals(rebuild(), {
    loss: null,
    lacksEntries: true,
    entries: entries.slice(2 * 10),
  });
});

needs(
  ["read", "write"],
  "index rebuild: a backup is complete, or says what it lacks",
  async () => {
    await using dir = await tempDir();
    using recent = busyReplica({ hasTimeline: true });
    using old = busyReplica({ hasTimeline: false });
    const directoryOf = ({ rows }: Replica, sql = "") => {
      const directory = Deno.makeTempDirSync({ dir: dir.path });
      Deno.writeFileSync(`${directory}/default.db`, committedImage(rows));
      using db = new DatabaseSync(`${directory}/default.db`);
      db.exec(sql);
      return directory;
    };
    const save = async (...directories: string[]) => {
      const path = `${dir.path}/backup`;
      const { missing } = await saveBackup(
        offlineBackup(directories, dir.path),
        { path },
      );
      const loss = missing.map(({ reason }) => reason).join();
      return { keys: await savedKeys(path), loss };
    };
    const intact = await save(directoryOf(recent));
    assertEquals(intact.loss, "");
    assertEquals(await save(directoryOf(recent, NO_MANIFEST)), intact);

    const zeroed = directoryOf(recent);
    zeroRootOfPages(`${zeroed}/default.db`);
    assertEquals(await save(zeroed), intact);

    const doubtful = directoryOf(old, NO_MANIFEST);
    assertMatch((await save(doubtful)).loss, /may lack renewals/);
    assertEquals(await save(doubtful, zeroed), intact);

    const lastRow = "WHERE position = (SELECT max(position) FROM event)";
    const lossAfter = async (change: string) =>
      (await save(
        directoryOf(recent, `DELETE FROM page; ${change} ${lastRow}`),
      )).loss;
    assertMatch(
      await lossAfter("DELETE FROM event"),
      /instead of|as they were/,
    );
    assertMatch(await lossAfter("UPDATE event SET crc = 1"), /no directory/);
  },
);

/** Destroys SQLite's own structure of the table with the key index. */
function zeroRootOfPages(path: string): void {
  using db = new DatabaseSync(path, { readOnly: true });
  const { rootpage } = db.prepare(
    "SELECT rootpage FROM sqlite_schema WHERE name = 'page'",
  ).get()!;
  const end = Number(rootpage) * PAGE_BYTES;
  Deno.writeFileSync(path, readFileSync(path).fill(0, end - PAGE_BYTES, end));
}
