import { existsSync } from "node:fs";
import { DatabaseSync } from "node:sqlite";
import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import {
  CheckpointThread,
  IDLE,
  WORKING,
} from "../../../cluster/disk/checkpointer.ts";
import type { DkvError } from "../../../base/errors.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { DiskReserve } from "../../../cluster/disk/reserve.ts";
import type { Checkpointer } from "../../../cluster/disk/wal.ts";
import { eventually } from "../../harness/cluster.ts";
import { directoryTest, needs, tempDir } from "../../harness/needs.ts";
import { assertCommits, commitRow, countOf } from "./sqlite_rows.ts";
import { mayMount, SmallDisks } from "../../harness/small_disks.ts";

const MIB = 1024 * 1024;
const threads: CheckpointThread[] = [];
Deno.test.afterEach(() => threads.splice(0).forEach((thread) => thread.end()));

/** A checkpointer, with the problems and losses that it has reported. */
function observed(workerScript?: string) {
  const url = `data:text/javascript,${encodeURIComponent(workerScript ?? "")}`;
  const startWorker = () => new Worker(url, { type: "module" });
  const problems: DkvError[] = [];
  const lost: string[] = [];
  const thread = new CheckpointThread({
    onProblem: (error) => problems.push(error),
    onLost: (reason) => lost.push(reason),
    ...workerScript === undefined ? {} : { startWorker },
  });
  threads.push(thread);
  return { thread, checkpointer: thread.forFile(), problems, lost };
}

function commit(rows: SqliteRows): void {
  commitRow(rows, 8000);
}

/** Commits until the log has grown by the part that starts the checkpointer. */
function commitUntilBegun(
  rows: SqliteRows,
  checkpointer: Checkpointer,
): void {
  assertEquals(checkpointer.state, "idle");
  while (checkpointer.state === "idle") commit(rows);
}

async function idle(checkpointer: Checkpointer): Promise<void> {
  await eventually(
    "the checkpoint ends",
    () => checkpointer.state !== "working",
  );
}

/** The frames in a write-ahead log, and how many of them are in the file. */
function framesOf(path: string) {
  using db = new DatabaseSync(path);
  const row = db.prepare("PRAGMA wal_checkpoint(NOOP)").get();

  return row as { log: number; checkpointed: number };
}

directoryTest(
  "CheckpointThread: copies committed pages while a transaction is open",
  async (directory) => {
    const path = `${directory}/group.db`;
    const { checkpointer, problems } = observed();
    const rows = new SqliteRows({ path, checkpointer });
    const ended = Promise.withResolvers();
    rows.file.onWalProgress = ended.resolve;
    commitUntilBegun(rows, checkpointer);
    await ended.promise;
    assertEquals(checkpointer.state, "idle");
    const { log, checkpointed } = framesOf(path);
    assert(checkpointed > 0, `${checkpointed} of ${log} frames`);
    assertEquals(log, checkpointed, "nothing was committed since");
    assertEquals(problems, []);
    const count = countOf(rows);
    rows.close();
    assertEquals(checkpointer.state, "absent");
    assertCommits(path, count);
  },
);

directoryTest(
  "CheckpointThread: a crash during a checkpoint loses no commit",
  (directory) => {
    const path = `${directory}/group.db`;
    const { checkpointer } = observed();
    const rows = new SqliteRows({ path, checkpointer });
    let working = 0;
    let framesBefore = 0;
    let isAnew = false;
    for (let copies = 0; copies < 2000; copies++) {
      if (working >= 5 && isAnew) break;
      commit(rows);
      const copy = `${directory}/copy.db`;
      // The files as a crash would leave them now. The worker only writes to the original.
      Deno.copyFileSync(path, copy);
      Deno.copyFileSync(`${path}-wal`, `${copy}-wal`);
      if (checkpointer.state === "working") working++;
      const { log } = framesOf(path);
      isAnew ||= log < framesBefore;
      framesBefore = log;
      assertCommits(copy, countOf(rows));
    }
    assert(working >= 5, `${working} copies while the worker was running`);
    assert(isAnew, "the log never began anew");
    rows.close();
  },
);

directoryTest(
  "CheckpointThread: the disk can be closed during a checkpoint",
  (directory) => {
    for (const end of ["close", "abandon"] as const) {
      const path = `${directory}/${end}.db`;
      const { checkpointer, lost, problems } = observed();
      const rows = new SqliteRows({ path, checkpointer });
      commitUntilBegun(rows, checkpointer);
      // The worker has hardly started.
      const count = countOf(rows);
      rows[end]();
      assertEquals(checkpointer.state, "absent");
      assertCommits(path, count);
      assertEquals([lost, problems], [[], []]);
    }
  },
);

directoryTest(
  "CheckpointThread: settling and closing wait for a checkpoint that the worker has begun",
  async (directory) => {
    const path = `${directory}/group.db`;
    const slow = `onmessage = ({ data: { path, state } }) => {
      Atomics.store(state, 0, ${WORKING});
      Deno.writeTextFileSync(path, "begun");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
      Deno.writeTextFileSync(path, "copied");
      Atomics.store(state, 0, ${IDLE});
      Atomics.notify(state, 0);
    };`;
    const { checkpointer, lost } = observed(slow);
    for (const end of ["settle", "close"] as const) {
      checkpointer.begin(path);
      await eventually("the worker has begun", () => existsSync(path));
      checkpointer[end]();
      assertEquals(Deno.readTextFileSync(path), "copied");
      Deno.removeSync(path);
    }
    assertEquals(lost, []);
  },
);

directoryTest(
  "CheckpointThread: settling takes back a request that the worker hasn't begun",
  (directory) => {
    // This worker never gets to the request, like a worker that is busy with another file.
    const { checkpointer, lost } = observed("onmessage = () => {};");
    checkpointer.begin(`${directory}/group.db`);
    assertEquals(checkpointer.state, "working");
    checkpointer.settle();
    assertEquals([checkpointer.state, lost], ["idle", []]);
  },
);

directoryTest(
  "CheckpointThread: the worker skips a request that was taken back",
  async (directory) => {
    const { thread, checkpointer } = observed();
    const state = new Int32Array(new SharedArrayBuffer(4)).fill(IDLE);
    thread.begin({ path: `${directory}/deleted.db`, state }, () => {});
    checkpointer.begin(`${directory}/group.db`);
    await idle(checkpointer);
    // The worker creates each file that it opens.
    const names = [...Deno.readDirSync(directory)].map(({ name }) => name);
    assertEquals(names, ["group.db"]);
  },
);

directoryTest(
  "CheckpointThread: reports a damaged file; the next commit handles one that can't be opened",
  async (directory) => {
    const damaged = `${directory}/damaged.db`;
    Deno.writeFileSync(damaged, new Uint8Array(8192).fill(7));
    const cases = [
      { path: damaged, codes: ["DATA_CORRUPT"] },
      { path: `${directory}/no-such-folder/group.db`, codes: [] },
    ];
    for (const { path, codes } of cases) {
      const { checkpointer, problems } = observed();
      checkpointer.begin(path);
      // The worker reports the problem before it stores the state.
      await eventually(
        "the checkpoint has failed",
        () =>
          problems.length >= codes.length && checkpointer.state === "failed",
      );
      assertEquals(problems.map((problem) => problem.code), codes);
      for (const { message } of problems) assertStringIncludes(message, path);
      checkpointer.close();
    }
  },
);

directoryTest(
  "CheckpointThread: commits make the checkpoints if the worker cannot run",
  async (directory) => {
    const path = `${directory}/group.db`;
    const { checkpointer, lost, problems } = observed(
      "throw new Error('no worker')",
    );
    const rows = new SqliteRows({ path, checkpointer });
    const ended = Promise.withResolvers();
    rows.file.onWalProgress = ended.resolve;
    commitUntilBegun(rows, checkpointer);
    await ended.promise; // A commit that waits for the checkpointer would otherwise wait on.
    assertStringIncludes(lost[0] ?? "", "no worker");
    assertEquals([checkpointer.state, problems], ["absent", []]);
    const { size } = Deno.statSync(path);
    for (let commits = 0; commits < 200; commits++) commit(rows);
    assert(Deno.statSync(path).size > size + MIB / 2);
    rows.close();
  },
);

needs(
  ["read", "write", "mount"],
  "CheckpointThread: reports a full disk, and recovers when it has space",
  async () => {
    await using dir = await tempDir();
    using disks = new SmallDisks(dir.path, { ids: ["a"], bytes: 24 * MIB });
    await Deno.mkdir(disks.dataDir("a"));
    const path = `${disks.dataDir("a")}/group.db`;
    const { checkpointer, problems } = observed();
    const reserve = new DiskReserve(`${path}.reserve`, 8 * MIB);
    reserve.refill();
    const rows = new SqliteRows({ path, reserve, checkpointer });
    // The log grows first, so that only the file itself lacks space.
    Deno.writeFileSync(`${path}-wal`, new Uint8Array(8 * MIB), {
      append: true,
    });
    disks.addBallast("a", 0);
    commitUntilBegun(rows, checkpointer);
    await idle(checkpointer);
    assertEquals(checkpointer.state, "failed");
    commit(rows);
    assertEquals([checkpointer.state, rows.commits.full], ["idle", true]);
    // The next commit lets the file grow into the reserve, and frees the space of the log.
    commit(rows);
    assertEquals([checkpointer.state, rows.commits.full], ["idle", false]);
    assertEquals(Deno.statSync(`${path}-wal`).size, 0);
    for (let commits = 0; commits < 100; commits++) commit(rows);
    assertEquals(rows.commits.exhausted, false);
    disks.dropBallast("a");
    rows.commits.checkpoint();
    assertEquals(rows.commits.full, false);
    commitUntilBegun(rows, checkpointer);
    await idle(checkpointer);
    assertEquals([checkpointer.state, problems], ["idle", []]);
    const count = countOf(rows);
    rows.close();
    assertCommits(path, count);
  },
  { ignore: !mayMount() },
);
