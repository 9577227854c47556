/** The lock of a data directory. */

import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { Logger } from "../../../base/monitoring/log.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { DataDirectory } from "../../../cluster/disk/data_directory.ts";
import { NodeMetrics } from "../../../cluster/monitoring/metrics.ts";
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
