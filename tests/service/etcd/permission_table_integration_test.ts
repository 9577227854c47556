/** Requests of every kind of caller have the same outcome as in a real etcd. */

import { assert, assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { bytes } from "../../harness/load.ts";
import { SEED } from "../../harness/seed.ts";
import { comparePermissions } from "./permissions.ts";
import { comparisonTest } from "./real_etcd.ts";

const password = "secret";
/** The user app may read and write below `own/`, read below `read/`, and write below `write/`. */
const ACCESS = { own: "READWRITE", read: "READ", write: "WRITE", other: null };
/** Each has a key with its own lease, whose ids count from 1. */
const PREFIXES = Object.keys(ACCESS);

/** The fields of all responses and errors. */
interface Response {
  header?: { revision: string } | null;
  token: string;
  details?: string;
  cancel_reason?: string;
}

type Case = readonly [method: string, request: object];

const under = (name: string) => ({
  key: bytes(`${name}/`),
  range_end: bytes(`${name}0`),
});
const grant = (
  key: string,
  end: string,
): Case => ["Auth.RoleGrantPermission", {
  name: "spare",
  perm: { key: bytes(key), range_end: bytes(end) },
}];

const CASES: readonly Case[] = [
  ...PREFIXES.flatMap((prefix, at): Case[] => {
    const key = bytes(`${prefix}/key`);
    const puts = [
      { ignore_lease: true },
      { ignore_value: true, lease: at + 1 },
      { prev_kv: true, lease: at + 1 },
    ].map((put) => ({ key, ...put }));
    return [
      ...puts.map((put): Case => ["KV.Put", put]),
      ...puts.map((
        request_put,
      ): Case => ["KV.Txn", {
        failure: [{ request_txn: { success: [{ request_put }] } }],
      }]),
      ["KV.Range", under(prefix)],
      ["KV.Range", { key, revision: 1e6 }],
      ["KV.Range", { key, range_end: key }],
      ["Watch.Watch", { create_request: under(prefix) }],
      ["Watch.Watch", { create_request: { key, range_end: key } }],
      ["Election.Leader", { name: bytes(prefix) }],
      ["Lock.Unlock", { key: bytes(`${prefix}/none`) }],
    ];
  }),
  ...[0, 1, 2, 3, 4, 99].flatMap((ID): Case[] => [
    ["Lease.LeaseKeepAlive", { ID }],
    ["Lease.LeaseTimeToLive", { ID }],
    ["Lease.LeaseTimeToLive", { ID, keys: true }],
  ]),
  ["Lease.LeaseLeases", {}],
  ["Lease.LeaseGrant", { TTL: 600 }],
  ["Lease.LeaseGrant", { TTL: 1e12 }],
  ["Lease.LeaseRevoke", { ID: 0 }],
  ["Lease.LeaseRevoke", { ID: 99 }],
  ["KV.Compact", { revision: -1 }],
  ["KV.Compact", { revision: 1e6 }],
  ["Cluster.MemberList", {}],
  ["Cluster.MemberRemove", { ID: 1 }],
  ["Maintenance.Status", {}],
  ["Maintenance.Alarm", { action: "GET" }],
  ["Maintenance.Alarm", { action: "DEACTIVATE" }],
  ["Maintenance.HashKV", {}],
  ["Maintenance.MoveLeader", { targetID: 1 }],
  ["Auth.AuthStatus", {}],
  ["Auth.AuthEnable", {}],
  ["Auth.UserList", {}],
  ["Auth.RoleList", {}],
  ...["app", "root", "missing"].flatMap((
    name,
  ): Case[] => [["Auth.UserGet", { name }], ["Auth.RoleGet", { role: name }]]),
  ...["", "b"].flatMap((key) =>
    ["", "\0", "a", "b", "c"].map((end) => grant(key, end))
  ),
];

/** The first response of any kind of method, or the error. */
function first(
  client: GrpcClient,
  [method, request]: Case,
  metadata: Record<string, string>,
): Promise<Response> {
  const call = client.duplex<Response>(method, metadata);
  call.write(request);
  if (!/Watch|KeepAlive/.test(method)) call.end();
  const { promise, resolve } = Promise.withResolvers<Response>();
  call.on("data", resolve);
  call.on("error", (error) => resolve(error as Error & Response));
  return promise.finally(() => call.cancel());
}

async function logIn(client: GrpcClient, name: string): Promise<string> {
  return (await client.unary<Response>("Auth.Authenticate", { name, password }))
    .token;
}

async function outcomesAt(address: string): Promise<string[]> {
  using client = await GrpcClient.open(address, ETCD_API);
  for (const name of ["root", "app", "spare"]) {
    await client.unary("Auth.UserAdd", { name, password });
    await client.unary("Auth.RoleAdd", { name });
    await client.unary("Auth.UserGrantRole", { user: name, role: name });
  }
  for (const [at, [prefix, permType]] of Object.entries(ACCESS).entries()) {
    await client.unary("Lease.LeaseGrant", { ID: at + 1, TTL: 600 });
    await client.unary("KV.Put", {
      key: bytes(`${prefix}/key`),
      lease: at + 1,
    });
    if (permType === null) continue;
    await client.unary("Auth.RoleGrantPermission", {
      name: "app",
      perm: { permType, ...under(prefix) },
    });
  }
  await client.unary("Auth.AuthEnable", {});
  const callers = {
    anonymous: {},
    invalid: { token: "invalid" },
    app: { authorization: await logIn(client, "app") },
    root: { token: await logIn(client, "root") },
  };
  const outcomes = [];
  for (const [caller, metadata] of Object.entries(callers)) {
    for (const [at, one] of CASES.entries()) {
      const { details, cancel_reason } = await first(client, one, metadata);
      // In a few methods, etcd doesn't translate the errors of its package `auth`.
      const outcome = details?.replace(/^auth:/, "etcdserver:") ??
        cancel_reason;
      outcomes.push(`${caller}, case ${at}, ${one[0]}: ${outcome || "ok"}`);
    }
  }
  return outcomes;
}

comparisonTest(
  "etcd/permissions: each caller gets the same outcome as in etcd",
  async (addresses) => {
    const [expected = [], actual = []] = await Promise.all(
      addresses.map(outcomesAt),
    );
    // etcd 3.5.30 refuses this call. dkv follows the releases before and after it.
    const status = expected.findIndex((one) =>
      /^app, .* Maintenance.Status/.test(one)
    );
    expected[status] = expected[status]!.replace(/: .*/, ": ok");
    assertEquals(
      actual.filter((one) => !expected.includes(one)),
      expected.filter((one) => !actual.includes(one)),
    );
  },
);

comparisonTest(
  "etcd/permissions: users may do the same as in etcd, while their roles change",
  async (addresses) => {
    const requests = 800;
    const { allowed, refused } = await comparePermissions(addresses, {
      seed: SEED,
      requests,
    });
    assert(Math.min(allowed, refused) > requests / 10);
  },
);

clusterTest(
  "etcd/permissions: a user gets neither leases nor the revision of a foreign database",
  ONE_NODE,
  async (cluster) => {
    await using root = await connect(cluster.addresses, { timeoutMs: 20_000 });
    const users = new Users(root);
    for (const name of ["shop", "plain"]) await root.databases.create(name);
    await root.databases.create("sharded", { shards: 2 });
    await users.add("root", password);
    await users.add("bob", password);
    await users.addRole("shop");
    await users.grantPermission(
      "shop",
      "readWrite",
      { prefix: "" },
      { database: "shop" },
    );
    await users.grantRole("bob", "shop");
    await users.enableAuth();
    using client = await GrpcClient.open(cluster.address("node1"), {
      ...ETCD_API,
      protos: [...ETCD_API.protos!, "kvstore.proto"],
    });
    const token = await logIn(client, "bob");
    const grants: Case[] = [
      ["Lease.LeaseGrant", { TTL: 60 }],
      ["KeyValue.Grant", { ttl_ms: 60_000 }],
    ];
    const others: Case[] = [
      ["KV.Txn", {}],
      ["Auth.Authenticate", { name: "bob", password }],
      ["Auth.UserGet", { name: "bob" }],
      ["Cluster.Status", {}],
      ["Databases.ListDatabases", {}],
      ["KeyValue.KeepAlive", { lease: 1 }],
      ["KeyValue.Watch", { create: { key: bytes("k") } }],
      ["KeyValue.Pipeline", { operations: [{ get: { key: bytes("k") } }] }],
    ];
    for (const database of ["default", "plain", "sharded#1"]) {
      for (const one of [...CASES, ...grants, ...others]) {
        const { header, details } = await first(client, one, {
          token,
          "dkv-database": database,
        });
        assertEquals(header?.revision ?? "0", "0", `${one[0]} in ${database}`);
        assert(
          !grants.includes(one) || /permission/.test(details ?? ""),
          `${one[0]} in ${database}`,
        );
      }
    }
    for (const one of grants) {
      const { header } = await first(client, one, {
        token,
        "dkv-database": "shop",
      });
      assertEquals(header?.revision, "1");
    }
  },
);
