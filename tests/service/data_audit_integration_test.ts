/** The lines of the audit log for the requests of real clients. */

import {
  assert,
  assertEquals,
  assertGreater,
  assertRejects,
} from "@std/assert";
import { Admin } from "../../client/admin.ts";
import { connect } from "../../client/client.ts";
import { passedMoment, untilNow } from "../client/helpers.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../harness/cluster.ts";
import { endpoints, run, runOn } from "../harness/dkv.ts";
import { needs, NODE_NEEDS } from "../harness/needs.ts";

/** Returns a function that returns the new audit lines of node1, without their address. */
function follow(cluster: TestCluster): () => string[] {
  let seen = 0;
  return () => {
    const lines = cluster.linesOf("node1").slice(seen);
    seen += lines.length;
    return lines.flatMap((line) => line.split("audit: ")[1] ?? [])
      .map((line) =>
        line.replace(/ from=127\.0\.0\.1:\d+( database=default)?/, "")
      );
  };
}

async function dkv(cluster: TestCluster, command: string): Promise<void> {
  const { code, err } = await run(command.split(" "), {
    env: endpoints(cluster),
    input: "secret\n",
    // Only a process can read a password from its input.
    inProcess: !command.startsWith("user add"),
  });
  assertEquals(code, 0, err);
}

const rangeOf = (name: string) => ({
  key: btoa(`${name}/`),
  range_end: btoa(`${name}0`),
});
const done = (action: string, changed: number) =>
  `${action} user=anonymous result=done changed=${changed}`;

/** Calls etcd's API, and ignores the response. */
async function callEtcd(
  cluster: TestCluster,
  path: string,
  body: object,
): Promise<void> {
  const url = `http://${cluster.address("node1")}/v3/${path}`;
  await (await fetch(url, { method: "POST", body: JSON.stringify(body) }))
    .text();
}

/** Enables authentication, and stops the node to get the last counts of refusals. */
async function checkRefusals(
  cluster: TestCluster,
  newLines: () => string[],
): Promise<void> {
  for (
    const command of [
      "user add root --role root",
      "user add ann",
      "auth enable",
    ]
  ) await dkv(cluster, command);
  newLines();
  await using ann = await connect(cluster.addresses, {
    user: "ann",
    password: "secret",
  });
  await assertRejects(() => ann.deleteRange({ prefix: "a/" }), Error, "ann");
  await callEtcd(cluster, "auth/authenticate", {
    name: "root",
    password: "guess",
  });
  assertEquals(newLines(), [
    'delete range "a/" to "a0" user=ann result=PERMISSION_DENIED',
    "log in user=root result=AUTH_FAILED",
  ]);
  await Promise.allSettled(
    Array.from({ length: 300 }, () => ann.deleteRange({ prefix: "a/" })),
  );
  await cluster.stop("node1");
  const counts = newLines().map((line) => Number.parseInt(line) || 1);
  assert(counts.length < 300);
  assertEquals(counts.reduce((a, b) => a + b), 300);
}

clusterTest(
  "audit: mass deletes and failed logins have lines, and ordinary writes have none",
  ONE_NODE,
  async (cluster) => {
    const newLines = follow(cluster);
    const expect = async (command: string, ...lines: string[]) => {
      await dkv(cluster, command);
      assertEquals(newLines(), lines, command);
    };
    const etcd = async (path: string, body: object) => {
      await callEtcd(cluster, path, body);
      return newLines();
    };
    await using kv = await connect(cluster.addresses);
    for (const key of ["a/1", "a/2", "f/1", "t/1", "x", "y"]) {
      await kv.put(
        key,
        '{"city":"Oslo"}',
      );
    }
    await kv.delete("x");
    await cluster.call("node1", "KeyValue.Grant", { ttlMs: 600_000 });
    assertEquals(await etcd("kv/deleterange", { key: btoa("x") }), []);
    await kv.deleteRange({ prefix: "a/" });
    assertEquals(newLines(), [done('delete range "a/" to "a0"', 2)]);
    await expect("revert --prefix a/ --revision 6 --dry-run");
    await expect(
      `revert ${await untilNow(kv)} --prefix a/ --revision 6`,
      done('revert "a/" to "a0" back to revision 6', 2),
    );

    const deletes = [..."bcdef"].map((name) => ({
      request_delete_range: rangeOf(name),
    }));
    assertEquals(await etcd("kv/txn", { failure: deletes }), []);
    assertEquals(
      await etcd("kv/txn", {
        success: [{ request_txn: { success: deletes } }],
      }),
      [
        done(
          'delete range "f/" to "f0", "b/" to "b0", "c/" to "c0", "d/" to "d0" and 1 more',
          1,
        ),
      ],
    );

    await expect("index create city --prefix a/ --fields city");
    const index = { prefix: btoa("a/"), name: "city" };
    await cluster.call("node1", "Indexes.DeleteMatches", {
      range: { index, equals: ['"Oslo"'] },
    });
    assertEquals(newLines(), [done('delete by index "city" of "a/"', 2)]);
    await expect("tenant erase t --yes", done('erase tenant "t"', 1));
    await Promise.all(
      Array.from({ length: 1200 }, (_, at) => kv.put(`large/${at}`, "")),
    );
    await kv.tenants.erase("large");
    const erased = newLines().map((line) => Number(line.split("changed=")[1]));
    assertGreater(erased.length, 1);
    assertEquals(erased.reduce((sum, keys) => sum + keys), 1200);
    await kv.queue("mail").enqueue("hello");
    await expect(
      "database clear default --yes",
      done("delete all keys", 1),
      done('delete messages "queue:mail/"', 1),
      'drop index "city" of "a/" user=anonymous result=done',
      done("delete all keys", 0),
    );

    await checkRefusals(cluster, newLines);
  },
);

clusterTest(
  "audit: a revert until a second after the line undoes a delete, and reports a later change",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses);
    for (const key of ["a/1", "a/2"]) await kv.put(key, "old");
    const before = await passedMoment(kv);
    await kv.deleteRange({ prefix: "a/" });
    const line = cluster.linesOf("node1").findLast((line) =>
      line.includes("audit: ")
    )!;
    const until = new Date(Date.parse(line.split(" ")[0]!) + 1000);
    await eventually(
      "a second later",
      async () => await passedMoment(kv) > until,
    );
    await kv.put("a/2", "new");
    const period = ["--at", before.toJSON(), "--until", until.toJSON()];
    const { code, err } = await runOn(
      cluster,
      "revert",
      "--prefix",
      "",
      ...period,
    );
    const values = await Array.fromAsync(
      kv.list({ prefix: "" }),
      (entry) => entry.text(),
    );
    assertEquals([code, values], [1, ["old", "new"]], err);
  },
);

clusterTest(
  "audit: a compaction names its database",
  ONE_NODE,
  async (cluster) => {
    await dkv(cluster, "database create shop");
    await dkv(cluster, "put a pear --database shop");
    const newLines = follow(cluster);
    newLines();
    await dkv(cluster, "compact --yes --database shop");
    assertEquals(newLines(), [
      "compact the history user=anonymous database=shop result=done",
    ]);
  },
);

clusterTest("audit: a node that passes a request on names the client", {
  nodes: 2,
  inProcess: true,
}, async (cluster) => {
  await dkv(cluster, "database create shop --replicas 1");
  await using shop = await connect(cluster.addresses, { database: "shop" });
  await shop.put("a/1", "pear");
  using client = Deno.createHttpClient({ localAddress: "127.0.0.9" });
  for (const address of cluster.addresses) {
    const response = await fetch(`http://${address}/v3/kv/deleterange`, {
      method: "POST",
      headers: { "dkv-database": "shop", "dkv-client-address": "10.0.0.1:1" },
      body: JSON.stringify(rangeOf("a")),
      client,
    });
    assertEquals(response.status, 200, await response.text());
  }
  const origins = cluster.ids.flatMap((id) => cluster.linesOf(id))
    .flatMap((line) => line.match(/from=.* database=shop/) ?? [])
    .map((fields) => fields.replaceAll(/:\d+/g, ""));
  assertEquals(origins.sort(), [
    "from=127.0.0.9 database=shop",
    "from=127.0.0.9 via=127.0.0.1 database=shop",
  ]);
  const { clients } = await new Admin(shop).top();
  assertEquals(
    clients.find(({ address }) => address === "127.0.0.9")?.writes,
    2,
  );
});

needs(
  NODE_NEEDS,
  "audit: only a node can state the address of a client",
  async () => {
    // This module loads grpc-js, which reads the environment.
    const { proxiedPeerOf } = await import("../../service/server/call.ts");
    const stated = (address: string, mayBeNode: boolean) =>
      proxiedPeerOf(["dkv-client-address", address], { client: { mayBeNode } });
    assertEquals(stated("::1:80", true), "::1:80");
    assertEquals(stated("10.0.0.1:80", false), undefined);
    assertEquals(stated("user=root 10.0.0.1:80", true), undefined);
  },
);
