import { assertEquals, assertRejects, fail } from "@std/assert";
import { SYSTEM_CLOCK } from "../../base/clock.ts";
import { Scheduler } from "../../base/scheduler.ts";
import { ObsoleteFiles } from "../../cluster/disk/obsolete_files.ts";
import { SqliteRows } from "../../cluster/disk/sqlite.ts";
import { SnapshotWorkers } from "../../cluster/disk/snapshots.ts";
import { Snapshots } from "../../cluster/snapshots.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import { EMPTY_STATE } from "../../store/rows.ts";
import { eventually } from "../harness/cluster.ts";
import { directoryTest } from "../harness/needs.ts";

directoryTest(
  "snapshots: a received file stays only while the replica may install it",
  async (path) => {
    const rows = new SqliteRows({ path: `${path}/source.db` });
    rows.save("store", { ...EMPTY_STATE, appliedIndex: 5, appliedTerm: 1 });
    rows.toSingleFile();
    rows.abandon();
    const bootstrap = simpleConfiguration(["a"]);
    const obsolete = new ObsoleteFiles();
    const workers = new SnapshotWorkers(obsolete);
    using cleanup = new DisposableStack();
    cleanup.defer(() => workers.close());
    const unused = () => fail("the replica only receives");
    const options = {
      bootstrap,
      files: { path, workers, obsolete },
      scheduler: new Scheduler(SYSTEM_CLOCK),
      sendSnapshot: unused,
      slots: new Map(),
      logger: { info: unused, warn: unused },
    };
    const diskAt = (appliedIndex: number) => ({
      path: `${path}/g1.db`,
      storeState: { appliedIndex },
      installSnapshot: unused,
    });
    const incoming = () =>
      [...Deno.readDirSync(path)].filter(({ name }) =>
        /^incoming.*db$/.test(name)
      );
    const caughtUp = { disk: diskAt(5) };
    for (const change of [caughtUp, { isHalted: true }]) {
      const replica = {
        group: {
          id: "g1",
          snapshotMessage: unused,
          snapshotSent: unused,
          hasSnapshotInInbox: false,
        },
        term: 1,
        disk: diskAt(4),
        isHalted: false,
        fail: unused,
      };
      const snapshots = new Snapshots(replica, options);
      const sink = snapshots.receive({
        index: 5,
        term: 1,
        configuration: bootstrap,
      });
      await sink.write(Deno.readFileSync(`${path}/source.db`));
      await sink.finish();
      assertEquals(incoming().length, 1);
      // A second file replaces the first, unless Raft may still install the first.
      const receiveAgain = async () => {
        const next = snapshots.receive({
          index: 5,
          term: 1,
          configuration: bootstrap,
        });
        await next.write(Deno.readFileSync(`${path}/source.db`));
        await next.finish().catch(async (error) => {
          await next.abort();
          throw error;
        });
      };
      replica.group.hasSnapshotInInbox = true;
      await assertRejects(receiveAgain, Error, "is being installed");
      replica.group.hasSnapshotInInbox = false;
      await receiveAgain();
      await eventually("one file is left", () => incoming().length === 1);
      Object.assign(replica, change);
      snapshots.discardObsolete();
      await eventually("the file is removed", () => incoming().length === 0);
    }
  },
);
