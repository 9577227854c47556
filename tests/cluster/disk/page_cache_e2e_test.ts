/**
 * Writes don't make a node's main thread read the disk, as the kernel sees it, although the kernel
 * has dropped the journal and SQLite's log from its cache.
 */

import { assertGreater, assertLess } from "@std/assert";
import { randomBytes } from "node:crypto";
import { MIB } from "../../../base/limits.ts";
import { closedLoop } from "../../../cli/load.ts";
import { connect } from "../../../mod.ts";
import { clusterTest, PATIENT } from "../../harness/cluster.ts";
import { mainThreadReadBytesOf, workOf } from "../../harness/memory.ts";
import { dropFromCache } from "../../harness/page_cache.ts";

const VALUE = randomBytes(8000);
/** Enough puts to fill SQLite's log, and to restart it. */
const PUTS = 2500;
/** A node that reads less on all its threads has had too few dropped pages to overwrite. */
const READ_BYTES_MIN = 8 * MIB;
const ROUNDS_MAX = 5;

clusterTest(
  "page cache: writes to dropped files make the main thread read hardly anything",
  { nodes: 1, settings: PATIENT },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const write = () =>
      closedLoop((n) => kv.put(`${n}`, VALUE), { inFlight: 16, count: PUTS });
    const { pid } = cluster.node("node1");
    await write();
    let addedBytes = 0;
    // How much the node reads varies from round to round, with the moments of its commits.
    for (
      let round = 0;
      round < ROUNDS_MAX && addedBytes <= READ_BYTES_MIN;
      round++
    ) {
      await write();
      await dropFromCache(cluster.dataDir("node1"));
      const mainBytes = await mainThreadReadBytesOf(pid);
      const { readBytes } = await workOf(pid);
      await write();
      assertLess(await mainThreadReadBytesOf(pid) - mainBytes, MIB);
      addedBytes = (await workOf(pid)).readBytes - readBytes;
    }
    assertGreater(
      addedBytes,
      READ_BYTES_MIN,
      "The files have stayed in the cache",
    );
  },
);
