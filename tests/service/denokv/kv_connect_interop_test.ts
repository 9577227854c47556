/** Deno KV on a cluster, with Deno's own client and with `npm:@deno/kv` in Deno and in Node. */

import { SEED } from "../../harness/seed.ts";
import {
  assert,
  assertEquals,
  assertGreaterOrEqual,
  assertLess,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { Buffer } from "node:buffer";
import { serialize } from "node:v8";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { runHere as dkv } from "../../harness/dkv.ts";
import { connect, Users } from "../../../mod.ts";
import { Balancer } from "./balancer.ts";
import {
  type Client,
  clients,
  type Increments,
  lastLine,
  run,
  start,
  TOKEN as token,
} from "./process.ts";
import { clusterSteps, type Steps } from "../../harness/steps.ts";
import { setting, Wire } from "./wire.ts";
import { hex } from "../../harness/bytes.ts";

/** Omits what only Deno's own client supports: sums of numbers and versionstamped keys. */
function withoutBuiltin(transcript: string): string {
  return transcript.split("\n")
    .filter((line) => !/^(sum|versionstamped):/.test(line)).join("\n");
}

clusterTest(
  "kv connect: all clients behave like a local database, each with a token for its own",
  { kvConnect: {}, inProcess: true },
  async (cluster) => {
    const name = "transcript.js";
    const memory = await run(name, { args: [":memory:"] });
    assertMatch(memory, /^limits: 499500$/m);
    await using root = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const users = new Users(root);
    const tokens = new Map<Client, string>();
    for (const database of await clients()) {
      await root.databases.create(database);
      tokens.set(database, await users.addTokenUser(database, { database }));
    }
    await users.add("root", "secret");
    await users.grantRole("root", "root");
    await users.enableAuth();
    const ids = await Promise.all(
      Array.from(tokens, async ([client, token], at) => {
        const url = cluster.httpUrl(cluster.ids[at] ?? "");
        assertEquals(
          await run(name, { args: [url], client, token }),
          client === "builtin" ? memory : withoutBuiltin(memory),
          client,
        );
        assertEquals(cluster.output().includes(token), false);
        return (await metadata(url, [3], token)).databaseId;
      }),
    );
    assertEquals(new Set(ids).size, tokens.size);
  },
);

/** Sends a request without a client. */
async function post(
  url: string,
  { bearer, body, headers = {} }: {
    bearer: string;
    body?: string | Uint8Array<ArrayBuffer> | null;
    headers?: Record<string, string>;
  },
): Promise<{ status: number; text: string; type: string | null }> {
  const response = await fetch(url, {
    method: "POST",
    headers: { authorization: `Bearer ${bearer}`, ...headers },
    body: body ?? null,
  });
  const type = response.headers.get("content-type");
  return { status: response.status, text: await response.text(), type };
}

interface Metadata {
  readonly version: number;
  readonly databaseId: string;
  readonly endpoints: readonly { url: string; consistency: string }[];
  readonly token: string;
  readonly expiresAt: string;
}

async function metadata(
  url: string,
  versions: readonly number[] | null,
  bearer: string = token,
): Promise<Metadata> {
  const body = versions && JSON.stringify({ supportedVersions: versions });
  const { status, text, type } = await post(url, { bearer, body });
  assertEquals([status, type], [200, "application/json"]);
  return JSON.parse(text);
}

async function testMetadata(cluster: TestCluster): Promise<void> {
  const [url = "", other = ""] = cluster.ids.map((id) => cluster.httpUrl(id));
  const three = await metadata(url, [1, 2, 3]);
  assertEquals(Object.keys(three).sort(), [
    "databaseId",
    "endpoints",
    "expiresAt",
    "token",
    "version",
  ]);
  assertEquals(three.version, 3);
  assertEquals(three.endpoints, [{ url: "./v2", consistency: "strong" }]);
  assertGreaterOrEqual(
    Date.parse(three.expiresAt) - Date.now(),
    2 * 3_600_000,
  );
  assertMatch(three.databaseId, /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/);
  // All nodes return the same, so a client can switch to another one.
  const elsewhere = await metadata(other, [2, 3]);
  assertEquals(
    [elsewhere.databaseId, elsewhere.token],
    [three.databaseId, three.token],
  );
  assertEquals((await metadata(url, [2])).version, 2);
  const one = await metadata(url, null);
  assertEquals([one.version, one.endpoints[0]?.url], [1, `${url}/v2`]);
  const refused = async (body: string) =>
    (await post(url, { bearer: token, body })).status;
  assertEquals(await refused('{"supportedVersions":[4]}'), 400);
  assertEquals(await refused("{"), 400);
  assertEquals(await refused('{"__proto__":{"supportedVersions":[3]}}'), 400);
  for (const bearer of ["", `${token}x`]) {
    assertEquals((await post(url, { bearer })).status, 401, bearer);
  }
}

/** Invalid requests get 4xx, which clients do not retry. */
type Body = string | Uint8Array<ArrayBuffer>;

async function testErrors(cluster: TestCluster): Promise<void> {
  const url = cluster.httpUrl("node1");
  const { databaseId, token: bearer } = await metadata(url, [3]);
  const headers = {
    "x-denokv-version": "3",
    "x-denokv-database-id": databaseId,
  };
  type More = { bearer?: string; headers?: Record<string, string> };
  const status = async (method: string, body: Body, more: More = {}) =>
    (await post(`${url}/v2/${method}`, { bearer, headers, body, ...more }))
      .status;
  assertEquals(await status("atomic_write", ""), 200);
  assertEquals(await status("atomic_write", "", { bearer: `${token}x` }), 401);
  assertEquals(await status("atomic_write", "", { headers: {} }), 400);
  const wrong = { ...headers, "x-denokv-database-id": crypto.randomUUID() };
  assertEquals(await status("atomic_write", "", { headers: wrong }), 400);
  const old = { "x-transaction-domain-id": databaseId };
  assertEquals(await status("atomic_write", "", { headers: old }), 200);
  assertEquals(await status("nothing", ""), 404);
  const bad: [string, string, number][] = [
    ["an incomplete field", "12 11 0a", 400],
    ["an empty key", "12 08 12 04 0a 00 10 03 18 01", 400],
    ["no value", "12 07 0a 03 02 61 00 18 01", 400],
    ["encoding 9", "12 0e 0a 03 02 61 00 12 05 0a 01 09 10 09 18 01", 400],
    ["a u64 of a byte", "12 0e 0a 03 02 61 00 12 05 0a 01 09 10 02 18 01", 400],
    ["mutation 7", "12 0e 0a 03 02 61 00 12 05 0a 01 09 10 03 18 07", 400],
    [
      "expiry -2",
      "12 19 0a 03 02 61 00 12 05 0a 01 09 10 03 18 01 20 fe ff ff ff ff ff ff ff ff 01",
      400,
    ],
    ["a versionstamp of 3 bytes", "0a 0a 0a 03 02 61 00 12 03 00 00 01", 400],
    ["a message for a queue", "1a 03 0a 01 61", 422],
    [
      "a sum of bytes",
      "12 0e 0a 03 02 61 00 12 05 0a 01 09 10 03 18 03",
      409,
    ],
  ];
  for (const [what, body, expected] of bad) {
    assertEquals(await status("atomic_write", hex(body)), expected, what);
  }
  const queue = hex("1a 03 0a 01 61");
  const { text } = await post(`${url}/v2/atomic_write`, {
    bearer,
    headers,
    body: queue,
  });
  assertEquals(text, "Queues are not supported: enqueue() is refused\n");
  assertEquals(await status("atomic_write", new Uint8Array(9 << 20)), 413);
  assertEquals(await status("snapshot_read", hex("0a 00")), 400);
  assertEquals(
    await status("snapshot_read", hex("0a 0a 0a 02 02 61 12 01 ff 18 e9 07")),
    400,
  );
  const eleven = new Uint8Array(33).map((_, at) => hex("0a 01 0a")[at % 3]!);
  assertEquals(await status("watch", eleven), 400);
  const elements = "\n\0".repeat(100_000);
  for (const method of ["atomic_write", "snapshot_read", "watch"]) {
    const request = { bearer, headers, body: elements };
    const response = await post(`${url}/v2/${method}`, request);
    assertMatch(`${response.status} ${response.text}`, /^400 Too many fields/);
  }
  const get = await fetch(`${url}/v2/watch`, { headers });
  await get.body?.cancel();
  assertEquals(get.status, 405);
}

type Step = readonly [string, readonly unknown[], unknown?, number?];

/** Runs operations on a node and returns the result of the last one. */
async function perform(
  url: string,
  steps: readonly Step[],
  { client = "builtin", bearer = token }: {
    client?: Client;
    bearer?: string;
  } = {},
): Promise<unknown> {
  const args = [url, JSON.stringify(steps)];
  return JSON.parse(await run("writer.js", { args, token: bearer, client }));
}

/** Runs operations with the client whose values all the others can read. */
async function performReadable(
  url: string,
  ...steps: readonly Step[]
): Promise<void> {
  await perform(url, steps, { client: (await clients()).at(-1) ?? "npm" });
}

async function testExpiry(cluster: TestCluster): Promise<void> {
  const names = await clients();
  const waits = await Promise.all(cluster.ids.map((id, at) => {
    const client = names[at] ?? "builtin";
    return perform(cluster.httpUrl(id), [["gone", ["e", id], "x", 700]], {
      client,
    });
  }));
  for (const wait of waits) {
    const { atLeastMs, atMostMs } = wait as {
      atLeastMs: number;
      atMostMs: number;
    };
    assertGreaterOrEqual(atMostMs, 650);
    assertLess(atLeastMs, 2500);
  }
  // The leader deletes the entry.
  await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
  const prefix = "denokv/default/\x02e\0";
  await eventually(
    "no expired key",
    async () => await kv.count({ prefix, partial: true }) === 0,
  );
}

async function testWatches(cluster: TestCluster): Promise<void> {
  const url = cluster.httpUrl("node1");
  // The package sends no first state if no key exists.
  await performReadable(url, ["set", ["w", 1], "zero"]);
  const watchers = (await clients()).map((client, at) => {
    const args = [cluster.httpUrl(cluster.ids[at] ?? "")];
    return start("watcher.js", { args, token, client });
  });
  const printed = (text: string) =>
    Promise.all(watchers.map((watcher) => watcher.printed(text)));
  await printed('["zero",null]');
  await performReadable(url, ["set", ["w", 1], "one"]);
  await printed('["one",null]');
  await performReadable(url, ["expire", ["w", 1], "two", 3000]);
  await printed("[null,null]");
  await performReadable(url, ["set", ["w", 2], "end"]);
  for (const { output } of watchers) {
    assertEquals((await output).trim().split("\n"), [
      '["zero",null]',
      '["one",null]',
      '["two",null]',
      "[null,null]",
      '[null,"end"]',
    ]);
  }
}

/** Between the increments of a client, so that starting nodes and programs get CPU time. */
const PAUSE_MS = 150;

/** Starts 16 clients that increment a key, in one program for each type of client. */
async function incrementers(
  kind: "add" | "check",
  urls: readonly string[],
) {
  const names = await clients();
  const programs = names.map((client, at) => {
    const count = Math.floor((16 + at) / names.length);
    const args = [kind, String(count), String(PAUSE_MS), ...urls];
    return start("load.js", { args, token, client });
  });
  await Promise.all(programs.map((program) => program.printed("begun\n")));
  return async () => {
    for (const program of programs) await program.end();
    const results = await Promise.all(
      programs.map(async ({ output }): Promise<Increments> =>
        JSON.parse(lastLine(await output))
      ),
    );
    const total = (what: "acknowledged" | "attempted" | "errors") =>
      results.reduce((sum, one) => sum + one[what], 0);
    return {
      acknowledged: total("acknowledged"),
      attempted: total("attempted"),
      errors: total("errors"),
      written: results.flatMap(({ written }) => written),
    };
  };
}

interface Load {
  /**
   * Where sums go; by default, to the balancer. Clients that lose a connection may send a sum
   * twice.
   */
  readonly sumUrls?: readonly string[];
  /** Where writes with a check go; by default, to the balancer. */
  readonly checkUrls?: readonly string[];
  /** By default, all clients watch through the balancer. */
  readonly watch?: { url: string; clients?: readonly Client[] };
}

/**
 * Lets clients watch keys and increment two counters during a fault. No increment is lost or
 * invented.
 */
async function underLoad(
  cluster: TestCluster,
  fault: () => Promise<unknown>,
  { sumUrls, checkUrls, watch }: Load = {},
): Promise<void> {
  await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
  await kv.deleteRange({ prefix: "denokv/" });
  await using balancer = new Balancer(urlsOf(cluster, cluster.ids));
  const { url = balancer.url, clients: names = await clients() } = watch ?? {};
  const [add, check] = await Promise.all([
    incrementers("add", sumUrls ?? [balancer.url]),
    incrementers("check", checkUrls ?? [balancer.url]),
  ]);
  // The package sends no first state if no key exists. Clients don't retry their first connection.
  await performReadable(url, ["set", ["w", 1], "first"]);
  const watchers = names.map((client) =>
    start("watcher.js", { args: [url], token, client })
  );
  await Promise.all(watchers.map((one) => one.printed('["first",null]')));
  await fault();
  await performReadable(
    url,
    ["set", ["w", 1], "later"],
    ["set", ["w", 2], "end"],
  );
  for (const { output } of watchers) {
    assertEquals(lastLine(await output), '["later","end"]');
  }
  const [added, checked] = await Promise.all([add(), check()]);
  assertEquals([added.errors, checked.errors], [0, 0]);
  assertEquals(new Set(checked.written).size, checked.acknowledged);
  const assertCount = async (kind: string, min: number, max: number) => {
    const count = Number(await perform(url, [["get", [kind]]]));
    assert(
      min <= count && count <= max,
      `${kind}: ${min} <= ${count} <= ${max}`,
    );
  };
  const addsMax = sumUrls ? added.acknowledged : balancer.writes;
  const checksMax = checkUrls ? checked.acknowledged : checked.attempted;
  await assertCount("add", added.acknowledged, addsMax);
  await assertCount("check", checked.acknowledged, checksMax);
}

function urlsOf(cluster: TestCluster, ids: readonly string[]): string[] {
  return ids.map((id) => cluster.httpUrl(id));
}

/** No client retries after a wrong token. */
async function testWrongTokens(cluster: TestCluster): Promise<void> {
  const url = cluster.httpUrl("node3");
  await Promise.all((await clients()).map(async (client) => {
    const bearer = `${token}x`;
    await assertRejects(
      () => perform(url, [], { client, bearer }),
      Error,
      "401",
      client,
    );
  }));
}

/** Sums with limits, which Deno's own client cannot send. */
async function testSums(cluster: TestCluster): Promise<void> {
  const url = cluster.httpUrl("node2");
  const wire = await Wire.open(url, token);
  const key = Buffer.from("\x02s\0");
  const write = (mutation: Record<string, unknown>) =>
    wire.call("atomic_write", { mutations: [{ key, ...mutation }] });
  const value = () => perform(url, [["get", ["s"]]]);
  type Limits = { min?: unknown; max?: unknown; clamp?: boolean };
  const sum = (operand: unknown, { min, max, clamp = false }: Limits) =>
    write({
      value: { data: serialize(operand), encoding: 1 },
      mutationType: 3,
      ...min !== undefined && { sumMin: serialize(min) },
      ...max !== undefined && { sumMax: serialize(max) },
      sumClamp: clamp,
    });
  await perform(url, [["set", ["s"], 5]]);
  const cases: [Parameters<typeof sum>, number, unknown][] = [
    [[10, { max: 8, clamp: true }], 200, 8],
    [[1, { max: 8 }], 409, 8],
    [[-100, { min: -3, max: 8, clamp: true }], 200, -3],
    [[-1, { min: -3 }], 409, -3],
    [[2.5, { min: -3, max: 8 }], 200, -0.5],
    [[1, { max: 8n }], 409, -0.5],
    [[1n, {}], 409, -0.5],
  ];
  for (const [args, status, expected] of cases) {
    const text = Deno.inspect(args);
    const response = await sum(...args);
    assertEquals([response.status, await value()], [status, expected], text);
    if (status === 409) {
      assertMatch(response.text, /Sum operation|Cannot sum|different types/);
    }
  }
  await write({ mutationType: 2 });
  await sum(-(2n ** 70n), {});
  assertEquals((await sum(1n, { min: -5n, clamp: true })).status, 200);
  assertEquals(await value(), "-5n");
  assertMatch(
    (await sum(9n, { max: 3n })).text,
    /^The result of a Sum operation would exceed its range limit/,
  );
  const u64 = (number: bigint) => {
    const data = Buffer.alloc(8);
    data.writeBigUInt64LE(number);
    return { data, encoding: 2 };
  };
  await write({ mutationType: 1, value: u64(2n ** 64n - 2n) });
  await write({ mutationType: 3, value: u64(12n) });
  assertEquals(await value(), 10);
  await write({ mutationType: 5, value: u64(7n) });
  await write({ mutationType: 4, value: u64(3n) });
  assertEquals(await value(), 7);
}

/** The command line shows the entries of Deno KV. */
async function testCommandLine(cluster: TestCluster): Promise<void> {
  const url = cluster.httpUrl("node1");
  const key = ["shown", 1, true];
  const { versionstamp } = await perform(url, [
    ["set", key, { a: [1, "x"] }],
  ]) as { versionstamp: string };
  const prefix = "denokv/default/\x02shown";
  const at = ["--endpoints", cluster.address("node2")];
  const { out } = await dkv(["list", prefix, "--json", ...at]);
  const entry = JSON.parse(out);
  assertEquals(entry.denoKey, 'denokv/default/["shown", 1, true]');
  assertEquals(entry.denoValue, '{ a: [ 1, "x" ] }');
  // A versionstamp is a revision, so writes through other protocols increase it too.
  const hex = entry.modRevision.toString(16).padStart(16, "0");
  assertEquals(versionstamp, `${hex}0000`);
  await dkv(["put", "between", "x", ...at]);
  const later = await perform(url, [["set", key, 2]]) as {
    versionstamp: string;
  };
  const revision = Number.parseInt(later.versionstamp.slice(0, 16), 16);
  assertGreaterOrEqual(revision, entry.modRevision + 2);
}

const FEATURES: Steps = {
  "metadata": ({ cluster }) => testMetadata(cluster),
  "invalid requests": ({ cluster }) => testErrors(cluster),
  "expiry": ({ cluster }) => testExpiry(cluster),
  "watches": ({ cluster }) => testWatches(cluster),
  "wrong tokens": ({ cluster }) => testWrongTokens(cluster),
  "sums": ({ cluster }) => testSums(cluster),
  "the command line": ({ cluster }) => testCommandLine(cluster),
  "random sequences": async ({ cluster }) => {
    const args = [String(SEED), "24", ...urlsOf(cluster, cluster.ids)];
    assertMatch(
      await run("differ.ts", { args, token }),
      /^equal: 24 sequences/,
    );
    await cluster.agreed();
  },
};

const FAULTS: Steps = {
  "without a fault, each increment counts once": async ({ cluster }) => {
    const urls = urlsOf(cluster, cluster.ids);
    await underLoad(cluster, () => cluster.leader(), {
      sumUrls: urls,
      checkUrls: urls,
    });
  },
  "clients continue when the leader is killed": async ({ cluster }) => {
    const leader = await cluster.leader();
    const checkUrls = urlsOf(cluster, await cluster.followers());
    // A watch of the package ends with its node, so it goes to a follower.
    const watch = { url: checkUrls[0]! };
    await underLoad(cluster, () => cluster.kill(leader), { checkUrls, watch });
    await cluster.restart(leader);
  },
  "clients continue during a rolling restart": ({ cluster }) =>
    underLoad(cluster, async () => {
      for (const id of cluster.ids) {
        assertEquals((await cluster.stop(id)).code, 0);
        await cluster.restart(id);
        await cluster.leader();
      }
    }),
  "clients continue after a restart of all nodes": ({ cluster }) =>
    underLoad(cluster, async () => {
      await cluster.killAll();
      await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    }, { watch: { url: cluster.httpUrl("node1"), clients: ["builtin"] } }),
};

clusterSteps(
  "kv connect: all clients",
  { kvConnect: {} },
  { ...FEATURES, ...FAULTS },
);

/** Starts a write that the leader cannot commit, because the other nodes are frozen. */
async function stuckWrite(
  cluster: TestCluster,
  leader: string,
): Promise<{ response: ReturnType<Wire["call"]> }> {
  const wire = await Wire.open(cluster.httpUrl(leader), token);
  for (const id of cluster.ids) if (id !== leader) cluster.freeze(id);
  const { lastIndex } = await cluster.status(leader);
  const mutation = setting("stuck", Buffer.from(leader));
  const response = wire.call("atomic_write", { mutations: [mutation] });
  await eventually(
    "the write in the log",
    async () => (await cluster.status(leader)).lastIndex > lastIndex,
  );
  return { response };
}

clusterTest(
  "kv connect: a stopping node responds to pending writes",
  {
    kvConnect: {},
    // The leader steps down only a second after its followers were frozen.
    settings: { electionTicksMin: 20 },
  },
  async (cluster) => {
    const thaw = (leader: string) => {
      for (const id of cluster.ids) if (id !== leader) cluster.thaw(id);
    };
    const first = await cluster.leader();
    const done = await stuckWrite(cluster, first);
    cluster.node(first).kill("SIGTERM");
    // The node takes no more connections, and waits for the write.
    await eventually(
      "a refusal",
      () => cluster.page(first, "/livez").then(() => false, () => true),
    );
    thaw(first);
    const { status, message } = await done.response;
    assertEquals([status, message.status], [200, "WRITE_SUCCESS"]);
    assertEquals((await cluster.node(first).exited).code, 0);
    await cluster.restart(first);

    // It does not wait forever. Then the outcome is unknown, and the client must not retry.
    const second = await cluster.leader();
    const unknown = await stuckWrite(cluster, second);
    assertEquals((await cluster.stop(second)).code, 0);
    const { status: outcome, text } = await unknown.response;
    assertEquals(outcome, 409, text);
    assertMatch(text, /\(OUTCOME_UNKNOWN\)$/m);
    thaw(second);
  },
);

/** All ranges of a read are from one revision, even if it takes several pages. */
async function testSingleRevision(cluster: TestCluster): Promise<void> {
  const wire = await Wire.open(cluster.httpUrl("node1"), token);
  const keys = Array.from({ length: 12 }, (_, at) => {
    return Buffer.from(`\x02big\0\x02${String.fromCharCode(97 + at)}\0`);
  });
  let isDone = false;
  const write = async () => {
    for (let round = 0; !isDone; round++) {
      const mutations = keys.map((key) => ({
        key,
        value: { data: Buffer.alloc(60_000, round), encoding: 3 },
        mutationType: 1,
      }));
      const { status } = await wire.call("atomic_write", { mutations });
      assertEquals(status, 200);
    }
  };
  const writing = Promise.all([write(), write(), write(), write()]);
  const stamps = new Set<string>();
  const bounds = {
    start: Buffer.from("\x02big\0\0"),
    end: Buffer.from("\x02big\0\xff", "latin1"),
  };
  try {
    while (stamps.size < 40) {
      const ranges = [false, true, false].map((reverse) => ({
        ...bounds,
        limit: 100,
        reverse,
      }));
      const { message } = await wire.call("snapshot_read", { ranges });
      const read = message.ranges as {
        values: { key: string; versionstamp: string }[];
      }[];
      const all = read.flatMap(({ values }) => values);
      if (all.length === 0) continue;
      const names = keys.map((key) => key.toString("base64"));
      assertEquals(
        read.map(({ values }) => values.map(({ key }) => key)),
        [names, names.toReversed(), names],
      );
      const found = new Set(all.map(({ versionstamp }) => versionstamp));
      assertEquals(found.size, 1);
      stamps.add(all[0]!.versionstamp);
    }
  } finally {
    isDone = true;
    await writing;
  }
}

clusterTest("kv connect: the configuration can raise the limits", {
  nodes: 1,
  kvConnect: {
    limits: {
      valueBytesMax: 500_000,
      payloadBytesMax: 900_000,
      checksMax: 300,
      mutationsMax: 2000,
      rangesMax: 20,
      entriesMax: 3000,
      watchedKeysMax: 30,
    },
  },
}, async (cluster) => {
  const wire = await Wire.open(cluster.httpUrl("node1"), token);
  const key = (at: number) => Buffer.from(`\x02${at}\0`);
  const many = <T>(count: number, one: (at: number) => T) =>
    Array.from({ length: count }, (_, at) => one(at));
  const set = (at: number, bytes: number) =>
    setting(`${at}`, Buffer.alloc(bytes, 7));
  const writes = (...mutations: unknown[]) =>
    wire.call("atomic_write", { mutations });
  const checks = (count: number) =>
    wire.call("atomic_write", {
      checks: many(count, () => ({ key: key(0), versionstamp: "" })),
    });
  const reads = (count: number, limit: number) =>
    wire.call("snapshot_read", {
      ranges: many(count, () => ({ start: key(0), end: key(1), limit })),
    });
  const watches = (count: number) =>
    wire.call("watch", { keys: many(count, (at) => ({ key: key(at) })) });
  const cases: [string, () => ReturnType<Wire["call"]>, number][] = [
    ["300 checks", () => checks(300), 200],
    ["301 checks", () => checks(301), 400],
    ["a value of 500,000", () => writes(set(0, 500_000)), 200],
    ["a value of 500,001", () => writes(set(0, 500_001)), 413],
    ["899,994 bytes", () => writes(set(0, 499_997), set(1, 399_997)), 200],
    ["900,001 bytes", () => writes(set(0, 499_997), set(1, 399_998)), 413],
    ["2,000 changes", () => writes(...many(2000, (at) => set(at, 1))), 200],
    ["2,001 changes", () => writes(...many(2001, (at) => set(at, 1))), 400],
    ["20 ranges", () => reads(20, 150), 200],
    ["21 ranges", () => reads(21, 1), 400],
    ["3,001 entries", () => reads(1, 3001), 400],
    ["30 keys watched", () => watches(30), 200],
    ["31 keys watched", () => watches(31), 400],
  ];
  for (const [what, call, status] of cases) {
    const response = await call();
    assertEquals(response.status, status, `${what}: ${response.text}`);
  }
  const { message } = await wire.call("snapshot_read", {
    ranges: [{ start: Buffer.of(2), end: Buffer.of(3), limit: 3000 }],
  });
  const [range] = message.ranges as { values: unknown[] }[];
  assertEquals(range?.values.length, 2000);
  await testSingleRevision(cluster);
});
