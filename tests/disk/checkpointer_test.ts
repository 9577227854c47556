import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { CheckpointThread } from "../../cluster/disk/checkpointer.ts";
import type { DkvError } from "../../base/errors.ts";
import { SqliteRows } from "../../cluster/disk/sqlite.ts";
import { DiskReserve } from "../../cluster/disk/reserve.ts";
import type { Checkpointer } from "../../cluster/disk/wal.ts";
import { eventually } from "../harness/cluster.ts";
import { has, needs, tempDir } from "../harness/needs.ts";
import { commitRow, countOf } from "./sqlite_rows.ts";
import { mayMount, SmallDisks } from "../harness/small_disks.ts";

const MIB = 1024 * 1024;
const threads: CheckpointThread[] = [];
Deno.test.afterEach(() => threads.splice(0).forEach((thread) => thread.end()));

/** A checkpointer, with the problems and losses that it has reported. */
function observed(startWorker?: () => Worker) {
  const problems: DkvError[] = [];
  const lost: string[] = [];
  const thread = new CheckpointThread({
    onProblem: (error) => problems.push(error),
    onLost: (reason) => lost.push(reason),
    ...startWorker === undefined ? {} : { startWorker },
  });
  threads.push(thread);
  return { checkpointer: thread.forFile(), problems, lost };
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
async function framesOf(path: string) {
  const { DatabaseSync } = await import("node:sqlite");
  const db = new DatabaseSync(path);
  const row = db.prepare("PRAGMA wal_checkpoint(NOOP)").get();
  db.close();
  return row as { log: number; checkpointed: number };
}

needs(
  ["read", "write"],
  "CheckpointThread: copies committed pages while a transaction is open",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/group.db`;
    const { checkpointer, problems } = observed();
    const rows = new SqliteRows({ path, checkpointer });
    commitUntilBegun(rows, checkpointer);
    await idle(checkpointer);
    assertEquals(checkpointer.state, "idle");
    const { log, checkpointed } = await framesOf(path);
    assert(checkpointed > 0, `${checkpointed} of ${log} frames`);
    assertEquals(log, checkpointed, "nothing was committed since");
    assertEquals(problems, []);
    const count = countOf(rows);
    rows.close();
    assertEquals(checkpointer.state, "absent");
    const again = new SqliteRows({ path });
    assertEquals(countOf(again), count);
    again.close();
  },
);

needs(
  ["read", "write"],
  "CheckpointThread: a crash during a checkpoint loses no commit",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/group.db`;
    const { checkpointer } = observed();
    const rows = new SqliteRows({ path, checkpointer });
    let working = 0;
    let framesBefore = 0;
    let isAnew = false;
    for (let copies = 0; copies < 2000; copies++) {
      if (working >= 5 && isAnew) break;
      commit(rows);
      const copy = `${dir.path}/copy.db`;
      // The files as a crash would leave them now. The worker only writes to the original.
      Deno.copyFileSync(path, copy);
      Deno.copyFileSync(`${path}-wal`, `${copy}-wal`);
      if (checkpointer.state === "working") working++;
      const { log } = await framesOf(path);
      isAnew ||= log < framesBefore;
      framesBefore = log;
      const after = new SqliteRows({ path: copy });
      assertEquals(countOf(after), countOf(rows));
      after.verify();
      after.abandon();
    }
    assert(working >= 5, `${working} copies while the worker was running`);
    assert(isAnew, "the log never began anew");
    rows.close();
  },
);

needs(
  ["read", "write"],
  "CheckpointThread: the disk can be closed during a checkpoint",
  async () => {
    await using dir = await tempDir();
    for (const end of ["close", "abandon"] as const) {
      const path = `${dir.path}/${end}.db`;
      const { checkpointer, lost, problems } = observed();
      const rows = new SqliteRows({
        path,
        checkpointer,
      });
      commitUntilBegun(rows, checkpointer);
      // The worker has hardly started.
      const count = countOf(rows);
      rows[end]();
      assertEquals(checkpointer.state, "absent");
      const again = new SqliteRows({ path });
      assertEquals(countOf(again), count);
      again.verify();
      again.close();
      assertEquals([lost, problems], [[], []]);
    }
  },
);

needs(
  ["read", "write"],
  "CheckpointThread: settling and closing wait for the worker",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/group.db`;
    const slow = `onmessage = ({ data: { path, state } }) => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
      Deno.writeTextFileSync(path, "copied");
      Atomics.store(state, 0, 0);
      Atomics.notify(state, 0);
    };`;
    const { checkpointer, lost } = observed(() =>
      new Worker(`data:text/javascript,${encodeURIComponent(slow)}`, {
        type: "module",
      })
    );
    checkpointer.begin(path);
    checkpointer.settle();
    assertEquals(Deno.readTextFileSync(path), "copied");
    Deno.removeSync(path);
    checkpointer.begin(path);
    checkpointer.close();
    assertEquals(Deno.readTextFileSync(path), "copied");
    assertEquals(lost, []);
  },
);

needs(
  ["read", "write"],
  "CheckpointThread: reports a damaged file; the next commit handles one that can't be opened",
  async () => {
    await using dir = await tempDir();
    const damaged = `${dir.path}/damaged.db`;
    Deno.writeFileSync(damaged, new Uint8Array(8192).fill(7));
    const cases = [
      { path: damaged, codes: ["DATA_CORRUPT"] },
      { path: `${dir.path}/no-such-folder/group.db`, codes: [] },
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

needs(
  ["read", "write"],
  "CheckpointThread: commits make the checkpoints if the worker cannot run",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/group.db`;
    const { checkpointer, lost, problems } = observed(() =>
      new Worker("data:text/javascript,throw new Error('no worker')", {
        type: "module",
      })
    );
    const rows = new SqliteRows({ path, checkpointer });
    commitUntilBegun(rows, checkpointer);
    await eventually("the loss is reported", () => lost.length > 0);
    assertStringIncludes(lost[0] ?? "", "no worker");
    assertEquals([checkpointer.state, problems], ["absent", []]);
    const { size } = Deno.statSync(path);
    for (let commits = 0; commits < 200; commits++) commit(rows);
    assert(Deno.statSync(path).size > size + MIB / 2);
    rows.close();
  },
);

const name =
  "CheckpointThread: reports a full disk, and recovers when it has space";
if (has(["read", "write", "mount"]) && !mayMount()) {
  Deno.test.ignore(`${name} (ignored: needs permission to mount)`, () => {});
} else {
  needs(["read", "write", "mount"], name, async () => {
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
    assertEquals([checkpointer.state, rows.full], ["idle", true]);
    // Until the disk has space, it is not started again, and commits use the reserve.
    for (let commits = 0; commits < 100; commits++) commit(rows);
    assertEquals([checkpointer.state, rows.exhausted], ["idle", false]);
    disks.dropBallast("a");
    rows.checkpoint();
    assertEquals(rows.full, false);
    commitUntilBegun(rows, checkpointer);
    await idle(checkpointer);
    assertEquals([checkpointer.state, problems], ["idle", []]);
    const count = countOf(rows);
    rows.close();
    const again = new SqliteRows({ path });
    assertEquals(countOf(again), count);
    again.close();
  });
}
