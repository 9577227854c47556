/** A `getMany` with `allowStale` shows one moment, whichever nodes answer its gets. */

import { assertEquals } from "@std/assert";
import type { Client } from "../../../client/client.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";
import { open } from "../helpers.ts";

const WALLETS = Array.from({ length: 3000 }, (_, at) => `wallet/${at}`);

function transfer(kv: Client): Promise<unknown> {
  return kv.atomic().increment(WALLETS[0]!, { by: -1 }).increment(
    WALLETS.at(-1)!,
  ).commit();
}

async function staleSum(kv: Client): Promise<number> {
  const entries = await kv.getMany(WALLETS, { allowStale: true });
  return entries.reduce((sum, entry) => sum + Number(entry?.text() ?? 0), 0);
}

clusterTest(
  "batch: a stale getMany shows no half of a transfer, also if a node is cut off",
  { proxied: true },
  async (cluster) => {
    await using kv = await open(cluster);
    await using bank = await cluster.connectTo(await cluster.leader());
    const assertWhole = async () => {
      for (let round = 0; round < 3; round++) {
        const [sum] = await Promise.all([
          staleSum(kv),
          transfer(bank).then(() => transfer(bank)),
        ]);
        assertEquals(sum, 0);
      }
    };
    await assertWhole();
    const [follower] = await cluster.followers() as [string];
    cluster.isolate(follower);
    await eventually(
      "its isolation",
      async () => (await cluster.status(follower)).leader === "",
    );
    await assertWhole();
  },
);
