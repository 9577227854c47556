/**
 * `deno task torture pressure`: tests that slow clients and paused nodes receive everything
 * eventually, and that the data held for them doesn't increase the memory of a node. It writes
 * hundreds of megabytes.
 *
 * @module
 */

import { assert, assertEquals, assertLess } from "@std/assert";
import { bytes } from "../harness/load.ts";
import { memoryOf } from "../harness/memory.ts";
import { Proxy } from "../harness/proxy.ts";
import { Rpc } from "../harness/rpc.ts";
import { clusterSteps } from "../harness/steps.ts";
import type { NodeProcess } from "../../cli/launch/launcher.ts";
import { closedLoop } from "../../cli/load.ts";

const MIB = 1024 * 1024;
const VALUE_BYTES = 512 * 1024;
/**
 * The number of values written beforehand, while clients don't read, and while a node is paused.
 */
const COUNTS = { warm: 112, slow: 208, peer: 96 };
/** How much the memory of a node may grow: less than the size of the values written meanwhile. */
const GROWTH_BYTES_MAX = { slow: 72 * MIB, peer: 36 * MIB };
/** The number of gets sent on a pipeline whose responses aren't read. */
const GETS = 200;
const IN_FLIGHT = 8;

/** Measures the memory of a node. The function that it returns checks the growth since then. */
async function measure({ id, pid }: NodeProcess) {
  const before = await memoryOf(pid) ?? 0;
  return async (bytesMax: number) => {
    const after = await memoryOf(pid) ?? 0;
    const sizes = [before, after].map((size) =>
      `${Math.round(size / MIB)} MiB`
    );
    assertLess(
      after - before,
      bytesMax,
      `${id} grew from ${sizes.join(" to ")}`,
    );
  };
}

/** Puts large values. */
async function write(
  rpc: Rpc,
  prefix: keyof typeof COUNTS,
): Promise<void> {
  const value = new Uint8Array(VALUE_BYTES).fill(120);
  await closedLoop((n) => {
    const key = bytes(`${prefix}/${n}`);
    return rpc.call("KeyValue.Put", { key, value }, { timeoutMs: 20_000 });
  }, { inFlight: IN_FLIGHT, count: COUNTS[prefix] });
}

interface WatchResponse {
  readonly created?: object;
  readonly events?: {
    readonly events: { readonly entry: { readonly modRevision: string } }[];
  };
}

interface PipelineResponse {
  readonly results: {
    readonly get?: object;
    readonly error?: { readonly code: string };
  }[];
}

clusterSteps(
  "pressure",
  {},
  {
    "clients that stop reading": async ({ cluster, rpcs }) => {
      const leader = await cluster.leader();
      const at = cluster.ids.findIndex((id) => id !== leader);
      const id = cluster.ids[at]!;
      const writer = rpcs[cluster.ids.indexOf(leader)]!;
      // Write as much beforehand, so that buffers and caches have reached their usual size.
      await write(writer, "warm");
      await cluster.agreed();
      const assertGrowthBelow = await measure(cluster.node(id));

      await using proxy = new Proxy(cluster.address(id));
      const clients = await Promise.all(
        Array.from({ length: 3 }, () => Rpc.open(proxy.address)),
      );
      const [watching, listing, piping] = clients as [Rpc, Rpc, Rpc];
      const watch = watching.duplex<WatchResponse>("KeyValue.Watch");
      watch.send({
        create: {
          watchId: 1,
          range: { start: bytes("slow/"), end: bytes("slow0") },
        },
      });
      await watch.expect();
      const list = listing.list<{ entries: object[] }>("KeyValue.List", {
        range: { start: bytes("warm/"), end: bytes("warm0") },
      });
      let listed = (await list.expect()).entries.length;
      const pipeline = piping.duplex<PipelineResponse>("KeyValue.Pipeline");
      pipeline.send({ operations: [{ id: 0, get: { key: bytes("warm/0") } }] });
      await pipeline.expect();
      proxy.pause("back");
      pipeline.send({
        operations: Array.from({ length: GETS }, (_, at) => ({
          id: at + 1,
          get: {
            key: bytes(`warm/${at % COUNTS.warm}`),
            allowStale: at % 2 === 0,
          },
        })),
      });
      await write(writer, "slow");
      await cluster.agreed();
      await assertGrowthBelow(GROWTH_BYTES_MAX.slow);

      proxy.resume();
      const start = performance.now();
      const revisions: number[] = [];
      while (revisions.length < COUNTS.slow) {
        const { events } = await watch.expect();
        for (const { entry } of events?.events ?? []) {
          revisions.push(Number(entry.modRevision));
        }
      }
      for (let i = 1; i < COUNTS.slow; i++) {
        assertEquals(revisions[i], revisions[i - 1]! + 1, "each change once");
      }
      for (const { entries } of await list.all()) listed += entries.length;
      assertEquals(listed, COUNTS.warm);
      for (let served = 0; served < GETS;) {
        for (const { get, error } of (await pipeline.expect()).results) {
          assert(
            get,
            `a get waits for its client, but failed with ${error?.code}`,
          );
          served++;
        }
      }
      assertLess(performance.now() - start, 20_000, "slow clients catch up");
      for (const client of clients) client[Symbol.dispose]();
    },

    "a paused follower": async ({ cluster, rpcs }) => {
      const leader = await cluster.leader();
      const [frozen = ""] = await cluster.followers();
      const rpc = rpcs[cluster.ids.indexOf(leader)]!;
      const assertGrowthBelow = await measure(cluster.node(leader));
      cluster.freeze(frozen);
      await write(rpc, "peer");
      const start = performance.now();
      await rpc.call("KeyValue.Put", {
        key: bytes("others"),
        value: bytes("1"),
      });
      assertLess(
        performance.now() - start,
        1000,
        "clients are served meanwhile",
      );
      await assertGrowthBelow(GROWTH_BYTES_MAX.peer);
      cluster.thaw(frozen);
      await cluster.agreed();
      assertEquals(cluster.running(), [...cluster.ids]);
    },
  },
);
