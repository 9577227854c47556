/**
 * The differential fuzzer of the etcd API: a short run against etcd, and tests of the fuzzer
 * itself, which must notice every difference and find a short sequence for it. A longer run:
 * `deno task diff etcd`.
 */

import {
  assert,
  assertEquals,
  assertGreater,
  assertLessOrEqual,
  assertStringIncludes,
} from "@std/assert";
import { EtcdClient } from "./client.ts";
import { differences, HeaderIds } from "./compare.ts";
import { compareServers, describe } from "./diff.ts";
import { generate } from "./generate.ts";
import { Pair } from "./pair.ts";
import { type Exchange, Player } from "./play.ts";
import { programTest } from "../../harness/programs.ts";
import { comparisonTest, startEtcd } from "./real_etcd.ts";

/** A run that is short enough for a test. */
const SLICE = {
  first: 0,
  sequences: 12,
  requests: 50,
  differences: 1,
  shrink: 40,
};
/** The first sequence with only a few small keys. */
const SMALL = 5;
const SEED = 20_261_123;

comparisonTest("etcd/diff: dkv responds like etcd", async (addresses) => {
  using pair = await Pair.open(...addresses);
  const { found, sequences } = await compareServers(pair, {
    ...SLICE,
    seed: SEED,
  });
  assertEquals(found.map(describe).join("\n"), "");
  assertEquals(sequences, SLICE.sequences);
});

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
      for (const one of exchanges) {
        assertEquals(countDifferences([one], [one]), 0);
        for (const outcome of changed(one.outcome, "")) {
          assertGreater(
            countDifferences([one], [{ ...one, outcome }]),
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
