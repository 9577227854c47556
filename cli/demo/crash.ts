/**
 * The last steps of the demo in a private cluster: kills the leader during writes, and restarts it.
 *
 * @module
 */

import { bold } from "../terminal.ts";
import { setTimeout as delay } from "node:timers/promises";
import { counted } from "../../base/encoding/text.ts";
import { DkvError } from "../../base/errors.ts";
import type { Change, Client, Entry } from "../../client/client.ts";
import { closedLoop } from "../load.ts";
import type { DemoCluster } from "./cluster.ts";
import {
  printBars,
  printNote,
  printStates,
  printStep,
  seconds,
  verify,
} from "./report.ts";

const WRITERS = 8;
/** How long the load runs before the leader is killed, and again after the election. */
const LOAD_MS = 1000;
/** Pause after a failed write. */
const PAUSE_MS = 20;

/** The acknowledged writes, by key and in the order of their acknowledgements. */
type Writes = Map<string, { value: string; revision: number; timeMs: number }>;

/** Checks that no acknowledged write is lost, on any node or in a watch. */
export async function crash(cluster: DemoCluster): Promise<void> {
  const leading = await cluster.leader();
  const killed = cluster.nodes.find(({ id }) => id === leading)!;
  const others = cluster.nodes.filter((node) => node !== killed);
  printStep(`Kill the leader, ${killed.id}, while ${WRITERS} clients write`);
  const addresses = [killed, ...others].map(({ address }) => address);
  // One client writes to the leader directly, the other through a follower.
  const clients = [
    await cluster.client(addresses),
    await cluster.client(addresses.slice(1)),
  ];
  const prefix = `${cluster.prefix}load/`;
  await using watch = (await cluster.client(addresses)).watch({ prefix });
  await watch.started();
  await using load = startLoad(clients, prefix);
  await delay(LOAD_MS);
  const { pid } = cluster.launcher.node(killed.id);
  const killedMs = load.elapsedMs();
  await cluster.launcher.kill(killed.id);
  const leader = await cluster.leader(others);
  // The killed leader may have sent acknowledgements just before it died. They say nothing about
  // the new leader, so wait for a write that is acknowledged from now on.
  const { size } = load.writes;
  await cluster.until(
    "writes are acknowledged again",
    () => load.writes.size > size,
  );
  await delay(LOAD_MS);
  const unknown = await load.stop();
  const timesMs = [...load.writes.values()].map(({ timeMs }) => timeMs);
  const mark = `${killed.id} killed (process ${pid}), ${leader} takes over`;
  printBars(timesMs, { endMs: load.elapsedMs(), markMs: killedMs, mark });
  const gapMs = timesMs.reduce(
    (longest, ms, at) =>
      ms > killedMs ? Math.max(longest, ms - (timesMs[at - 1] ?? ms)) : longest,
    0,
  );
  const paused = `writes paused for ${bold(seconds(gapMs))}, then continued`;
  verify(load.writes.size > size, paused, "none was acknowledged");
  const all = counted(load.writes.size, "acknowledged write");
  for (const { id, client } of others) {
    const has = await hasAll(load.writes, client.list({ prefix }));
    verify(has, `${id} has all ${all}`, "some are missing");
  }
  if (unknown > 0) {
    const writes = counted(unknown, "write");
    printNote(
      `${writes} had an unknown outcome, so dkv guarantees nothing about them`,
    );
  }
  await checkWatch(cluster.changesOf(watch), load.writes);
  await restart(cluster, killed.id);
  const local = killed.client.list({ prefix, allowStale: true });
  const claim = `${killed.id} has all acknowledged writes too`;
  verify(await hasAll(load.writes, local), claim, "some are missing");
}

/** Starts writers that share the clients evenly. Each writer puts one new key after the other. */
function startLoad(clients: readonly Client[], prefix: string) {
  const writes: Writes = new Map();
  const startedMs = performance.now();
  const elapsedMs = () => performance.now() - startedMs;
  const stopped = new AbortController();
  let unknown = 0;
  const loop = closedLoop(async (n, writer) => {
    const [key, value] = [`${prefix}${n}`, `value ${n}`];
    try {
      const client = clients[writer % clients.length]!;
      const { revision } = await client.put(key, value);
      writes.set(key, { value, revision, timeMs: elapsedMs() });
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      if (!error.noEffect) unknown++;
      await delay(PAUSE_MS);
    }
  }, { inFlight: WRITERS, signal: stopped.signal });
  // `stop` reports an error of the loop. Until then, the error must not count as unhandled.
  loop.catch(() => {});
  /** Waits for the last writes, and returns the number of writes whose outcome is unknown. */
  const stop = () => {
    stopped.abort();
    return loop.then(() => unknown);
  };
  const dispose = async () => void await stop();
  return { writes, elapsedMs, stop, [Symbol.asyncDispose]: dispose };
}

/** True if the entries contain every write, with its value and revision. */
async function hasAll(
  writes: Writes,
  entries: AsyncIterable<Entry>,
): Promise<boolean> {
  const found = new Set<string>();
  for await (const entry of entries) {
    const { value, revision } = writes.get(entry.key) ?? {};
    if (entry.text() === value && entry.modRevision === revision) {
      found.add(entry.key);
    }
  }
  return found.size === writes.size;
}

/** Checks that the watch has received every acknowledged write once, in order. */
async function checkWatch(
  changes: AsyncIterable<Change>,
  writes: Writes,
): Promise<void> {
  const revisions = writes.values().map(({ revision }) => revision);
  const last = revisions.reduce((max, revision) => Math.max(max, revision), 0);
  const seen = new Set<string>();
  let [before, missing, isOrdered] = [0, writes.size, true];
  for await (const { key, revision, entry } of changes) {
    isOrdered &&= revision > before && !seen.has(key);
    seen.add(key);
    const write = writes.get(key);
    if (write?.revision === revision && write.value === entry?.text()) {
      missing--;
    }
    if ((before = revision) >= last) break;
  }
  const claim = "a watch has received every write once and in order";
  verify(isOrdered && missing === 0, claim, `${missing} missing`);
}

/** Restarts the killed node with its old data, and waits until it has caught up. */
async function restart(cluster: DemoCluster, id: string): Promise<void> {
  printStep(`Restart ${id} with its old data`);
  const startedMs = performance.now();
  await cluster.launcher.restart(id);
  const statuses = await cluster.agreed();
  const took = seconds(performance.now() - startedMs);
  const claim = `${id} caught up within ${took}: all nodes have the same state`;
  verify(printStates(statuses), claim, "the states differ");
}
