/**
 * How many bytes it takes to copy a replica to a node with a new disk, over a slow link that keeps
 * breaking, while the leader changes and a program writes.
 *
 * @module
 */

import { delay } from "../../base/timer.ts";
import { closedLoop } from "../../cli/load.ts";
import { Admin } from "../../client/admin.ts";
import { type Client, connect } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import type { Proxy } from "../../tests/harness/proxy.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { VALUE } from "./workloads.ts";

const SENDERS = ["node1", "node2"];
const RECEIVER = "node3";
const VALUE_BYTES = 250_000;
/** With a short log, the receiver catches up only if all replicas keep entries for it. */
const NODES = { proxied: true, settings: { catchUpEntries: 10 } };
const PUT_PAUSE_MS = 50;
/** The link makes up for this much lateness of its timers. */
const BURST_MS = 50;
/** The run fails if more than this many times the replica's size is sent. */
const RATIO_MAX = 1.3;

export const copy: Benchmark = {
  usage: `copies a replica over a link that keeps breaking (about three minutes)
  --megabytes N    size of the replica in MB (1000)
  --mbits N        speed of the link in Mbit/s (100)
  --reset N        seconds between two resets of the link (20)
  --transfer N     seconds between two transfers of the leadership (30)`,
  async run(options, cleanup) {
    const bytes = 1e6 * options.number("megabytes", 1000);
    const bytesPerMs = 125 * options.number("mbits", 100);
    const resetMs = 1000 * options.number("reset", 20);
    const transferMs = 1000 * options.number("transfer", 30);
    const cluster = await cleanup.own(() => TestCluster.start(NODES));
    await cluster.stop(RECEIVER);
    await Deno.remove(cluster.dataDir(RECEIVER), { recursive: true });
    const addresses = SENDERS.map((id) => cluster.address(id));
    const kv = await cleanup.own(() =>
      connect(addresses, { timeoutMs: 60_000 })
    );
    await fill(kv, bytes);
    const link = throttle(
      SENDERS.map((id) => cluster.proxy(id, RECEIVER)),
      bytesPerMs,
    );
    await cluster.restart(RECEIVER);
    const msMax = 60_000 + 3 * bytes / bytesPerMs;
    const figures = await disturb(cluster, { kv, resetMs, transferMs, msMax });
    const { diskBytes } = await cluster.status(RECEIVER);
    const ratio = link.sentBytes / diskBytes;
    await report.print({
      "A copy over a link that keeps breaking": [{
        "replica MB": (diskBytes / 1e6).toFixed(0),
        "sent MB": (link.sentBytes / 1e6).toFixed(0),
        "sent ÷ size": ratio.toFixed(2),
        ...figures,
      }],
    });
    if (ratio > RATIO_MAX) {
      throw new Error(`${ratio} times the size was sent, at most ${RATIO_MAX}`);
    }
  },
};

async function fill(kv: Client, bytes: number): Promise<void> {
  const value = new Uint8Array(VALUE_BYTES).fill(1);
  const count = Math.ceil(bytes / VALUE_BYTES);
  await closedLoop((n) => kv.put(`${n}`, value), { count, inFlight: 8 });
}

/** Makes the proxies share one link, and counts the bytes that enter the link. */
function throttle(proxies: readonly Proxy[], bytesPerMs: number) {
  const link = { sentBytes: 0 };
  let freeAtMs = 0;
  for (const proxy of proxies) {
    proxy.before("forward", async ({ length }) => {
      const nowMs = performance.now();
      link.sentBytes += length;
      freeAtMs = Math.max(freeAtMs, nowMs - BURST_MS) + length / bytesPerMs;
      if (freeAtMs > nowMs) await delay(freeAtMs - nowMs);
    });
  }
  return link;
}

/** Writes, resets the link and transfers the leadership, until the receiver has caught up. */
async function disturb(
  cluster: TestCluster,
  { kv, resetMs, transferMs, msMax }: {
    kv: Client;
    resetMs: number;
    transferMs: number;
    msMax: number;
  },
): Promise<report.Cells> {
  const startMs = performance.now();
  let resets = 0;
  let transfers = 0;
  for (let ms = 0; ms < msMax; ms = performance.now() - startMs) {
    const { leader, appliedIndex } = await kv.status();
    await kv.put("last", VALUE);
    await delay(PUT_PAUSE_MS);
    const own = await cluster.status(RECEIVER).catch(() => null);
    if (own !== null && own.appliedIndex >= appliedIndex) {
      return {
        seconds: (ms / 1000).toFixed(0),
        resets: String(resets),
        transfers: String(transfers),
      };
    }
    if (ms >= (resets + 1) * resetMs) {
      resets++;
      cluster.reconnect(RECEIVER);
    }
    if (ms >= (transfers + 1) * transferMs) {
      transfers++;
      await new Admin(kv).transferLeadership(
        SENDERS.find((id) => id !== leader),
      );
    }
  }
  throw new Error(`No copy arrived within ${msMax} ms\n${cluster.output()}`);
}
