/** The lock of a data directory, the names of its open files, and their verification. */

import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { MIB } from "../../../base/limits.ts";
import { Logger } from "../../../base/monitoring/log.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { DataDirectory } from "../../../cluster/disk/data_directory.ts";
import { NodeMetrics } from "../../../cluster/monitoring/metrics.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { directoryTest } from "../../harness/needs.ts";

function openDirectory(path: string): DataDirectory {
  const logger = new Logger({ node: "node1", sink: () => {} });
  const times = new NodeMetrics().diskTimes;
  return new DataDirectory(path, { logger, times });
}

directoryTest(
  "data directory: it stays locked while the file of default isn't open, as during a snapshot",
  (path) => {
    const first = openDirectory(path);
    try {
      allSteps(first.load(() => true));
      const error = assertThrows(() => openDirectory(path).close(), DkvError);
      assertEquals(error.code, "CONFIG_INVALID");
    } finally {
      first.close();
    }
    openDirectory(path).close();
  },
);

/** Opens a directory with the replicas `default`, `g1`, `g2` … */
function openReplicas(path: string, count: number) {
  const cleanup = new DisposableStack();
  const files = cleanup.adopt(openDirectory(path), (files) => files.close());
  allSteps(files.load(() => true));
  const disks = Array.from({ length: count }, (_, at) => {
    const disk = files.open(at === 0 ? "default" : `g${at}`, {
      bootstrap: simpleConfiguration(["node1"]),
      onFailure: () => {},
    });
    return cleanup.adopt(disk, () => disk.abandon());
  });
  return Object.assign(cleanup, { files, disks });
}

directoryTest(
  "data directory: it notices each open file that is moved, replaced or deleted",
  (path) => {
    using opened = openReplicas(path, 2);
    const { files } = opened;
    files.journal.reserve();
    const names = ["default.db-log.1", "default.db", "g1.db", "g1.db-wal"];
    for (const file of names.map((name) => `${path}/${name}`)) {
      const assertNoticed = () =>
        assertThrows(
          () => allSteps(files.checkNames()),
          DkvError,
          `${file} was deleted`,
        );
      allSteps(files.checkNames());
      Deno.renameSync(file, `${path}/away`);
      assertNoticed();
      Deno.copyFileSync(`${path}/away`, file);
      assertNoticed();
      Deno.renameSync(`${path}/away`, file);
    }
  },
);

directoryTest(
  "data directory: a file that is frozen or closed may lose its name",
  (path) => {
    using opened = openReplicas(path, 3);
    const { files, disks: [, frozen, closed] } = opened;
    frozen!.rows.file.wal.freeze();
    Deno.removeSync(frozen!.path);
    closed!.abandon();
    files.setAside("g2");
    allSteps(files.checkNames());
    Deno.removeSync(`${path}/default.db`);
    assertThrows(
      () => allSteps(files.checkNames()),
      DkvError,
      "default.db was deleted",
    );
  },
);

directoryTest(
  "data directory: a file is replaced without waiting for the verification of other files",
  async (path) => {
    using opened = openReplicas(path, 3);
    const { files, disks } = opened;
    const read: string[] = [],
      verify = files.workers.verify.bind(files.workers);
    files.workers.verify = (file) =>
      verify(file).then(() => void read.push(file));
    const verified = disks.map((disk) => {
      disk.rows.save("start", { padding: "x".repeat(3 * MIB) });
      disk.rows.commits.commitBlocking();
      return new Promise((done) => files.verify(disk, done));
    });
    const replaced = disks[1]!;
    await files.obsolete.readersEnded(replaced.path);
    assertEquals(read, []);
    replaced.rows.file.wal.freeze();
    assertEquals(await Promise.all(verified), [null, null, null]);
    assertEquals(read, [`${path}/default.db`, `${path}/g2.db`]);
  },
);
