/** The example in docs/limits.md, from which people estimate the size of their disks. */

import { assertGreater, assertLess } from "@std/assert";
import { connect, unchecked } from "../../mod.ts";
import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import {
  idOf,
  type User,
  USER_INDEXES,
  USER_PREFIX,
  userOf,
} from "../harness/user_records.ts";

const RECORDS = 2000;

clusterTest(
  "sizing: a record of 400 bytes with three indexes takes about 0.9 KB",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const users = kv.collection(
      USER_PREFIX,
      unchecked<User>(),
      { indexes: USER_INDEXES },
    );
    await Promise.all(
      Array.from({ length: RECORDS }, (_, n) => users.put(idOf(n), userOf(n))),
    );
    await kv.close();
    const id = cluster.ids[0]!;
    await cluster.stop(id);
    const { size } = await Deno.stat(`${cluster.dataDir(id)}/default.db`);
    assertGreater(size / RECORDS, 700);
    assertLess(size / RECORDS, 1000);
  },
);
