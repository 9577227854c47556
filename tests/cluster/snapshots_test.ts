import { assertEquals } from "@std/assert";
import { SYSTEM_CLOCK } from "../../base/clock.ts";
import { Scheduler } from "../../base/scheduler.ts";
import { SqliteRows } from "../../cluster/disk/sqlite.ts";
import { SnapshotWorkers } from "../../cluster/disk/snapshots.ts";
import type { HostedReplica } from "../../cluster/hosted_replica.ts";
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
    const workers = new SnapshotWorkers();
    using cleanup = new DisposableStack();
    cleanup.defer(() => workers.close());
    const scheduler = new Scheduler(SYSTEM_CLOCK);
    const options = { files: { path, workers }, scheduler, bootstrap };
    const incoming = () =>
      [...Deno.readDirSync(path)].filter(({ name }) =>
        /^incoming.*db$/.test(name)
      );
    const caughtUp = { disk: { storeState: { appliedIndex: 5 } } };
    for (const change of [caughtUp, { isHalted: true }]) {
      const replica = { disk: { storeState: { appliedIndex: 4 } } };
      const snapshots = new Snapshots(
        replica as HostedReplica,
        options as ConstructorParameters<typeof Snapshots>[1],
      );
      const sink = snapshots.receive({
        index: 5,
        term: 1,
        configuration: bootstrap,
      });
      await sink.write(Deno.readFileSync(`${path}/source.db`));
      await sink.finish();
      assertEquals(incoming().length, 1);
      Object.assign(replica, change);
      snapshots.discardObsolete();
      await eventually("the file is removed", () => incoming().length === 0);
    }
  },
);
