/** A short run of `deno task torture queue`. */

import { clusterTest } from "../harness/cluster.ts";
import { tortureQueue } from "./queue.ts";

clusterTest(
  "torture: a queue loses nothing when its leader and listeners are killed",
  {},
  async (cluster) => {
    await tortureQueue(cluster, { messages: 2000, listeners: 2, kills: 2 });
  },
);
