/**
 * On a slow disk, the store ends its pages early. No API may take such a page for the end of a
 * range, or return fewer entries than its limit.
 */

import { assertEquals } from "@std/assert";
import { StepTimer } from "../../base/resources/step_timer.ts";
import { type Client, connect, unchecked } from "../../mod.ts";
import { openKv } from "../../client/denokv/kv.ts";
import { History } from "../../client/history.ts";
import { clusterTest, ONE_NODE, type TestCluster } from "../harness/cluster.ts";
import { outputOf } from "../harness/outcome.ts";
import {
  idOf,
  type User,
  USER_INDEXES,
  USER_PREFIX,
  userOf,
} from "../harness/user_records.ts";
import { TOKEN } from "./denokv/process.ts";

const timeoutMs = 60_000;
const prefix = USER_PREFIX;
const NUMBERS = Array.from({ length: 150 }, (_, at) => at);
const KEYS = NUMBERS.map((n) => prefix + idOf(n)).sort();
const limit = 120;
const FIRST_KEYS = KEYS.slice(0, limit);
const ETCD_RANGE = { key: btoa("user/"), range_end: btoa("user0") };

const KV_CONNECT_LIST = `
using kv = await Deno.openKv(Deno.args[0]);
const entries = kv.list({ prefix: ["n"] }, { limit: ${limit} });
console.log((await Array.fromAsync(entries, ({ value }) => value)).join());`;

const keyOf = ({ key }: { key: string }) => key;

/** Makes the nodes in this process run out of time at every third look at their timer. */
function withLittleTime(): Disposable {
  const { prototype } = StepTimer;
  const original = Object.getOwnPropertyDescriptor(prototype, "isUp")!;
  let looks = 0;
  Object.defineProperty(prototype, "isUp", { get: () => ++looks % 3 === 0 });
  return {
    [Symbol.dispose]: () =>
      void Object.defineProperty(prototype, "isUp", original),
  };
}

async function checkLibrary(kv: Client): Promise<void> {
  const { entries, cursor } = await kv.page({ prefix, limit });
  assertEquals(entries.map(keyOf), FIRST_KEYS);
  const last = await kv.page({ prefix, limit, cursor });
  assertEquals(
    [last.entries.map(keyOf), last.cursor],
    [KEYS.slice(limit), null],
  );
  const listed = await kv.transaction((tx) =>
    Array.fromAsync(tx.list({ prefix, limit }), keyOf)
  );
  assertEquals(listed, FIRST_KEYS);
}

function postToEtcd(
  cluster: TestCluster,
  { path, body }: { path: string; body: object },
) {
  const url = `http://${cluster.addresses[0]}/v3/${path}`;
  return fetch(url, { method: "POST", body: JSON.stringify(body) });
}

async function checkEtcdRange(cluster: TestCluster): Promise<void> {
  const body = { ...ETCD_RANGE, limit };
  const response = await postToEtcd(cluster, { path: "kv/range", body });
  const { kvs, more, count } = await response.json();
  assertEquals(kvs.map(keyOf).map(atob), FIRST_KEYS);
  assertEquals([more, Number(count)], [true, KEYS.length]);
}

/** etcd promises that a response has all events of a revision. */
async function checkEtcdWatch(cluster: TestCluster): Promise<void> {
  const body = { create_request: { ...ETCD_RANGE, start_revision: 1 } };
  const response = await postToEtcd(cluster, { path: "watch", body });
  let text = "";
  for await (
    const part of response.body!.pipeThrough(new TextDecoderStream())
  ) {
    text += part;
    if (text.split("\n").length > 2) break;
  }
  const [_created, first] = text.split("\n");
  assertEquals(JSON.parse(first!).result.events.length, KEYS.length);
}

async function checkDenoKv(cluster: TestCluster): Promise<void> {
  await using kv = await openKv(cluster.addresses[0]!, { timeoutMs });
  await Promise.all(NUMBERS.map((n) => kv.set(["n", n], n)));
  const expected = NUMBERS.slice(0, limit);
  const entries = kv.list({ prefix: ["n"] }, { limit });
  assertEquals(await Array.fromAsync(entries, ({ value }) => value), expected);
  const output = await outputOf(
    [
      "eval",
      "--unstable-kv",
      KV_CONNECT_LIST,
      cluster.httpUrl(cluster.ids[0]!),
    ],
    { env: { DENO_KV_ACCESS_TOKEN: TOKEN } },
  );
  assertEquals(output.trim(), expected.join());
}

clusterTest(
  "short pages: each API returns as much as on a fast disk",
  { ...ONE_NODE, kvConnect: {} },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs });
    const users = kv.collection(prefix, unchecked<User>(), {
      indexes: USER_INDEXES,
    });
    await kv.transaction(async (tx) => {
      for (const n of NUMBERS) await users.in(tx).put(idOf(n), userOf(n));
    });
    using _slow = withLittleTime();
    await checkLibrary(kv);
    const { entries } = await users.by("updatedAt").page({ limit });
    assertEquals(entries.map(keyOf), NUMBERS.slice(0, limit).map(idOf));
    await checkEtcdRange(cluster);
    await checkEtcdWatch(cluster);
    await checkDenoKv(cluster);

    const revision = (await kv.deleteRange({ prefix })).revision!;
    const { reverted } = await new History(kv).undo({ prefix, revision });
    assertEquals(reverted, KEYS.length);
  },
);
