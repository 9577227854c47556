/** Who gets what from the console's files, and from gRPC-Web. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { Buffer } from "node:buffer";
import protobuf from "protobufjs";
import PROTO from "../../../proto/kvstore.proto" with { type: "text" };
import { PREFIX_BYTES, prefixOf } from "../../../base/http2/message_reader.ts";
import { toLatin1 } from "../../../base/encoding/latin1.ts";
import { Reader } from "../../../base/encoding/protobuf.ts";
import * as api from "../../../proto/generated/kvstore_client.ts";
import { connect } from "../../../client/client.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { assertConsoleComplete } from "../../harness/console.ts";
import { endpoints, run } from "../../harness/dkv.ts";
import { openSocket } from "../../harness/raw_http2.ts";
import { bytes } from "../../harness/load.ts";

/** All methods of dkv's API. */
const PATHS = [
  ...Array.from(PROTO.matchAll(/^service (\w+) \{[^}]*\}/gm)).flatMap((
    [text, service],
  ) =>
    Array.from(
      text.matchAll(/rpc (\w+)/g),
      ([, name]) => `/kvstore.v1.${service}/${name}`,
    )
  ),
  // After a logout, the other methods would be refused for that reason alone, so it comes last.
].sort((a, b) => Number(a.endsWith("LogOut")) - Number(b.endsWith("LogOut")));

const ROOT = protobuf.parse(PROTO).root;

const INDEX = { prefix: bytes("a/"), name: "a", fields: ["a"] };

/** What only some methods need. */
const OWN_FIELDS: Record<string, object> = {
  CreateIndexes: { indexes: [INDEX] },
  DeleteMatches: { range: { index: INDEX }, all: true },
  EraseTenant: { tenant: bytes("a") },
  CloseTenant: { tenant: bytes("a") },
  ReopenTenant: { tenant: bytes("a") },
  DropIndex: { index: INDEX },
  NoteCheck: { index: INDEX },
  ChangeUsers: { addRole: "role" },
  ChangeDatabases: { delete: "default" },
  Grant: { ttlMs: 60_000 },
  Listen: { concurrency: 1, ttlMs: 60_000 },
  TimeToLive: { key: null },
  Watch: { create: { watchId: 1, key: bytes("a") } },
  Pipeline: { operations: [{ id: 1, get: { key: bytes("a") } }] },
};

/** Enough fields to make each request valid. */
const REQUEST = {
  key: bytes("a"),
  queue: bytes("queue:a/"),
  nodeId: "node1",
  remove: true,
  lease: 1,
  then: [{ get: { key: bytes("a") } }],
};

/** The status, and the body at least up to the end of its first message. */
async function post(
  url: string,
  headers: Record<string, string> = {},
  request: object = REQUEST,
) {
  const name = url.split("/").at(-1)!;
  const type = ROOT.lookupType(
    ROOT.lookup(url.split("/").slice(-2).join("."))?.toJSON().requestType,
  );
  const message = type.encode(
    type.fromObject({ ...request, ...OWN_FIELDS[name] }),
  )
    .finish();
  const body = new Uint8Array([...prefixOf(message.length), ...message]);
  const response = await fetch(url, {
    method: "POST",
    headers: { "content-type": "application/grpc-web", ...headers },
    body,
  });
  let data = Buffer.alloc(0);
  for await (const chunk of response.body!) {
    data = Buffer.concat([data, chunk]);
    if (
      data.length >= PREFIX_BYTES &&
      data.length >= PREFIX_BYTES + data.readUInt32BE(1)
    ) break;
  }
  return { status: response.status, data, text: toLatin1(data) };
}

/** The methods that serve each caller. */
const OPEN_METHODS = {
  stranger: ["Cluster/Status"],
  forger: [],
  ended: ["Cluster/Status"],
  // Every user may have leases, and know the revision of `default`.
  ann: [
    "KeyValue/Grant",
    "KeyValue/Revoke",
    "KeyValue/KeepAlive",
    "KeyValue/KeepAliveOnce",
    "KeyValue/TimeToLive",
    "History/Locate",
    "Databases/ListDatabases",
    "Cluster/Status",
    "Cluster/Top",
    "Users/LogOut",
  ],
};

/** The node serves the console's own files, and no other module. */
async function checkFiles(url: string): Promise<void> {
  await assertConsoleComplete(url);
  const page = await fetch(url);
  assertMatch(await page.text(), /<script type="module"/);
  assertMatch(
    page.headers.get("content-security-policy")!,
    /default-src 'none'.*frame-ancestors 'none'/,
  );
  for (
    const path of [
      "/static/service/console/routes.ts",
      "/static/node.ts",
      "/static/constructor",
    ]
  ) {
    const response = await fetch(url + path);
    await response.body?.cancel();
    assertEquals(response.status, 404);
  }
}

/** Another site can make no call unless it is listed, and can never read the metrics. */
async function checkOtherSites(url: string): Promise<void> {
  const status = `${url}/kvstore.v1.Cluster/Status`;
  assertEquals((await post(status, { origin: url })).status, 200);
  assertEquals(
    (await post(status, { origin: "http://example.org" })).status,
    403,
  );
  const listed = { origin: "https://shop.example" };
  assertEquals((await post(status, listed)).status, 200);
  assertEquals(
    (await post(status, { "content-type": "text/plain" })).status,
    415,
  );
  const metrics = await fetch(`${url}/metrics`, { headers: listed });
  await metrics.body?.cancel();
  assertEquals(metrics.status, 403);
  for (const request of ["GET /", "POST /kvstore.v1.Cluster/Status"]) {
    using socket = await openSocket(new URL(url).host);
    await socket.write(
      bytes(
        `${request} HTTP/1.1\r\nHost: example.org\r\nContent-Length: 0\r\n\r\n`,
      ),
    );
    const head = new Uint8Array(12);
    await socket.read(head);
    assertEquals(head, bytes("HTTP/1.1 403"));
  }
}

clusterTest(
  "metrics: without a login, an unknown host name gets no name of a tenant or queue",
  ONE_NODE,
  async (cluster) => {
    const [address = ""] = cluster.addresses;
    await using kv = await connect(address, { timeoutMs: 30_000 });
    await kv.tenants.of("acme").queue("invoices").enqueue("");
    const metrics = async (headers: string) => {
      using socket = await openSocket(address);
      await socket.write(bytes(`GET /metrics HTTP/1.0\r\n${headers}\r\n\r\n`));
      return await new Response(socket.readable).text();
    };
    await eventually(
      "the queue in the metrics",
      async () => /acme.*invoices/.test(await metrics("Host: localhost")),
    );
    for (const token of ["", "\r\nAuthorization: Bearer made-up"]) {
      const text = await metrics(`Host: example.org${token}`);
      assertMatch(text, /^etcd_server_has_leader 1$/m);
      assertEquals(text.match(/acme|invoices/), null);
    }
  },
);

clusterTest(
  "console: its routes give nothing to other sites, strangers and users without permissions",
  { ...ONE_NODE, kvConnect: {}, httpOrigins: ["https://shop.example"] },
  async (cluster) => {
    const url = cluster.httpUrl("node1");
    await checkFiles(url);
    const dkv = async (command: string) => {
      const { code, err } = await run(command.split(" "), {
        env: {
          ...endpoints(cluster),
          ...command.includes("--user") && { DKV_PASSWORD: "secret" },
        },
        input: "secret\n",
      });
      assertEquals(code, 0, err);
    };
    for (
      const command of [
        "user add root --role root",
        "user add ann",
        "user add bob --role root",
        "auth enable",
      ]
    ) await dkv(command);
    await checkOtherSites(url);
    const logIn = async (user: string) => {
      const path = PATHS.find((one) => one.endsWith("LogIn"));
      const { data } = await post(url + path, {}, { user, password: "secret" });
      const message = data.subarray(PREFIX_BYTES, PREFIX_BYTES + data[4]!);
      return { token: api.readLogInResponse(new Reader(message)).token };
    };
    const callers = {
      stranger: {},
      forger: { token: "AAAA" },
      ann: await logIn("ann"),
      ended: await logIn("bob"),
    };
    await dkv("user password bob --user root");
    for (const [caller, headers] of Object.entries(callers)) {
      const served: string[] = [];
      for (const path of PATHS) {
        const { status, text } = await post(url + path, headers);
        assertEquals(status, 200);
        assert(!text.includes(":status"), text);
        if (/AUTH_|PERMISSION_DENIED/.test(text)) continue;
        assert(!/voter/.test(text) || caller === "ann", text);
        served.push(path);
      }
      assertEquals(
        served,
        OPEN_METHODS[caller as "ann"].map((name) => `/kvstore.v1.${name}`),
        caller,
      );
    }
  },
);
