import { NO_BYTES } from "../../../base/encoding/protobuf.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { backup, DatabaseSync } from "node:sqlite";
import { assert, assertEquals, assertRejects, assertThrows } from "@std/assert";
import { cpSync, existsSync } from "node:fs";

import { MIB } from "../../../base/limits.ts";
import { DiskReserve } from "../../../cluster/disk/reserve.ts";
import { PAGE_BYTES } from "../../../cluster/disk/schema.ts";
import { metaOf, SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { AssertionError, DkvError } from "../../../base/errors.ts";
import { OLD_CLUSTER_ADVICE } from "../../../base/version.ts";
import type { LogEntry } from "../../../replicate/message.ts";
import { EMPTY_STATE, type VersionRow } from "../../../store/rows.ts";
import { plain } from "../../harness/bytes.ts";
import { breakDisks } from "../../harness/broken_disk.ts";
import { eventually } from "../../harness/cluster.ts";
import { directoryTest, needs, tempDir } from "../../harness/needs.ts";
import { mayMount, SmallDisks } from "../../harness/small_disks.ts";
import { versionAt, walSynced } from "./sqlite_rows.ts";
import { TestStorage } from "./storage.ts";
import { committedImage } from "../../harness/image.ts";
import { draftAt, finished } from "./drafts.ts";

const BOOTSTRAP = simpleConfiguration(["a", "b", "c"]);

function open(path = ":memory:"): TestStorage {
  return new TestStorage({ path, bootstrap: BOOTSTRAP });
}

/** Changes a closed file behind the back of the storage. */
function alter(path: string, sql: string): void {
  using db = new DatabaseSync(path);
  db.exec(sql);
}

function batch(index: number, term = 1, text = `entry ${index}`): LogEntry {
  return { index, term, type: "batch", data: new TextEncoder().encode(text) };
}

function versionRow(position: number): VersionRow {
  return versionAt(position, new TextEncoder().encode(`value ${position}`));
}

Deno.test("ReplicaStorage: makes log, term and vote durable with a sync, and rows with a commit", () => {
  let disk = open();
  const applied = (appliedIndex: number) => ({
    ...EMPTY_STATE,
    appliedIndex,
    appliedTerm: 1,
  });
  disk.appendEntries([batch(1), batch(2)], null);
  disk.saveHardState({ term: 1, vote: "a", commit: 1 });
  disk.rows.appendVersion(versionRow(1));
  disk.saveStoreState(applied(1));
  disk.commitBlocking();
  disk.rows.appendVersion(versionRow(2));
  disk.saveStoreState(applied(2));
  disk.dropEntries(1);
  disk.appendEntries([batch(3)], null);
  disk.saveHardState({ term: 2, vote: null, commit: 2 });
  assert(disk.journal.dirty);
  disk.sync();
  assert(!disk.journal.dirty && disk.dirty);
  for (let starts = 0; starts < 2; starts++) {
    disk = disk.restart();
    assertEquals(disk.hardState, { term: 2, vote: null, commit: 2 });
    // The entries that the committed rows don't include are still in the log.
    assertEquals([disk.firstIndex, disk.lastIndex], [1, 3]);
    assertEquals(disk.entries(1, 4, Infinity).length, 3);
    assertEquals(disk.storeState.appliedIndex, 1);
    assertEquals(disk.rows.scanVersions(0, 9).length, 1);
    // This commit covers the frames that so far only the journal had.
    disk.saveStoreState({ ...applied(1), revision: 7 + starts });
    disk.commitBlocking();
  }
});

Deno.test("ReplicaStorage: commits its rows after enough bytes of the log", () => {
  const disk = new TestStorage({
    path: ":memory:",
    bootstrap: BOOTSTRAP,
    commitBytes: 1000,
  });
  const write = (index: number) => {
    disk.appendEntries([batch(index, 1, "x".repeat(100))], null);
    disk.rows.appendVersion(versionRow(index));
    disk.sync();
  };
  let index = 0;
  while (index * 100 < 800) write(++index);
  assert(!disk.isCommitDue, "too little for a commit");
  write(++index);
  write(++index);
  assert(disk.isCommitDue);
  disk.commitBlocking();
  write(++index);
  assert(!disk.isCommitDue);
  disk.commitSoon();
  assert(disk.isCommitDue, "asked for");
  disk.commitBlocking();
  while (!disk.isCommitOverdue) write(++index);
  disk.commitBlocking();
  assert(!disk.isCommitOverdue);
});

Deno.test("ReplicaStorage: a commit waits until its last entry is durable in the journal", () => {
  const cases = {
    appended: () => {},
    dropped: (disk: TestStorage) => disk.dropEntries(2),
  };
  for (const [name, afterApplying] of Object.entries(cases)) {
    let disk = open();
    // The journal has an entry with this index, but not the one that is applied.
    disk.appendEntries([batch(1), batch(2)], null);
    disk.sync();
    disk.appendEntries([batch(2, 2)], 2);
    disk.saveStoreState({ ...EMPTY_STATE, appliedIndex: 2, appliedTerm: 2 });
    afterApplying(disk);
    assertEquals([disk.tryCommit(), disk.isCommitReady], [false, false], name);
    assert(disk.journal.dirty, "the commit has synced the journal");
    disk.sync();
    disk.appendEntries([batch(3, 2)], null); // No commit waits for a later entry.
    assertEquals([disk.isCommitReady, disk.tryCommit()], [true, true], name);
    assert(!disk.isCommitReady);
    disk = disk.restart();
    assertEquals([disk.storeState.appliedIndex, disk.lastIndex], [2, 2]);
  }
});

Deno.test("ReplicaStorage: a commit saves the term and vote that are durable in the journal", () => {
  let disk = open();
  const durable = { term: 1, vote: "a", commit: 0 };
  disk.saveHardState(durable);
  disk.sync();
  disk.appendEntries([batch(1, 2)], null);
  disk.saveHardState({ term: 2, vote: null, commit: 1 });
  disk.rows.appendVersion(versionRow(1));
  assert(disk.tryCommit());
  disk = disk.restart();
  assertEquals([disk.hardState, disk.lastIndex], [durable, 0]);
});

directoryTest(
  "ReplicaStorage: a commit waits for the sync of the commit before it",
  async (directory) => {
    const disk = open(`${directory}/group.db`);
    disk.rows.appendVersion(versionRow(1));
    assert(disk.tryCommit());
    disk.rows.appendVersion(versionRow(2));
    disk.urgeCommit();
    assert(disk.isCommitReady);
    assertEquals([disk.tryCommit(), disk.isCommitReady], [false, false]);
    await new Promise<void>((resolve) => disk.onProgress = resolve);
    assert(disk.isCommitReady && disk.isCommitOverdue);
    assertEquals([disk.tryCommit(), disk.isCommitOverdue], [true, false]);
    await walSynced(disk.rows);
    disk.close();
  },
);

Deno.test("ReplicaStorage: truncates a conflicting tail, but never an applied entry", () => {
  const disk = open();
  disk.appendEntries([batch(1), batch(2), batch(3)], null);
  assertEquals(disk.entries(2, 4, 1).length, 1, "at least one entry");
  disk.appendEntries([batch(2, 2, "other")], 2);
  assertEquals([disk.lastIndex, disk.term(2)], [2, 2]);
  disk.saveStoreState({ ...EMPTY_STATE, appliedIndex: 2, appliedTerm: 2 });
  assertThrows(
    () => disk.appendEntries([], 2),
    AssertionError,
    "applied up to 2",
  );
  assertThrows(
    () => disk.appendEntries([batch(5)], null),
    AssertionError,
    "does not follow 2",
  );
  assertThrows(
    () => disk.saveHardState({ ...disk.hardState, term: -1 }),
    AssertionError,
    "must not decrease",
  );
});

Deno.test("ReplicaStorage: drops a prefix of the log and still returns the term before it", () => {
  let disk = open();
  disk.appendEntries([batch(1), batch(2), batch(3, 2)], null);
  disk.saveStoreState({ ...EMPTY_STATE, appliedIndex: 2, appliedTerm: 1 });
  assertThrows(() => disk.dropEntries(3), AssertionError, "applied up to 2");
  const before = disk.logBytes;
  disk.dropEntries(2);
  disk.commitBlocking();
  disk = disk.restart();
  assertEquals([disk.firstIndex, disk.lastIndex, disk.term(2)], [3, 3, 1]);
  assert(disk.logBytes > 0 && disk.logBytes < before, "the log has shrunk");
  assertThrows(
    () => disk.entries(2, 4, Infinity),
    AssertionError,
    "the log holds 3 to 3",
  );
});

Deno.test("ReplicaStorage: returns leases, sessions, users and the catalogue unchanged", () => {
  let disk = open();
  const lease = { ttlMs: 5000, deadlineMs: 9000 };
  const leases = [
    { ...lease, lease: 2n ** 62n },
    { ...lease, lease: 2n ** 62n + 1n, position: 0 },
    { ...lease, lease: 2n ** 62n + 2n, position: 2 ** 40 },
  ];
  for (const row of leases) disk.rows.putLease(row);
  disk.rows.putLease({ ...lease, lease: 7n });
  disk.rows.removeLease(7n);
  const [first] = disk.rows.leases(null, 1);
  assertEquals([first!, ...disk.rows.leases(first!.lease, 99)], leases);
  let data = new Uint8Array([1]);
  const client = "\x00\xff";
  const { sessions } = disk.rows;
  sessions.put({ place: 1, client, data });
  sessions.defer(client, () => ({ place: 3, client, data }));
  sessions.defer("gone", () => ({ place: 2, client: "gone", data }));
  sessions.remove("gone");
  data = new Uint8Array([1, 2]);
  sessions.flush();
  assertEquals(sessions.firstFrom(0), { place: 3, client, data });
  assertEquals(sessions.get(client), { place: 3, client, data });
  sessions.defer(client, () => ({ place: 4, client, data }));
  disk = disk.restart();
  disk.rows.sessions.flush();
  assertEquals(disk.rows.sessions.firstFrom(0), undefined);
  data = new Uint8Array([3, 4]);
  disk.rows.putSetting({ kind: "user", name: "\x00\xff", data });
  disk.rows.putSetting({ kind: "role", name: "\x00\xff", data: NO_BYTES });
  disk.rows.putSetting({ kind: "role", name: "other", data });
  disk.rows.putSetting({ kind: "role", name: "\x00\xff", data });
  disk.rows.removeSetting({ kind: "role", name: "other" });
  assertEquals(
    plain(disk.rows.users()),
    [
      { kind: "role", name: "\x00\xff", data: [3, 4] },
      { kind: "user", name: "\x00\xff", data: [3, 4] },
    ],
  );
  disk.rows.putSetting({ kind: "group", name: "g1", data });
  disk.rows.putSetting({ kind: "database", name: "g1", data });
  disk.rows.putSetting({ kind: "group", name: "g2", data });
  disk.rows.removeSetting({ kind: "group", name: "g1" });
  data = new Uint8Array([5]);
  disk.rows.putSetting({ kind: "group", name: "g2", data });
  assertEquals(
    plain(disk.rows.catalogueRows()),
    [
      { kind: "database", name: "g1", data: [3, 4] },
      { kind: "group", name: "g2", data: [5] },
    ],
  );
});

directoryTest(
  "ReplicaStorage: keeps committed changes when the process dies",
  (directory) => {
    const path = `${directory}/group.db`;
    const disk = open(path);
    disk.appendEntries([batch(1)], null);
    disk.saveHardState({ term: 1, vote: "a", commit: 0 });
    disk.commitBlocking();
    disk.appendEntries([batch(2)], null);
    disk.abandon();
    const again = open(path);
    assertEquals([again.lastIndex, again.hardState.vote], [1, "a"]);
    assertThrows(
      () => open(path),
      DkvError,
      "in use by another process",
    );
    again.close();
  },
);

/**
 * A storage whose journal has filled two segments, with entries that the next commit makes
 * unnecessary.
 */
function withDroppedEntries(path: string) {
  const disk = open(path);
  const data = new Uint8Array(1024 * 1024);
  for (let index = 1; index <= 10; index++) {
    disk.appendEntries([{ index, term: 1, type: "batch", data }], null);
    disk.sync();
  }
  disk.saveStoreState({ ...EMPTY_STATE, appliedIndex: 10, appliedTerm: 1 });
  disk.dropEntries(10);
  return { disk, isReleased: () => !existsSync(`${path}-log.1`) };
}

directoryTest(
  "ReplicaStorage: the journal keeps what a commit covers until its sync in the background has succeeded",
  async (directory) => {
    const { disk, isReleased } = withDroppedEntries(`${directory}/group.db`);
    assert(disk.tryCommit());
    assertEquals([disk.rows.file.isDirty, isReleased()], [false, false]);
    // A later sync may succeed although the first one has lost pages.
    disk.commitBlocking();
    assertEquals(isReleased(), false);
    await eventually("the journal is released", isReleased);
    disk.close();
  },
);

directoryTest(
  "ReplicaStorage: a power loss during the sync of a commit loses no entry",
  async (directory) => {
    const live = `${directory}/live`;
    Deno.mkdirSync(live);
    const { disk, isReleased } = withDroppedEntries(`${live}/group.db`);
    const walBytes = () => Deno.statSync(`${live}/group.db-wal`).size;
    const syncedBytes = walBytes();
    assert(disk.tryCommit());
    // Nothing is awaited from here on, so the storage never learns that the sync has ended.
    const cuts = [syncedBytes, walBytes() - 1, walBytes()];
    const states = cuts.map((bytes) => {
      const copy = `${directory}/${bytes}`;
      cpSync(live, copy, { recursive: true });
      Deno.truncateSync(`${copy}/group.db-wal`, bytes);
      const path = `${copy}/group.db`;
      const again = open(path);
      const applied = again.storeState.appliedIndex;
      const logged = again.entries(applied + 1, 11, Infinity).length;
      again.close();
      return { applied, logged };
    });
    const lost = { applied: 0, logged: 10 };
    assertEquals(states, [lost, lost, { applied: 10, logged: 0 }]);
    await eventually("the sync ends", isReleased);
    disk.close();
  },
);

directoryTest(
  "ReplicaStorage: if the sync of a commit fails, the journal keeps everything, and no commit succeeds",
  async (directory) => {
    for (const inBackground of [true, false]) {
      const { disk, isReleased } = withDroppedEntries(
        `${directory}/${inBackground}.db`,
      );
      {
        using _ = breakDisks({ onlySyncs: true });
        if (inBackground) assert(disk.tryCommit());
        else assertThrows(() => disk.commitBlocking(), DkvError, "has failed");
      }
      if (inBackground) {
        await eventually("the failure is noticed", () => disk.isCommitDue);
        assertThrows(() => disk.commitBlocking(), DkvError, "has failed");
        assertThrows(() => disk.makeSpace(), DkvError, "has failed");
      }
      assertEquals(isReleased(), false);
      disk.abandon();
    }
  },
);

directoryTest(
  "ReplicaStorage: refuses a file with another format, and says what to do",
  (directory) => {
    const path = `${directory}/group.db`;
    const disk = open(path);
    disk.rows.appendVersion(versionRow(1));
    disk.close();
    alter(path, "PRAGMA user_version=1");
    assertThrows(
      () => open(path),
      DkvError,
      `Nothing was changed. ${OLD_CLUSTER_ADVICE}`,
    );
  },
);

/** A storage with two entries, and with a row in each table. */
function filled(path: string): TestStorage {
  const disk = open(path);
  const data = Uint8Array.of(1);
  disk.appendEntries([batch(1), batch(2)], null);
  disk.saveHardState({ term: 9, vote: "a", commit: 2 });
  disk.rows.appendVersion(versionRow(1));
  disk.rows.putLease({ lease: 5n, ttlMs: 1000, deadlineMs: 2000 });
  disk.rows.sessions.put({ place: 1, client: "c", data });
  disk.rows.putSetting({ kind: "user", name: "u", data });
  disk.rows.putSetting({ kind: "group", name: "g1", data });
  const applied = { appliedIndex: 2, appliedTerm: 1, position: 1 };
  disk.saveStoreState({ ...EMPTY_STATE, ...applied });
  disk.saveConfiguration({ ...BOOTSTRAP, learners: ["d"] }, 2);
  disk.commitBlocking();
  return disk;
}

directoryTest("ReplicaStorage: detects every damaged row", (directory) => {
  const damages = [
    "UPDATE event SET value = x'00'",
    "UPDATE event SET meta = x'00'",
    "UPDATE event SET meta = CAST(meta || x'31' AS BLOB)",
    "UPDATE event SET position = 2",
    "UPDATE state SET data = replace(data, '9', '8') WHERE name = 'hard'",
    "UPDATE state SET data = replace(data, '1', '3') WHERE name = 'store'",
    "UPDATE lease SET deadline_ms = deadline_ms + 1",
    "UPDATE session SET data = x'00'",
    "UPDATE user SET data = x'00'",
    "UPDATE user SET name = x'6b'",
    "UPDATE user SET kind = 'role'",
    "UPDATE catalogue SET data = x'00'",
    "UPDATE catalogue SET name = x'6732'",
    "UPDATE catalogue SET kind = 'database'",
  ];
  for (const [at, damage] of damages.entries()) {
    const path = `${directory}/${at}.db`;
    filled(path).close();
    alter(path, damage);
    const error = assertThrows(
      () => verifyCopy(path),
      DkvError,
      "fails its checksum",
      damage,
    );
    assertEquals(error.code, "DATA_CORRUPT");
  }
});

directoryTest(
  "ReplicaStorage: installs a snapshot and keeps its own term and vote",
  async (directory) => {
    const leader = filled(`${directory}/leader.db`);
    {
      using reader = new DatabaseSync(leader.path);
      await backup(reader, `${directory}/copy.db`);
    }
    leader.close();
    const meta = verifyCopy(`${directory}/copy.db`);
    const configuration = { ...BOOTSTRAP, learners: ["d"] };
    assertEquals(meta, { index: 2, term: 1, configuration });

    const follower = open(`${directory}/follower.db`);
    follower.appendEntries([batch(1, 1, "diverged")], null);
    follower.saveHardState({ term: 10, vote: "c", commit: 0 });
    follower.commitBlocking();
    const draft = draftAt(`${directory}/copy.db`, follower.path);
    await assertRejects(
      () => finished(follower.installSnapshot(draft, { ...meta, index: 3 })),
      DkvError,
      "but index 3 of term 1 was announced",
    );
    await finished(follower.installSnapshot(draft, meta));
    assertEquals(follower.hardState, { term: 10, vote: "c", commit: 0 });
    assertEquals(
      [follower.firstIndex, follower.lastIndex, follower.term(2)],
      [3, 2, 1],
    );
    assertEquals(follower.storeState.appliedIndex, 2);
    assertEquals(follower.configuration.configuration.learners, ["d"]);
    assertEquals(follower.rows.scanVersions(0, 9).length, 1);
    assertEquals(follower.rows.catalogueRows().map(({ name }) => name), ["g1"]);
    follower.appendEntries([batch(3, 10)], null);
    follower.close();
    const again = open(`${directory}/follower.db`);
    assertEquals([again.firstIndex, again.lastIndex], [3, 3]);
    assertEquals(again.hardState.vote, "c");
    again.close();
  },
);

directoryTest(
  "ReplicaStorage: a crash at any step of an installation leaves one whole state, and every vote",
  async (directory) => {
    filled(`${directory}/leader.db`).close();
    const meta = verifyCopy(`${directory}/leader.db`);
    Deno.mkdirSync(`${directory}/live`);
    const follower = open(`${directory}/live/g.db`);
    follower.appendEntries([batch(1, 1, "diverged")], null);
    const crashes: { path: string; term: number }[] = [];
    let term = 10;
    const crash = () => {
      const copy = `${directory}/crash${crashes.length}`;
      cpSync(`${directory}/live`, copy, { recursive: true });
      crashes.push({ path: `${copy}/g.db`, term });
    };
    const vote = () => {
      follower.saveHardState({ term: ++term, vote: "c", commit: 0 });
      follower.sync();
      follower.releaseJournal();
      follower.commitBlocking();
      crash();
    };
    vote();
    const draft = draftAt(`${directory}/leader.db`, follower.path);
    await finished(follower.installSnapshot(draft, meta), () => {
      vote();
      assert(follower.rows.file.isDirty, "The replaced file took a commit");
    });
    crash();
    follower.releaseJournal();
    follower.commitBlocking();
    crash();
    follower.close();

    const lastIndexes = crashes.map(({ path, term }) => {
      const restarted = open(path);
      const { hardState, lastIndex } = restarted;
      restarted.rows.verify();
      restarted.close();
      assertEquals(hardState, { term, vote: "c", commit: 0 });
      return lastIndex;
    });
    assertEquals([...new Set(lastIndexes)], [1, meta.index]);
  },
);

directoryTest(
  "ReplicaStorage: an installation keeps a write-ahead log that another program still reads",
  async (directory) => {
    filled(`${directory}/leader.db`).close();
    const meta = verifyCopy(`${directory}/leader.db`);
    const follower = open(`${directory}/g.db`);
    using reader = new DatabaseSync(follower.path);
    reader.exec("BEGIN; SELECT * FROM state");
    follower.rows.appendVersion(versionRow(1));
    follower.commitBlocking();
    const draft = draftAt(`${directory}/leader.db`, follower.path);
    const installing = finished(follower.installSnapshot(draft, meta));
    const { code } = await assertRejects(() => installing, DkvError);
    assertEquals(code, "CONFIG_INVALID");
    draft.discard();
    follower.abandon();
  },
);

needs(
  ["read", "write", "mount"],
  "ReplicaStorage: on a full disk, the old file is complete before an installation deletes its write-ahead log",
  async () => {
    await using dir = await tempDir();
    using disks = new SmallDisks(dir.path, { ids: ["a"], bytes: 24 * MIB });
    Deno.mkdirSync(disks.dataDir("a"));
    const path = `${disks.dataDir("a")}/g.db`;
    const source = `${disks.dataDir("a")}/leader.db`;
    filled(source).close();
    const meta = verifyCopy(source);
    const reserve = new DiskReserve(`${path}.reserve`, 8 * MIB);
    while (reserve.missingBytes > 0) reserve.refill();
    const follower = new TestStorage({ path, bootstrap: BOOTSTRAP, reserve });
    using cleanup = new DisposableStack();
    cleanup.defer(() => follower.abandon());
    for (let position = 1; position <= 20; position++) {
      const value = crypto.getRandomValues(new Uint8Array(50_000));
      follower.rows.appendVersion(versionAt(position, value));
    }
    follower.commitBlocking();
    assert(follower.rows.file.wal.restBytes > MIB / 2);
    const draft = draftAt(source, path);
    cleanup.defer(() => draft.discard());
    // The link keeps the old file as a crash just before the rename would leave it: without a log.
    Deno.linkSync(path, `${path}.old`);
    disks.addBallast("a", MIB / 2);

    // Space comes free just after the copying of the log has used up the last of it.
    const { size } = Deno.statSync(path);
    await finished(follower.installSnapshot(draft, meta), () => {
      if (Deno.statSync(path).size > size) disks.resize(48 * MIB);
    });
    assertEquals(follower.storeState.appliedIndex, meta.index);
    Deno.copyFileSync(`${path}.old`, `${dir.path}/old.db`);
    const old = new SqliteRows({ path: `${dir.path}/old.db` });
    cleanup.defer(() => old.abandon());
    assertEquals(old.scanVersions(0, 99).length, 20);
  },
  { ignore: !mayMount() },
);

needs(
  ["read", "write", "mount"],
  "ReplicaStorage: installs a snapshot that has taken the last space of the disk",
  async () => {
    await using dir = await tempDir();
    using disks = new SmallDisks(dir.path, { ids: ["a"], bytes: 24 * MIB });
    Deno.mkdirSync(disks.dataDir("a"));
    const path = `${disks.dataDir("a")}/g.db`;
    const source = `${disks.dataDir("a")}/leader.db`;
    filled(source).close();
    const meta = verifyCopy(source);
    filled(path).close();
    const reserve = new DiskReserve(`${path}.reserve`, 8 * MIB);
    while (reserve.missingBytes > 0) reserve.refill();
    const follower = new TestStorage({ path, bootstrap: BOOTSTRAP, reserve });
    using cleanup = new DisposableStack();
    cleanup.defer(() => follower.abandon());
    const draft = draftAt(source, path);
    cleanup.defer(() => draft.discard());
    disks.addBallast("a", 0);

    await finished(follower.installSnapshot(draft, meta));
    assertEquals(follower.firstIndex, meta.index + 1);
    follower.rows.verify();
  },
  { ignore: !mayMount() },
);

directoryTest(
  "ReplicaStorage: commitDurably waits for the end of an entry, and then for the commit's sync",
  async (directory) => {
    const disk = filled(`${directory}/g.db`);
    const { file } = disk.rows;
    disk.releaseJournal();
    disk.isInEntry = true;
    const committing = finished(disk.commitDurably());
    assert(file.isDirty);
    disk.isInEntry = false;
    assert(disk.isCommitReady && disk.tryCommit() && file.wal.isSyncing);
    assertEquals([await committing, file.wal.isSyncing], [true, false]);
    disk.close();
  },
);

Deno.test("ReplicaStorage: a flipped bit in the name or type of a value is reported as damage", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  rows.save("hard", { term: 3 });
  rows.appendVersion(versionRow(1));
  rows.sessions.put({ place: 1, client: "client", data: Uint8Array.of(1) });
  rows.putSetting({ kind: "user", name: "ada", data: Uint8Array.of(1) });
  rows.putSetting({ kind: "group", name: "g1", data: Uint8Array.of(1) });
  rows.commits.commitBlocking();
  const intact = committedImage(rows);
  rows.close();
  const read = (image: Uint8Array) => {
    const rows = new SqliteRows({ path: ":memory:", image });
    try {
      const found = [
        rows.saved("hard"),
        rows.readVersion(1),
        rows.sessions.get("client"),
        rows.users(),
        rows.catalogueRows(),
      ];
      rows.verify(); // Last, as for a large file.
      return found;
    } finally {
      rows.abandon();
    }
  };
  const expected = read(intact);
  for (let at = PAGE_BYTES; at < intact.length; at++) {
    for (const bit of intact[at] === 0 ? [] : [1, 128]) {
      try {
        assertEquals(read(intact.with(at, intact[at]! ^ bit)), expected);
      } catch (error) {
        assertEquals(
          (error as DkvError).code,
          "DATA_CORRUPT",
          `byte ${at}: ${error}`,
        );
      }
    }
  }
});

function verifyCopy(path: string) {
  const rows = new SqliteRows({ path });
  try {
    rows.verify();
    return metaOf(rows, BOOTSTRAP);
  } finally {
    rows.abandon();
  }
}
