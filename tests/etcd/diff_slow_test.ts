/**
 * The differential fuzzer of the etcd API: a short run against etcd, and tests of the fuzzer itself,
 * which must notice every difference and find a short sequence for it. A longer run:
 * `deno task diff etcd`.
 */

import {
  assert,
  assertEquals,
  assertGreater,
  assertLessOrEqual,
  assertStringIncludes,
} from "@std/assert";
import { TestCluster } from "../harness/cluster.ts";
import { EtcdClient, type Message } from "./client.ts";
import { differences, HeaderIds } from "./compare.ts";
import { compareServers, describe } from "./diff.ts";
import { generate } from "./generate.ts";
import { Pair } from "./pair.ts";
import { type Exchange, Player } from "./play.ts";
import { programTest } from "../harness/programs.ts";
import { startEtcd } from "./real_etcd.ts";

/** A run that is short enough for a test. */
const SLICE = { first: 0, sequences: 12, requests: 50, differencesMax: 1 };
/** The first sequence with only a few small keys. */
const SMALL = 5;
const SEED = 20_261_123;

programTest(
  ["etcd"],
  "etcd/diff: dkv responds like etcd",
  async () => {
    await using etcd = await startEtcd();
    await using cluster = await TestCluster.start({ nodes: 1 });
    using pair = await Pair.open(etcd.address, cluster.address("node1"));
    const { found, sequences } = await compareServers(pair, {
      ...SLICE,
      seed: SEED,
    });
    assertEquals(
      found.length,
      0,
      `seed ${SEED}\n${found.map(describe).join("\n")}`,
    );
    assertEquals(sequences, SLICE.sequences);
  },
);

programTest(
  ["etcd"],
  "etcd/diff: finds an etcd with another limit, and a short sequence that shows it",
  async () => {
    await using etcd = await startEtcd();
    await using other = await startEtcd({ args: ["--max-txn-ops=3"] });
    using pair = await Pair.open(etcd.address, other.address);
    const { found: [found] } = await compareServers(pair, {
      ...SLICE,
      first: SMALL,
      sequences: 100,
      seed: 1,
      shrinkAttempts: 40,
    });
    assert(found !== undefined, "no difference was found");
    assertLessOrEqual(found.steps.length, 4);
    assertEquals(found.steps.at(-1)?.call, "KV.Txn");
    assertStringIncludes(
      JSON.stringify(found.differences[0]),
      "too many operations in txn request",
    );
  },
);

programTest(
  ["etcd"],
  "etcd/diff: notices a change of any field of any response",
  async () => {
    await using etcd = await startEtcd();
    using player = new Player(await EtcdClient.open(etcd.address));
    let noticed = 0;
    for (let sequence = SMALL; sequence < SMALL + 4; sequence++) {
      const exchanges = await player.play(
        generate({ seed: 3, sequence, requests: 50 }),
      );
      assertEquals(countDifferences(exchanges, exchanges), 0);
      for (const [at, one] of exchanges.entries()) {
        for (const outcome of changed(one.outcome, "")) {
          assertGreater(
            countDifferences(
              exchanges,
              exchanges.with(at, { ...one, outcome }),
            ),
            0,
            `${one.call} ${JSON.stringify(outcome)}`,
          );
          noticed++;
        }
      }
    }
    assertGreater(noticed, 1000);
  },
);

function countDifferences(
  left: readonly Exchange[],
  right: readonly Exchange[],
): number {
  return differences(left, right, [new HeaderIds(), new HeaderIds()]).length;
}

/** Fields that may differ: see `KNOWN_DIFFERENCES`. */
const IGNORED_REGEXP =
  /\.response\.header\.(cluster_id|member_id|raft_term)$|\.TTL$|^\.response\.ID$|\.keys/;

/** Every variant of a value with one changed field, except for fields that may differ. */
function* changed(value: unknown, path: string): Generator<unknown> {
  if (typeof value === "object" && value !== null) {
    for (const [name, inner] of Object.entries(value)) {
      for (const other of changed(inner, `${path}.${name}`)) {
        yield Array.isArray(value)
          ? value.with(Number(name), other)
          : { ...value, [name]: other };
      }
    }
    if (Array.isArray(value) && value.length > 0) yield value.slice(1);
  } else if (!IGNORED_REGEXP.test(path)) {
    yield typeof value === "boolean" ? !value : `${value}0`;
  }
}

programTest(
  ["etcd"],
  "etcd/diff: events that are too large for one watch response arrive in fragments",
  async () => {
    await using etcd = await startEtcd();
    await using cluster = await TestCluster.start({ nodes: 1 });
    using left = await EtcdClient.open(etcd.address);
    using right = await EtcdClient.open(cluster.address("node1"));
    const value = new Uint8Array(BIG_VALUE_BYTES);
    for (const client of [left, right]) {
      for (let at = 0; at < BIG_VALUES; at++) {
        await client.call("KV.Put", { key: new Uint8Array([at]), value });
      }
    }
    for (const client of [left, right]) {
      const responses = await watchBigValues(client);
      const events = responses.flatMap(({ events }) => events as unknown[]);
      assertEquals(events.length, BIG_VALUES, client.address);
      for (const { events } of responses) {
        assertLessOrEqual((events as unknown[]).length, 1, client.address);
      }
    }
  },
);

/** Two of these values are larger than a response may be. */
const BIG_VALUE_BYTES = 1_200_000;
const BIG_VALUES = 3;

/** Watches from the beginning until all values have arrived. */
async function watchBigValues(
  client: EtcdClient,
): Promise<readonly Message[]> {
  const responses: Message[] = [];
  const done = Promise.withResolvers<void>();
  const stream = client.duplex("Watch.Watch", {
    onMessage: (response) => {
      if (response["created"] === true) return;
      responses.push(response);
      const count = responses.flatMap(({ events }) => events as unknown[]);
      if (count.length >= BIG_VALUES) done.resolve();
    },
    onEnd: (outcome) => done.reject(new Error(JSON.stringify(outcome))),
  });
  const zero = new Uint8Array(1);
  stream.send({
    create_request: {
      key: zero,
      range_end: zero,
      start_revision: 1,
      fragment: true,
    },
  });
  await done.promise;
  stream.cancel();
  return responses;
}
