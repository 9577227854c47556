/** The copies of SQLite files, with and without a worker. */

import { assertEquals } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { ObsoleteFiles } from "../../../cluster/disk/obsolete_files.ts";
import {
  SMALL_FILE_BYTES,
  SnapshotWorkers,
} from "../../../cluster/disk/snapshots.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";
import { directoryTest } from "../../harness/needs.ts";
import { countWorkers } from "../../harness/workers.ts";

const configuration = simpleConfiguration(["node1"]);

for (const [bytes, starts] of [[MIB, 0], [SMALL_FILE_BYTES, 1]] as const) {
  directoryTest(
    `snapshots: a copy of ${bytes} bytes has what is committed, and starts ${starts} workers`,
    async (directory) => {
      using cleanup = new DisposableStack();
      const open = (path: string) =>
        cleanup.adopt(new SqliteRows({ path }), (rows) => rows.abandon());
      const path = `${directory}/a.db`, rows = open(path);
      const start = { padding: "x".repeat(bytes) };
      rows.save("start", start);
      rows.save("store", { ...EMPTY_STATE, appliedIndex: 7, appliedTerm: 2 });
      rows.commits.commitBlocking();
      rows.save("store", { ...EMPTY_STATE, appliedIndex: 8, appliedTerm: 2 });

      using started = countWorkers("snapshot_worker");
      const workers = new SnapshotWorkers(new ObsoleteFiles());
      cleanup.defer(() => workers.close());
      const copy = await workers.copy(path, configuration);
      assertEquals(started.count, starts);
      assertEquals(copy.meta, { index: 7, term: 2, configuration });
      const copied = open(copy.path);
      copied.verify();
      assertEquals(copied.saved("start"), start);
    },
  );
}
