import {
  assert,
  assertEquals,
  assertGreater,
  assertLess,
  assertThrows,
} from "@std/assert";
import { Buffer } from "node:buffer";
import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../../../base/errors.ts";
import { integrityProblem, PAGE_BYTES } from "../../../cluster/disk/schema.ts";
import { isFull } from "../../../cluster/disk/errors.ts";
import { DiskReserve } from "../../../cluster/disk/reserve.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type { Checkpointer } from "../../../cluster/disk/wal.ts";
import { directoryTest, needs, tempDir } from "../../harness/needs.ts";
import { mayMount, SmallDisks } from "../../harness/small_disks.ts";
import {
  addRow,
  appendRows,
  assertCommits,
  commitRow,
  countOf,
  walSynced,
} from "./sqlite_rows.ts";

/** The limit of a log without a reserve. */
const LIMIT_BYTES = 2 * 1024 * 1024;
const COMMITS_MAX = 1000;
const ROW_BYTES = 60_000;
/** A loss of power keeps or loses each unsynced block of this size. */
const BLOCK_BYTES = 4096;
const LONG_ENTRY_ROWS = 100_000;

/** A checkpointer that works until the test lets it finish. */
class FakeCheckpointer implements Checkpointer {
  state: Checkpointer["state"] = "idle";
  onEnd = () => {};
  begun = 0;
  settled = 0;
  #path = "";

  begin(path: string): void {
    assertEquals(this.state, "idle");
    this.#path = path;
    this.begun++;
    this.state = "working";
  }

  /** Copies as the worker does, if a checkpoint has begun. */
  finish(): void {
    if (this.state !== "working") return;
    using db = new DatabaseSync(this.#path);
    try {
      db.exec("PRAGMA wal_checkpoint(PASSIVE)");
    } catch (error) {
      if (!isFull(this.#path, error)) throw error;
      return this.end("failed");
    }
    this.end("idle");
  }

  end(state: Checkpointer["state"]): void {
    this.state = state;
    this.onEnd();
  }

  settle(): void {
    this.settled++;
    if (this.state !== "absent") this.state = "idle";
  }

  close(): void {
    this.settle();
    this.state = "absent";
  }
}

/** A SQLite file that is committed in the background, like the file of a replica. */
class TestFile implements Disposable {
  readonly checkpointer = new FakeCheckpointer();
  readonly rows: SqliteRows;
  readonly path: string;

  constructor(path: string, reserve?: DiskReserve) {
    this.path = path;
    this.rows = new SqliteRows({
      path,
      reserve,
      checkpointer: this.checkpointer,
    });
    this.rows.file.onWalProgress = (error) => {
      assertEquals(error, null);
      this.rows.commits.continueRestart();
    };
    this.rows.commits.continueRestart();
  }

  synced(): Promise<void> {
    return walSynced(this.rows);
  }

  /** Adds a row and commits. Throws if the commit would have to wait for the checkpointer. */
  async commit(): Promise<void> {
    await this.synced();
    addRow(this.rows, ROW_BYTES);
    this.rows.commits.prepare();
    await this.synced();
    this.rows.commits.commitInBackground();
    await this.synced();
  }

  /** Adds a row, and commits as a replica does whose disk may turn out to be full. */
  async commitOnFullDisk(): Promise<void> {
    const { commits } = this.rows;
    commits.beginEntry();
    addRow(this.rows, ROW_BYTES);
    if (!commits.full) {
      this.copyAll();
      await this.synced();
    }
    if (commits.full) commits.commitBlocking();
    else commits.commitInBackground();
  }

  async commitUntil(what: string, isReached: () => boolean): Promise<void> {
    for (let commits = 0; commits < COMMITS_MAX; commits++) {
      if (isReached()) return;
      await this.commit();
    }
    throw new Error(`After ${COMMITS_MAX} commits, still waiting for: ${what}`);
  }

  /** Commits until the log is at its limit. `between` runs between the commits. */
  fill(between = () => {}): Promise<void> {
    return this.commitUntil("commits must wait", () => {
      if (this.rows.file.wal.awaitsCheckpointer) return true;
      between();
      return false;
    });
  }

  /** Lets the checkpointer finish all its work. */
  copyAll(): void {
    while (this.checkpointer.state === "working") this.checkpointer.finish();
  }

  /** Lets the checkpointer finish, and waits until the restart of the log has begun. */
  async restart(): Promise<void> {
    const { file } = this.rows;
    const { onWalProgress } = file;
    this.copyAll();
    assert(file.wal.isReading, "the restart must wait for a read");
    await new Promise((resolve) => {
      file.onWalProgress = (error) => resolve(onWalProgress(error));
    });
    file.onWalProgress = onWalProgress;
  }

  /** Grows only with checkpoints. */
  get fileBytes(): number {
    return Deno.statSync(this.path).size;
  }

  /** The largest size of the log so far. */
  get walBytes(): number {
    return Deno.statSync(`${this.path}-wal`).size;
  }

  [Symbol.dispose](): void {
    this.rows.abandon();
  }
}

directoryTest(
  "WriteAheadLog: the checkpointer copies all of the log, which restarts without losing the open transaction",
  async (directory) => {
    using file = new TestFile(`${directory}/file.db`);
    const { checkpointer, rows } = file;
    for (let round = 1; round <= 3; round++) {
      await file.fill(() => checkpointer.finish());
      assertGreater(file.walBytes, LIMIT_BYTES);
      assertLess(file.walBytes, LIMIT_BYTES * 1.1);
      assertGreater(checkpointer.begun, 3 * round, "it copies in parts");
      const count = countOf(rows) + 1000;
      appendRows(rows, 1000);
      assertGreater(rows.file.redo.bytes, 0, "the rows are only in a buffer");
      await file.restart();
      assert(
        rows.file.wal.isBusy,
        "no commit may come before the restart is synced",
      );
      await file.synced();
      rows.commits.commitInBackground();
      assertEquals(rows.scanVersions(0, count + 1).length, count);
    }
    await file.commit();
    assertEquals(checkpointer.settled, 0, "a commit has blocked");
    const count = countOf(rows);
    rows.close();
    assertCommits(file.path, count);
  },
);

/**
 * Fills the log, lets `restart` overwrite its beginning, and opens all files that a loss of power
 * could leave. Returns false if one of them has lost a commit or is damaged.
 */
async function survivesAllCrashes(
  directory: string,
  restart: (file: TestFile) => unknown,
): Promise<boolean> {
  using file = new TestFile(`${directory}/file.db`);
  // The old log begins with a commit of one page, which could pass for the whole log.
  await file.synced();
  file.rows.commits.checkpoint();
  file.rows.save("store", 0);
  file.rows.commits.commitBlocking();
  await file.fill();
  const count = countOf(file.rows);
  const before = Deno.readFileSync(`${file.path}-wal`);
  await restart(file);
  const after = Deno.readFileSync(`${file.path}-wal`);
  await file.synced();
  assertEquals(after.length, before.length);
  const blockOf = (log: Uint8Array, at: number) =>
    log.subarray(at, at + BLOCK_BYTES);
  const changed: number[] = [];
  for (let at = 0; at < before.length; at += BLOCK_BYTES) {
    if (Buffer.compare(blockOf(before, at), blockOf(after, at)) !== 0) {
      changed.push(at);
    }
  }
  assertEquals(changed[0], 0, "the log has a new header");
  const copy = `${directory}/copy.db`;
  for (let kept = 0; kept < 2 ** changed.length; kept++) {
    const log = before.slice();
    for (const [bit, at] of changed.entries()) {
      if ((kept >> bit) % 2 === 1) log.set(blockOf(after, at), at);
    }
    Deno.copyFileSync(file.path, copy);
    Deno.writeFileSync(`${copy}-wal`, log);
    if (savedCountIn(copy) !== count) return false;
  }
  return true;
}

/** Like `countOf`, for a closed file; null if the file is damaged. */
function savedCountIn(path: string): number | null {
  using db = new DatabaseSync(path);
  try {
    db.exec("PRAGMA synchronous=OFF");
    if (integrityProblem(db) !== null) return null;
    const row = db.prepare("SELECT data FROM state WHERE name = 'store'").get();
    return Number(row?.["data"]);
  } catch {
    return null;
  }
}

directoryTest(
  "WriteAheadLog: a loss of power during the restart loses no commit",
  async (directory) => {
    assert(await survivesAllCrashes(directory, (file) => file.restart()));
  },
);

directoryTest(
  "WriteAheadLog: a loss of power would lose commits if the restart had four pages",
  async (directory) => {
    const isSafe = await survivesAllCrashes(directory, ({ rows: { file } }) => {
      file.sql.rollback.run();
      file.sql.checkpoint.get();
      // This changes the first page, the pointer map, and a page for each table.
      file.db.exec("BEGIN; CREATE TABLE a (x); CREATE TABLE b (x); COMMIT");
    });
    assert(!isSafe);
  },
);

directoryTest(
  "WriteAheadLog: commits wait for a checkpointer that is late, which then copies the rest",
  async (directory) => {
    using file = new TestFile(`${directory}/file.db`);
    const { checkpointer, fileBytes, rows } = file;
    await file.fill();
    assertLess(file.walBytes, LIMIT_BYTES * 1.1);
    assertEquals([checkpointer.begun, file.fileBytes], [1, fileBytes]);
    assert(!rows.commits.mustAwaitRestart);
    appendRows(rows, LONG_ENTRY_ROWS);
    assert(
      rows.commits.mustAwaitRestart,
      "the restart has ever more to replay",
    );
    checkpointer.end("idle"); // It has missed the later commits.
    assertEquals([checkpointer.begun, rows.file.wal.isBusy], [2, true]);
    const restarted = file.restart();
    assert(rows.commits.mustAwaitRestart, "the restart waits for its read");
    await restarted;
    assert(!rows.commits.mustAwaitRestart);
    await file.synced();
    assertGreater(rows.file.wal.roomBytes, LIMIT_BYTES * 0.9);
  },
);

directoryTest(
  "WriteAheadLog: no commit waits for a long reader, or for the copy of the backlog that it leaves",
  async (directory) => {
    using file = new TestFile(`${directory}/file.db`);
    const { checkpointer } = file;
    await file.commit();
    using reader = new DatabaseSync(file.path);
    reader.exec("BEGIN; SELECT count(*) FROM sqlite_schema");
    await file.commitUntil("the log is large", () => {
      checkpointer.finish();
      return file.walBytes > 3 * LIMIT_BYTES;
    });
    reader.exec("COMMIT");
    await file.commitUntil(
      "the copy begins",
      () => checkpointer.state === "working",
    );
    for (let count = 0; count < 10; count++) await file.commit();
    // The checkpointer has copied the backlog, but must still sync the file.
    reader.exec("PRAGMA wal_checkpoint(PASSIVE)");
    await file.commit();
    const { walBytes } = file;
    for (let count = 0; count < 10; count++) {
      file.copyAll();
      await file.commit();
    }
    assertLess(
      file.walBytes,
      walBytes + 3 * ROW_BYTES,
      "the log has not restarted",
    );
    assertEquals(checkpointer.settled, 0);
  },
);

directoryTest(
  "WriteAheadLog: commits go on if a reader keeps the drained log from restarting",
  async (directory) => {
    using file = new TestFile(`${directory}/file.db`);
    await file.commit();
    using reader = new DatabaseSync(file.path);
    reader.exec("BEGIN; SELECT count(*) FROM sqlite_schema");
    await file.fill();
    file.copyAll();
    for (let count = 0; count < 10; count++) await file.commit();
    const count = countOf(file.rows);
    file.rows.close();
    assertCommits(file.path, count);
  },
);

directoryTest(
  "WriteAheadLog: commits make the checkpoints if the checkpointer fails or is lost",
  async (directory) => {
    for (const state of ["failed", "absent"] as const) {
      using file = new TestFile(`${directory}/${state}.db`);
      await file.fill();
      const { fileBytes, walBytes } = file;
      file.checkpointer.end(state);
      await file.commit();
      assertGreater(file.fileBytes, fileBytes);
      for (let count = 0; count < 5; count++) await file.commit();
      assertLess(file.walBytes, walBytes + 2 * ROW_BYTES);
    }
  },
);

directoryTest(
  "WriteAheadLog: blocking commits restart the log without waiting for a late checkpointer",
  async (directory) => {
    using file = new TestFile(`${directory}/file.db`);
    await file.synced();
    for (let count = 0; count < 100; count++) commitRow(file.rows, ROW_BYTES);
    assertLess(file.walBytes, LIMIT_BYTES * 1.2);
    file.rows.close();
    assertCommits(file.path, 100);
  },
);

directoryTest(
  "WriteAheadLog: no commit waits for the copy of a long entry, and later commits don't use its room",
  async (directory) => {
    using file = new TestFile(`${directory}/file.db`);
    await file.synced();
    appendRows(file.rows, LONG_ENTRY_ROWS);
    const { fileBytes } = file;
    file.rows.commits.commitInBackground();
    await file.commit();
    assertEquals([file.checkpointer.begun, file.fileBytes], [1, fileBytes]);
    const { walBytes } = file;
    for (let count = 0; count < 50; count++) {
      file.copyAll();
      await file.commit();
    }
    assertLess(file.walBytes, walBytes + LIMIT_BYTES);
    file.rows.close();
    assertCommits(file.path, LONG_ENTRY_ROWS + 51);
  },
);

directoryTest(
  "SqliteRows: after an I/O error in a read, no later change reaches the file",
  (directory) => {
    const path = `${directory}/file.db`;
    const writer = new SqliteRows({ path: `${path}.first` });
    for (let count = 0; count < 10; count++) commitRow(writer, 50_000);
    // A connection that has written the first row might still have that row in its cache.
    for (const end of ["", "-wal"]) {
      Deno.copyFileSync(`${path}.first${end}`, path + end);
    }
    writer.close();
    const rows = new SqliteRows({ path });
    appendRows(rows, 1000);
    // A short read of the log is an I/O error, after which SQLite rolls back the open transaction.
    const log = Deno.readFileSync(`${path}-wal`);
    Deno.truncateSync(`${path}-wal`);
    assertThrows(() => rows.readVersion(1), DkvError);
    Deno.writeFileSync(`${path}-wal`, log);
    const { code } = assertThrows(
      () => rows.commits.commitBlocking(),
      DkvError,
    );
    rows.abandon();
    assertCommits(path, 10);
    assertEquals(code, "DISK_FAILED");
  },
);

directoryTest(
  "SqliteRows: waits for the checkpointer before a checkpoint and before closing",
  async (directory) => {
    using file = new TestFile(`${directory}/file.db`);
    const { checkpointer, rows } = file;
    await file.synced();
    const begin = () => {
      while (checkpointer.state === "idle") commitRow(rows, ROW_BYTES);
      return checkpointer.settled;
    };
    const settled = begin();
    rows.commits.checkpoint();
    assertEquals(checkpointer.settled, settled + 1);

    begin();
    file.rows.close();
    assertEquals(checkpointer.state, "absent");
  },
);

directoryTest(
  "WriteAheadLog: the read before a commit covers added, removed and moved rows",
  (directory) => {
    const path = `${directory}/file.db`;
    const rows = new SqliteRows({ path, walBytes: 100 * LIMIT_BYTES });
    const { commits, file: { wal } } = rows;
    const remove = (from: number, step: number) => {
      for (let position = from; position <= 10_000; position += step) {
        rows.removeVersions([position], () => {});
      }
    };
    const changes = {
      "a large value": () => addRow(rows, ROW_BYTES),
      "many rows": () => appendRows(rows, 20_000),
      "scattered removals": () => remove(1, 100),
      "all removals": () => {
        for (let from = 2; from <= 100; from++) remove(from, 100);
      },
      "moved pages": () => commits.shrink(256),
    };
    for (const [name, change] of Object.entries(changes)) {
      change();
      const { expectedPages } = commits, { roomBytes } = wal;
      commits.commitBlocking();
      const pages = (roomBytes - wal.roomBytes) / PAGE_BYTES;
      assertGreater(pages, 1, name);
      assertLess(pages, expectedPages, name);
    }
    rows.close();
  },
);

/** Each brings a file to one of the moments around the restart of its log. */
const MOMENTS: Record<string, (file: TestFile) => Promise<void>> = {
  "is empty, and must restart": async ({ rows }) => {
    await walSynced(rows);
    rows.commits.checkpoint();
  },
  "is being synced": async ({ rows }) => {
    await walSynced(rows);
    addRow(rows, ROW_BYTES);
    rows.commits.commitInBackground();
  },
  "is draining": (file) => file.fill(),
  "is being read": async (file) => {
    await file.commit();
    file.rows.commits.prepare();
    assert(file.rows.file.wal.isReading);
  },
  "is restarting": async (file) => {
    await file.fill();
    await file.restart();
    assert(file.rows.file.wal.isSyncing);
  },
};

for (const [moment, reach] of Object.entries(MOMENTS)) {
  needs(
    ["read", "write", "mount"],
    `WriteAheadLog: no row is lost if the disk fills while the log ${moment}`,
    async () => {
      for (const reserveBytes of [0, 4 * LIMIT_BYTES]) {
        await using dir = await tempDir();
        const bytes = 12 * LIMIT_BYTES;
        using disks = new SmallDisks(dir.path, { ids: ["a"], bytes });
        const path = disks.dataDir("a");
        const reserve = new DiskReserve(`${path}.reserve`, reserveBytes);
        reserve.refill();
        let count;
        {
          using file = new TestFile(path, reserve);
          const { commits } = file.rows;
          await reach(file);
          count = countOf(file.rows);
          disks.addBallast("a", 0);
          // These rows are more than the log's file can take without growing.
          for (let at = 0; at < 2 * LIMIT_BYTES; at += ROW_BYTES) {
            await file.commitOnFullDisk();
            count++;
            if (commits.isPostponed) break;
          }
          assertEquals(commits.isPostponed, reserveBytes === 0);
          disks.dropBallast("a");
          commits.checkpoint();
          assertEquals(commits.full, false);
          commits.continueRestart();
          await file.commit();
        }
        assertCommits(path, count + 1);
      }
    },
    { ignore: !mayMount() },
  );
}
