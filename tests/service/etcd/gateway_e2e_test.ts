/**
 * The gateway as an HTTP server. `diff_integration_test.ts` compares its messages with etcd's
 * messages.
 */

import { assert, assertEquals, assertLess, assertMatch } from "@std/assert";
import { Users } from "../../../mod.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { createDatabase } from "../../harness/kinds.ts";
import { bytes } from "../../harness/load.ts";
import { liveBytes } from "../../harness/memory.ts";
import type { Message } from "./client.ts";
import { GatewayClient, PATHS } from "./gateway_client.ts";
import { openSocket } from "../../harness/raw_http2.ts";

const key = bytes("k");
/** For large values on a busy machine. */
const PATIENT = { timeoutMs: 30_000 };

/** A request of HTTP/1.1 whose response is read only on demand, with its framing. */
async function post(
  address: string,
  path: string,
  { body = "", head = "Host: localhost" },
) {
  const connection = await openSocket(address);
  await connection.write(bytes(
    `POST ${path} HTTP/1.1\r\n${head}\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
  ));
  const buffer = new Uint8Array(65_536);
  let text = "";
  return {
    async until(regexp: RegExp): Promise<string> {
      while (!regexp.test(text)) {
        const count = await connection.read(buffer);
        assert(count !== null, text);
        text += new TextDecoder().decode(buffer.subarray(0, count));
      }
      return text;
    },
    [Symbol.dispose]: () => connection.close(),
  };
}

/** Parses each chunk of a response by itself, as Patroni does. */
function chunksOf(response: string) {
  const lines = response.split("\r\n\r\n")[1]!.split("\r\n");
  return lines.filter((_, at) => at % 2 === 1).map((line) => JSON.parse(line));
}

async function checkStatuses(address: string): Promise<void> {
  const body = '{"key":"aw=="}';
  const cases: [number, string, { body?: string; head?: string }][] = [
    [200, "/v3beta/kv/put?ignored", { body: `${body} ignored` }],
    [200, "/v3/kv/lease/leases", {}],
    [200, "/v3/kv/put", {
      body,
      head: "Host: localhost\r\nOrigin: http://localhost",
    }],
    [403, "/v3/kv/put", {
      body,
      head: "Host: localhost\r\nOrigin: http://example.com",
    }],
    [403, "/v3/kv/put", { body, head: "Host: localhost\r\nOrigin: null" }],
    [403, "/v3/kv/range", {
      body,
      head: "Host: example.com\r\nOrigin: http://example.com",
    }],
    [404, "/v3alpha/kv/put", { body }],
    [404, "/v3/kv/get", { body }],
    [503, "/v3/kv/put", { body, head: "Host: localhost\r\nGrpc-Timeout: 0m" }],
  ];
  for (const path of Object.values(PATHS)) {
    cases.push([400, `/v3/${path}`, { body: "{" }]);
  }
  for (const [status, path, request] of cases) {
    using response = await post(address, path, request);
    assertEquals((await response.until(/\n/)).slice(9, 12), `${status}`, path);
  }
  const url = `http://${address}/v3/lease/revoke`;
  assertEquals((await fetch(url)).status, 405);
  const lost = await fetch(url, { method: "POST", body: '{"ID":7}' });
  const message = "etcdserver: requested lease not found";
  assertEquals(await lost.json(), { error: message, code: 5, message });
}

/** Reads a range, and keeps none of its values, which would count as the memory of the node. */
async function valueSizesOf(address: string, range: Message) {
  const gateway = new GatewayClient(`http://${address}`);
  const { kvs } = await gateway.call("KV.Range", range);
  return (kvs as { value: string }[]).map(({ value }) => value.length);
}

async function checkLargeRange(cluster: TestCluster): Promise<void> {
  const [count, value] = [50, new Uint8Array(1_000_000).fill(7)];
  const address = cluster.address("node1");
  for (let at = 0; at < count; at++) {
    await cluster.call("node1", "KeyValue.Put", {
      key: bytes(`l${at}`),
      value,
    }, PATIENT);
  }
  const body = JSON.stringify({ key: btoa("l"), range_end: btoa("m") });
  const before = liveBytes();
  using unread = new DisposableStack();
  for (let at = 0; at < 8; at++) {
    await unread.use(await post(address, "/v3/kv/range", { body })).until(
      /kvs/,
    );
  }
  const sizes = await valueSizesOf(address, JSON.parse(body));
  assertEquals(sizes, Array(count).fill(value.length));
  // The unread responses have 533 MB.
  assertLess(liveBytes() - before, 200_000_000);
  const url = `http://${address}/v3/kv/rangestream`;
  const lines = await (await fetch(url, { method: "POST", body })).text();
  assertEquals(lines.match(/"key":/g)?.length, count);
}

clusterTest(
  "etcd/gateway: statuses, large responses, and one chunk per message",
  ONE_NODE,
  async (cluster) => {
    const address = cluster.address("node1");
    await checkStatuses(address);
    await checkLargeRange(cluster);

    using renewals = await post(address, "/v3/lease/keepalive", {
      body: '{"ID":1}\n{"ID":2}',
    });
    const renewed = chunksOf(await renewals.until(/\r\n0\r\n\r\n$/));
    assertEquals(renewed.map(({ result }) => result.ID), ["1", "2"]);

    const create = '{"create_request":{"key":"aw=="}}';
    using watch = await post(address, "/v3/watch", {
      body:
        `${create}${create}{"cancel_request":{"watch_id":1}}{"progress_request":{}}`,
    });
    assertMatch(await watch.until(/"watch_id":"-1"/), /x-accel-buffering: no/);
    const value = new Uint8Array(300_000);
    await cluster.call("node1", "KeyValue.Put", { key, value }, PATIENT);
    await watch.until(/\]\}\}\n/);
    await cluster.stop("node1");
    const [, , canceled, , changed, { error }] = chunksOf(
      await watch.until(/\r\n0\r\n\r\n$/),
    );
    assertEquals(
      [canceled.result.watch_id, canceled.result.canceled],
      ["1", true],
    );
    assertEquals(atob(changed.result.events[0].kv.value).length, value.length);
    assertEquals([error.code, error.grpc_code, error.http_code], [14, 14, 503]);
  },
);

/** Uses keys, leases and members, and returns all headers. */
async function useKeys(gateway: GatewayClient): Promise<Message[]> {
  const watch = gateway.outcomes("Watch.Watch", { create_request: { key } });
  await watch.next();
  const grant = await gateway.call("Lease.LeaseGrant", { TTL: 60 });
  const responses = [
    grant,
    // Only a client with a login may send a request of this size.
    await gateway.call("KV.Put", { key, value: bytes("v".repeat(50_000)) }),
    await gateway.call("Lease.LeaseKeepAlive", { ID: grant["ID"] }),
    await gateway.call("Cluster.MemberList"),
    await gateway.call("Maintenance.Alarm"),
  ];
  assertMatch(JSON.stringify((await watch.next()).value), /"value":"v{50000}"/);
  await watch.return();
  return responses.map(({ header }) => header as Message);
}

clusterTest(
  "etcd/gateway: TLS, users and databases, also on a node without a replica",
  { secure: true, inProcess: true },
  async (cluster) => {
    const { ca, cert, key: privateKey } = cluster.tls;
    const orders = await createDatabase(cluster, {
      name: "orders",
      replicas: 2,
    });
    const events = await createDatabase(cluster, { name: "events", shards: 2 });
    await using admin = await orders.connect({ database: "default" });
    const users = new Users(admin);
    await users.add("ann", "secret", { database: "orders" });
    await users.addRole("clerk");
    await users.grantPermission(
      "clerk",
      "readWrite",
      { prefix: "" },
      { database: "orders" },
    );
    await users.grantRole("ann", "clerk");
    await Promise.all([orders.leaderOf("k"), events.leaderOf("k")]);
    // The groups must have different terms.
    for (const nodeId of cluster.ids) {
      await eventually(
        `${nodeId} leads`,
        () => cluster.call(nodeId, "Cluster.TransferLeadership", { nodeId }),
      );
    }
    const headers: Message[] = [];
    for (const [at, address] of cluster.addresses.entries()) {
      const origin = `https://${address}`;
      const tls = { caCerts: [ca], http2: at !== 1 };
      using client = Deno.createHttpClient(tls);
      using root = Deno.createHttpClient({ ...tls, cert, key: privateKey });
      const as = (headers: Record<string, string>, own = client) =>
        new GatewayClient(origin, {
          client: own,
          headers: { origin, ...headers },
        });
      const login = await as({ authorization: "expired" })
        .call("Auth.Authenticate", { name: "ann", password: "secret" });
      const authorization = `${at === 0 ? "Bearer " : ""}${login["token"]}`;
      headers.push(
        login["header"] as Message,
        ...await useKeys(as({ authorization })),
      );
      for (const database of ["default", events.partOf("k")]) {
        headers.push(...await useKeys(as({ "dkv-database": database }, root)));
      }
      await checkRefusals(as, authorization);
      const init = { client, headers: { origin: `http://${address}` } };
      assertEquals((await fetch(`${origin}/v3/kv/range`, init)).status, 403);
    }
    const byCluster = Map.groupBy(headers, (header) => header["cluster_id"]);
    assertEquals(byCluster.size, 3);
    for (const same of byCluster.values()) {
      const terms = same.map((header) => Number(header["raft_term"]));
      assertEquals(terms, terms.toSorted((a, b) => a - b));
    }
  },
);

async function checkRefusals(
  as: (headers: Record<string, string>) => GatewayClient,
  authorization: string,
): Promise<void> {
  const put = { key, value: new Uint8Array(50_000) };
  const codeWith = async (headers: Record<string, string>) => {
    const outcome = await as(headers).tryCall("KV.Put", put);
    return "error" in outcome && outcome.error.code;
  };
  assertEquals(await codeWith({}), "400 3");
  assertEquals(await codeWith({ authorization: "wrong" }), "401 16");
  const foreign = { authorization, "dkv-database": "default" };
  assertEquals(await codeWith(foreign), "403 7");
  const request = { key, name: "root", ID: 1, create_request: { key } };
  for (const name in PATHS) {
    const outcome = await as({}).tryCall(name, request);
    assert("error" in outcome || outcome.response["canceled"], name);
  }
}
