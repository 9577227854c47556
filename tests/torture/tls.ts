/**
 * `deno task torture tls`: a soak test of TLS. Many clients put, read and watch large values on
 * encrypted connections, read slowly, reset their calls, or close connections while both sides are
 * writing. Meanwhile, nodes are stopped and killed.
 *
 *     deno task torture tls -- --seconds 600 --seed 7
 *
 * A node fails the test if it exits by itself, or not as it should. Versions of Deno differ in
 * their implementation of TLS, so run this test on a version before the project supports it.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { LISTENING } from "../../base/monitoring/log.ts";
import { Writer } from "../../base/encoding/protobuf.ts";
import { CANCEL, WINDOW_BYTES_MAX } from "../../base/http2/frame.ts";
import { connect } from "../../mod.ts";
import { TestCluster } from "../harness/cluster.ts";
import { Writers } from "../harness/load.ts";
import { openSocket, RANGE_ALL, RawClient } from "../harness/raw_http2.ts";
import { Random } from "../sim/random.ts";
import { setTimeout as delay } from "node:timers/promises";
import { NEW_SEED, optionsOf } from "../harness/options.ts";

const KIB = 1024;
/** How many clients there are at the same time. */
const CLIENTS = 8;
const CALLS_MAX = 12;
const VALUE_BYTES = [100, 20 * KIB, 500 * KIB];
const KEYS = 8;
/** How long a client stays. */
const VISIT_MS_MAX = 400;
const READ_PAUSE_MS_MAX = 20;
const RESTART_MS = 2000;
/** Under this load, a node takes longer to start. */
const START_MS_MAX = 120_000;

type Visit = (cluster: TestCluster, random: Random) => Promise<void>;

/** What a client does between its connection and its end. */
const VISITS: Readonly<Record<string, Visit>> = {
  "closes during puts, gets and watches": async (cluster, random) => {
    const { tls } = cluster;
    const kv = await connect(cluster.addresses, { tls, timeoutMs: 1000 });
    const watch = (async () => {
      for await (const _ of kv.watch({ prefix: "soak/" }));
    })();
    const calls = Array.from(
      { length: random.between(1, CALLS_MAX) },
      () =>
        random.chance(1, 2)
          ? kv.put(keyOf(random), valueOf(random))
          : kv.get(keyOf(random)),
    );
    const results = Promise.allSettled([watch, ...calls]);
    await delay(random.below(VISIT_MS_MAX));
    await kv.close();
    await results;
  },
  "closes with unread responses": async (cluster, random) => {
    using client = await rawClient(cluster, random);
    for (let i = random.between(1, CALLS_MAX); i > 0; i--) {
      client.call("/etcdserverpb.KV/Range", RANGE_ALL);
    }
    await client.flush();
    await delay(random.below(VISIT_MS_MAX));
  },
  "reads slowly, and resets calls": async (cluster, random) => {
    const client = await rawClient(cluster, random);
    const calls = Array.from(
      { length: random.between(1, CALLS_MAX) },
      () => client.call("/etcdserverpb.KV/Range", RANGE_ALL),
    );
    await client.flush();
    const reading = (async () => {
      while (await client.read()) await delay(random.below(READ_PAUSE_MS_MAX));
    })();
    for (const call of calls) {
      if (random.chance(1, 2)) client.frames.reset(call, CANCEL);
      await client.flush();
      await delay(random.below(VISIT_MS_MAX / CALLS_MAX));
    }
    client[Symbol.dispose]();
    await reading;
  },
  "closes halfway through a put": async (cluster, random) => {
    using client = await rawClient(cluster, random);
    const writer = new Writer();
    writer.bytes(1, new TextEncoder().encode(keyOf(random)));
    writer.bytes(2, valueOf(random));
    const put = writer.finish();
    for (let i = random.between(1, 8); i > 0; i--) {
      client.call("/kvstore.v1.KeyValue/Put", put);
    }
    const frames = client.frames.take();
    await client.write(frames.subarray(0, random.below(frames.length)));
  },
  "closes during the handshake": async (cluster, random) => {
    using socket = await openSocket(random.pick(cluster.addresses));
    // The head of a record with a ClientHello.
    const bytes = Uint8Array.of(22, 3, 1, 2, 0, 1, 0, 1, 252, 3, 3);
    await socket.write(bytes.subarray(0, random.between(1, bytes.length)));
    await delay(random.below(VISIT_MS_MAX));
  },
};

function rawClient(cluster: TestCluster, random: Random): Promise<RawClient> {
  const address = random.pick(cluster.addresses);
  const windowBytes = random.pick([1, 64 * KIB, WINDOW_BYTES_MAX]);
  return RawClient.connect(address, { windowBytes, tls: cluster.tls });
}

function keyOf(random: Random): string {
  return `soak/${random.below(KEYS)}`;
}

function valueOf(random: Random): Uint8Array {
  return new Uint8Array(random.below(random.pick(VALUE_BYTES)));
}

/** Returns what happened, by its name. */
async function soak(
  cluster: TestCluster,
  { seed, endMs }: { seed: number; endMs: number },
): Promise<Map<string, number>> {
  const counts = new Map<string, number>();
  const count = (what: string) => counts.set(what, (counts.get(what) ?? 0) + 1);
  const clients = Array.from({ length: CLIENTS }, async (_, at) => {
    const random = new Random(seed, `client ${at}`);
    while (performance.now() < endMs) {
      const kind = random.pick(Object.keys(VISITS));
      // A node may be down, or close the connection.
      await VISITS[kind]!(cluster, random).catch(() => count("refused"));
      count(kind);
    }
  });
  const random = new Random(seed, "restarts");
  while (performance.now() < endMs) {
    await delay(RESTART_MS);
    const running = cluster.running();
    assertEquals(running, cluster.ids, "a node has exited by itself");
    const id = random.pick(running);
    const signal = random.pick(["SIGTERM", "SIGKILL"] as const);
    const exit = await cluster.kill(id, signal);
    if (signal === "SIGTERM") assertEquals(exit, { code: 0, signal: null });
    cluster.launch(id);
    await cluster.node(id).waitForLine(LISTENING, START_MS_MAX);
    count(signal);
  }
  await Promise.all(clients);
  await using writers = new Writers(cluster);
  await writers.more(100);
  await writers.stop();
  await cluster.agreed();
  await writers.verify();
  return counts;
}

if (import.meta.main) {
  const { seconds, seed } = optionsOf({ seconds: 300, seed: NEW_SEED });
  const { deno } = Deno.version;
  console.log(`soak: Deno ${deno}, ${seconds} s, seed ${seed}`);
  await using cluster = await TestCluster.start({ secure: true });
  const startMs = performance.now();
  try {
    const endMs = startMs + 1000 * seconds;
    const counts = await soak(cluster, { seed, endMs });
    const took = Math.round((performance.now() - startMs) / 1000);
    console.log(`soak: passed after ${took} s`);
    for (const [what, times] of counts) console.log(`  ${times} × ${what}`);
  } catch (error) {
    console.error(`soak: seed ${seed} failed: ${error}\n${cluster.output()}`);
    Deno.exitCode = 1;
  }
}
