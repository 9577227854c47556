/**
 * Compares this checkout with another one on data that no cache can hold, written in random order.
 *
 * @module
 */

import { resolve } from "node:path";
import type { Client } from "../../client/client.ts";
import { TestCluster } from "../../tests/harness/cluster.ts";
import { memoryOf } from "../../tests/harness/memory.ts";
import { rotated } from "./compare.ts";
import { connectOf, timeoutMs } from "./dkv.ts";
import { caughtUp, restart } from "./growth.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { fill, keyOf, scattered, VALUE, warmLoop } from "./workloads.ts";
import { randomOf } from "./zipf.ts";

const RANGE_KEYS = 500;
const DAY_MS = 86_400_000;

interface Scene {
  readonly cluster: TestCluster;
  readonly kv: Client;
  /** The same sequence for both checkouts. */
  readonly randomKey: () => string;
  readonly forMs: number;
}

interface Measurement {
  readonly name: string;
  /** A long one runs in a third of the rounds. */
  readonly isLong?: true;
  measure(scene: Scene): Promise<number>;
}

const rate = (
  inFlight: number,
  issue: (scene: Scene) => Promise<unknown>,
): Omit<Measurement, "name"> => ({
  measure: async (scene) =>
    (await warmLoop(() => issue(scene), { inFlight, forMs: scene.forMs }))
      .perSecond,
});

const MEASUREMENTS: readonly Measurement[] = [
  { name: "gets/s", ...rate(256, ({ kv, randomKey }) => kv.get(randomKey())) },
  {
    name: `lists of ${RANGE_KEYS} keys/s`,
    ...rate(4, ({ kv, randomKey }) =>
      Array.fromAsync(
        kv.list({ range: { start: randomKey() }, limit: RANGE_KEYS }),
      )),
  },
  {
    name: "memory, MiB",
    isLong: true,
    async measure({ cluster }) {
      const pids = cluster.ids.map((id) => cluster.node(id).pid);
      return (await memoryOf(...pids) ?? NaN) / 2 ** 20;
    },
  },
  ...[false, true].map((isWiped): Measurement => ({
    name: isWiped ? "catch-up by snapshot, s" : "restart, s",
    isLong: true,
    measure: async ({ cluster }) => await restart(cluster, { isWiped }) / 1000,
  })),
  // Last, because the faster checkout then has more history.
  {
    name: "puts/s",
    ...rate(256, ({ kv, randomKey }) => kv.put(randomKey(), VALUE)),
  },
];

const TTL_MEASUREMENTS = MEASUREMENTS.filter(({ isLong }) => isLong);

export const large: Benchmark = {
  usage: `two checkouts with far more data than their caches (about 12 minutes)
  --against DIR    the other checkout (this checkout, which shows the noise)
  --ttl            this checkout's keys have a TTL; measures memory and restarts only
  --keys N         number of keys (2000000)
  --seconds S      duration of each measurement of a rate (1.25)
  --rounds N       number of rounds; a third of them for restarts (9)`,
  async run(options, cleanup) {
    const keys = options.number("keys", 2_000_000);
    const forMs = 1000 * options.number("seconds", 1.25);
    const rounds = options.number("rounds", 9);
    const hasTtl = options.flag("ttl");
    const measurements = hasTtl ? TTL_MEASUREMENTS : MEASUREMENTS;
    const scenes: Scene[] = [];
    for (const given of [undefined, options.text("against")]) {
      const dir = given && resolve(given);
      const connect = await connectOf(dir);
      const cluster = await cleanup.own(() =>
        TestCluster.start({ checkout: () => dir })
      );
      const kv = await cleanup.own(() =>
        connect(cluster.addresses, { timeoutMs })
      );
      const ttl = (n: number) =>
        hasTtl && scenes.length === 0 ? { ttlMs: DAY_MS + n } : {};
      await fill(keys, (n) => kv.put(scattered(n, keys), VALUE, ttl(n)));
      await caughtUp(cluster);
      const random = randomOf(keys);
      const randomKey = () => keyOf(Math.floor(keys * random()));
      scenes.push({ cluster, kv, randomKey, forMs });
    }
    const rows = [];
    for (const { name, isLong, measure } of measurements) {
      const values: [number[], number[]] = [[], []];
      for (let round = 0; round < (isLong ? rounds / 3 : rounds); round++) {
        for (const at of rotated([0, 1] as const, round)) {
          values[at].push(await measure(scenes[at]!));
        }
      }
      console.log(`${name}: ${values.join(" against ")}`);
      const ratios = report.pairRatios(...values);
      rows.push({
        "Measurement": name,
        "this checkout": report.median(values[0]),
        "the other": report.median(values[1]),
        "ratio": report.spreadText(ratios),
      });
    }
    const versions = [];
    for (const { cluster } of scenes) {
      versions.push(`dkv ${(await cluster.status("node1")).version}`);
    }
    await report.print({ [`${keys} keys with 100-byte values`]: rows }, [
      `${versions.join(" against ")}, ${rounds} rounds.`,
    ]);
  },
};
