import { assert, assertEquals, assertLess, assertThrows } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../../../base/errors.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type { Checkpointer } from "../../../cluster/disk/wal.ts";
import { directoryTest } from "../../harness/needs.ts";
import {
  appendRows,
  assertCommits,
  commitRow,
  countOf,
} from "./sqlite_rows.ts";

/** The limit of a log without a reserve. */
const LIMIT_BYTES = 2 * 1024 * 1024;
const COMMITS_MAX = 5000;
const LONG_ENTRY_ROWS = 100_000;

/** A checkpointer that enters the state `next` when it is started. */
class FakeCheckpointer implements Checkpointer {
  state: Checkpointer["state"] = "idle";
  begun = 0;
  settled = 0;
  readonly #next: Checkpointer["state"];

  constructor(next: Checkpointer["state"]) {
    this.#next = next;
  }

  begin(): void {
    assertEquals(this.state, "idle");
    this.begun++;
    this.state = this.#next;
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

/** A SQLite file that receives small commits. */
class TestFile implements Disposable {
  readonly rows: SqliteRows;
  readonly path: string;

  constructor(path: string, checkpointer: Checkpointer) {
    this.path = path;
    this.rows = new SqliteRows({ path, checkpointer });
  }

  commit(): void {
    commitRow(this.rows, 2000);
  }

  commitUntil(what: string, isReached: () => boolean): void {
    for (let commits = 0; commits < COMMITS_MAX; commits++) {
      if (isReached()) return;
      this.commit();
    }
    throw new Error(`After ${COMMITS_MAX} commits, still waiting for: ${what}`);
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
  "WriteAheadLog: leaves copying to the checkpointer, and restarts when everything is copied",
  (directory) => {
    const checkpointer = new FakeCheckpointer("working");
    /** Copies as the worker does, while the next transaction is open. */
    const copy = (path: string) => {
      if (checkpointer.state !== "working") return;
      using db = new DatabaseSync(path);
      db.exec("PRAGMA wal_checkpoint(PASSIVE)");

      checkpointer.state = "idle";
    };
    using file = new TestFile(`${directory}/file.db`, checkpointer);
    file.commitUntil("the checkpointer starts", () => checkpointer.begun > 0);
    assert(file.walBytes < LIMIT_BYTES / 3, `${file.walBytes} bytes`);
    assertEquals(checkpointer.settled, 0);
    file.commitUntil("a commit copies the rest", () => {
      copy(file.path);
      return checkpointer.settled > 0;
    });
    const most = file.walBytes;
    assert(most >= LIMIT_BYTES && most < LIMIT_BYTES * 1.2, `${most} bytes`);
    const { begun } = checkpointer;
    assert(begun >= 3 && begun <= 5, `started ${begun} times`);
    file.commitUntil("a commit copies the rest again", () => {
      copy(file.path);
      return checkpointer.settled > 1;
    });
    assert(file.walBytes < most * 1.05, `${most}, ${file.walBytes}`);
    assert(checkpointer.begun > begun);
    const count = countOf(file.rows);
    file.rows.close();
    assertCommits(file.path, count);
  },
);

directoryTest(
  "WriteAheadLog: a commit waits for a checkpointer that is late, and copies the rest",
  (directory) => {
    const checkpointer = new FakeCheckpointer("working");
    using file = new TestFile(`${directory}/file.db`, checkpointer);
    const { fileBytes } = file;
    file.commitUntil("a commit waits for the checkpointer", () => {
      if (checkpointer.settled === 0) assertEquals(file.fileBytes, fileBytes);
      return checkpointer.settled > 0;
    });
    const { walBytes } = file;
    assert(
      walBytes > LIMIT_BYTES * 1.2 && walBytes < LIMIT_BYTES * 1.3,
      `${walBytes} bytes`,
    );
    assert(file.fileBytes > fileBytes);
    // The log has restarted, and its first part is small again.
    assertEquals([checkpointer.state, checkpointer.begun], ["idle", 1]);
    file.commitUntil("the checkpointer starts", () => checkpointer.begun === 2);
    assertEquals(file.walBytes, walBytes);
  },
);

directoryTest(
  "WriteAheadLog: the checkpointer copies the backlog that a long reader leaves",
  (directory) => {
    const checkpointer = new FakeCheckpointer("idle");
    using file = new TestFile(`${directory}/file.db`, checkpointer);
    using reader = new DatabaseSync(file.path);
    reader.exec("BEGIN; SELECT count(*) FROM sqlite_schema");
    while (file.walBytes < 3 * LIMIT_BYTES) commitRow(file.rows, 60_000);
    reader.exec("COMMIT");
    const { fileBytes } = file;
    const { begun } = checkpointer;
    while (checkpointer.begun === begun && file.fileBytes === fileBytes) {
      commitRow(file.rows, 60_000);
    }
    assertEquals(file.fileBytes, fileBytes, "a commit has copied the backlog");
    // Once the checkpointer has copied the backlog, the log restarts.
    reader.exec("PRAGMA wal_checkpoint(PASSIVE)");
    const { walBytes } = file;
    for (let count = 0; count < 10; count++) commitRow(file.rows, 60_000);
    assertLess(file.walBytes, walBytes + 3 * 60_000);
  },
);

directoryTest(
  "WriteAheadLog: no commit waits while the checkpointer syncs the backlog that it has copied",
  (directory) => {
    const checkpointer = new FakeCheckpointer("idle");
    using file = new TestFile(`${directory}/file.db`, checkpointer);
    using reader = new DatabaseSync(file.path);
    reader.exec("BEGIN; SELECT count(*) FROM sqlite_schema");
    while (file.walBytes < 2 * LIMIT_BYTES) commitRow(file.rows, 60_000);
    reader.exec("COMMIT");
    checkpointer.state = "working";
    reader.exec("PRAGMA wal_checkpoint(PASSIVE)");
    const { settled } = checkpointer;
    commitRow(file.rows, 60_000);
    assertEquals(checkpointer.settled, settled);
  },
);

directoryTest(
  "WriteAheadLog: a commit makes the checkpoint that the checkpointer could not make",
  (directory) => {
    const checkpointer = new FakeCheckpointer("failed");
    using file = new TestFile(`${directory}/file.db`, checkpointer);
    const { fileBytes } = file;
    file.commitUntil("the checkpointer starts", () => checkpointer.begun === 1);
    assertEquals(file.fileBytes, fileBytes);
    file.commit();
    assert(file.fileBytes > fileBytes);
    assertEquals([checkpointer.state, checkpointer.settled], ["idle", 1]);
  },
);

directoryTest(
  "WriteAheadLog: commits make the checkpoints if the checkpointer is absent",
  (directory) => {
    const checkpointer = new FakeCheckpointer("absent");
    using file = new TestFile(`${directory}/file.db`, checkpointer);
    const { fileBytes } = file;
    file.commitUntil(
      "a commit makes a checkpoint",
      () => file.fileBytes > fileBytes,
    );
    const { walBytes } = file;
    assert(walBytes >= LIMIT_BYTES && walBytes < LIMIT_BYTES * 1.2);
    assertEquals(checkpointer.begun, 1);
  },
);

directoryTest(
  "SqliteRows: the commit of a long entry leaves the copy of its pages to the checkpointer",
  (directory) => {
    const checkpointer = new FakeCheckpointer("working");
    using file = new TestFile(`${directory}/file.db`, checkpointer);
    appendRows(file.rows, LONG_ENTRY_ROWS);
    const { fileBytes } = file;
    file.rows.commits.commit();
    file.commit();
    assertEquals([checkpointer.begun, checkpointer.settled], [1, 0]);
    assertEquals(file.fileBytes, fileBytes);
    // The extra room was for that commit only.
    file.rows.commits.checkpoint();
    const { settled } = checkpointer;
    let commits = 0;
    file.commitUntil("a commit waits", () => {
      commits++;
      return checkpointer.settled > settled;
    });
    assert(commits * 2000 < LIMIT_BYTES, `${commits} commits`);
    file.rows.close();
    assertCommits(file.path, LONG_ENTRY_ROWS + commits);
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
    const { code } = assertThrows(() => rows.commits.commit(), DkvError);
    rows.abandon();
    assertCommits(path, 10);
    assertEquals(code, "DISK_FAILED");
  },
);

directoryTest(
  "SqliteRows: once the checkpointer has copied a long entry, later commits don't use its room",
  (directory) => {
    const path = `${directory}/file.db`;
    const checkpointer = new FakeCheckpointer("idle");
    using file = new TestFile(path, checkpointer);
    appendRows(file.rows, LONG_ENTRY_ROWS);
    file.rows.commits.commit();
    const { walBytes } = file;
    const worker = new DatabaseSync(path);
    // Each commit leaves more than a small remainder.
    for (let count = 0; count < 100; count++) {
      worker.exec("PRAGMA wal_checkpoint(PASSIVE)");
      commitRow(file.rows, 60_000);
    }
    worker.close();
    assertLess(file.walBytes, walBytes + LIMIT_BYTES);
  },
);

directoryTest(
  "SqliteRows: waits for the checkpointer before a checkpoint, a replacement and closing",
  (directory) => {
    const checkpointer = new FakeCheckpointer("working");
    using file = new TestFile(`${directory}/file.db`, checkpointer);
    const { rows } = file;
    const begin = () => {
      const { begun } = checkpointer;
      file.commitUntil(
        "the checkpointer starts",
        () => checkpointer.begun > begun,
      );
      return checkpointer.settled;
    };
    let settled = begin();
    rows.commits.checkpoint();
    assertEquals(checkpointer.settled, settled + 1);

    using other = new TestFile(
      `${directory}/other.db`,
      new FakeCheckpointer("idle"),
    );
    other.commit();
    settled = begin();
    rows.replaceWith(other.rows);
    assertEquals(checkpointer.settled, settled + 1);
    assertEquals(countOf(rows), 1);

    begin();
    file.rows.close();
    assertEquals(checkpointer.state, "absent");
  },
);
