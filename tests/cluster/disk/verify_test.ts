import {
  assertEquals,
  assertGreater,
  assertLess,
  assertThrows,
} from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { NO_BYTES, Reader } from "../../../base/encoding/protobuf.ts";
import { DkvError } from "../../../base/errors.ts";
import { KIB } from "../../../base/limits.ts";
import { fileBytes } from "../../../cluster/disk/free_space.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { verifyLiveFile } from "../../../cluster/disk/verify.ts";
import {
  cancelWork,
  newCancelFlag,
  pauseAfterSteps,
} from "../../../cluster/disk/worker_throttle.ts";
import { readMessageHead } from "../../../proto/generated/entry.ts";
import { directoryTest } from "../../harness/needs.ts";
import { versionAt } from "./sqlite_rows.ts";

const VALUE = new Uint8Array(8 * KIB);
const EMPTY_HEAD = readMessageHead(new Reader(NO_BYTES, "test", "MALFORMED"));

function headOf(number: number) {
  return { ...EMPTY_HEAD, number, queue: "q", bodyBytes: VALUE.length };
}

/** A second connection to a file, which calls `meanwhile` before each query for many rows. */
function interleaved(path: string, meanwhile: () => void): DatabaseSync {
  const db = new DatabaseSync(path, { readOnly: true });
  const prepare = db.prepare.bind(db);
  db.prepare = (text) => {
    const statement = prepare(text);
    const all = statement.all.bind(statement);
    return Object.assign(statement, {
      all(...values: number[]) {
        meanwhile();
        return all(...values);
      },
    });
  };
  return db;
}

directoryTest(
  "verify: commits of the node don't look like damage, and its log can shrink meanwhile",
  (directory) => {
    const path = `${directory}/g1.db`;
    using stack = new DisposableStack();
    const rows = stack.adopt(
      new SqliteRows({ path }),
      (rows) => rows.abandon(),
    );
    for (let number = 1; number <= 100; number++) {
      rows.appendVersion(versionAt(number, VALUE));
      rows.messages.putHead(headOf(number));
      rows.messages.putPart(number, "body", VALUE);
    }
    rows.commits.commitBlocking();
    let removed = 0;
    const walSizes: number[] = [];
    using db = interleaved(path, () => {
      rows.messages.remove(headOf(++removed));
      rows.commits.checkpoint();
      walSizes.push(fileBytes(`${path}-wal`));
    });
    verifyLiveFile(db, path);
    assertGreater(removed, 3);
    assertEquals(walSizes.at(-1), 0);

    rows.messages.putHead(headOf(101));
    rows.commits.commitBlocking();
    const { code } = assertThrows(() => verifyLiveFile(db, path), DkvError);
    assertEquals(code, "DATA_CORRUPT");
  },
);

directoryTest(
  "verify: it pauses outside of transactions, can be cancelled, and covers the vote",
  (directory) => {
    const path = `${directory}/g1.db`;
    new SqliteRows({ path }).close();
    using db = new DatabaseSync(path);
    db.exec("INSERT INTO state VALUES ('hard', '{}', 0)");
    const flag = newCancelFlag();
    const pauseWorker = pauseAfterSteps(flag);
    const pause = () => {
      assertEquals(db.isTransaction, false);
      return pauseWorker();
    };
    assertThrows(() => verifyLiveFile(db, path, { pause }), DkvError, '"hard"');
    db.exec("ROLLBACK");
    cancelWork(flag);
    verifyLiveFile(db, path, { pause });
  },
);

directoryTest(
  "verify: it ends although the node writes faster than it reads",
  (directory) => {
    const path = `${directory}/g1.db`;
    using stack = new DisposableStack();
    const rows = stack.adopt(
      new SqliteRows({ path }),
      (rows) => rows.abandon(),
    );
    let [position, writes] = [0, 0];
    const write = () => {
      assertLess(++writes, 40, "The verification chases the writes");
      for (let count = 0; count < 150; count++) {
        rows.appendVersion(versionAt(++position, VALUE));
      }
      rows.commits.commitBlocking();
      return true;
    };
    write();
    using db = new DatabaseSync(path, { readOnly: true });
    verifyLiveFile(db, path, { pause: write });
  },
);
