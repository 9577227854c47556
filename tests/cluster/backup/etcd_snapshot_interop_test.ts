import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { createHash, randomBytes } from "node:crypto";
import { openBackup } from "../../../cluster/backup/open.ts";
import { DkvError } from "../../../base/errors.ts";
import { startEtcd } from "../../service/etcd/real_etcd.ts";
import { eventually, TestCluster } from "../../harness/cluster.ts";
import { endpoints, run as dkv, runOn } from "../../harness/dkv.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { tempDir } from "../../harness/needs.ts";
import { programTest, run } from "../../harness/programs.ts";

const PROGRAMS = ["etcd", "etcdctl", "etcdutl"] as const;
const EVERYTHING = { key: Buffer.of(0), range_end: Buffer.of(0) };
const PASSWORD = "größe-42";

type Got = { header: { revision: string }; kvs: object[] };

async function etcdctl(address: string, line: string): Promise<string> {
  const { stdout, stderr } = await run("etcdctl", [
    `--endpoints=${address}`,
    "--dial-timeout=30s",
    "--command-timeout=30s",
    ...line.split(" "),
  ]);
  return stdout || stderr;
}

/**
 * Writes enough for a tree of three levels, with overflow pages, and with history around a
 * compaction.
 */
async function fill(client: GrpcClient): Promise<void> {
  for (const ID of ["7", "-5", "9"]) {
    await client.unary("Lease.LeaseGrant", { ID, TTL: 3600 });
  }
  for (let round = 0; round < 60; round++) {
    const success = Array.from({ length: 100 }, (_, at) => ({
      request_put: {
        key: Buffer.of(97 + round % 20, at, 255),
        value: randomBytes(at === 99 ? 20_000 : 10 * at),
        lease: ["7", "-5", "9"][at] ?? 0,
      },
    }));
    const { header } = await client.unary<Got>("KV.Txn", { success });
    if (round === 30) {
      await client.unary("KV.Compact", { ...header, physical: true });
    }
    const first = 97 + round * 7 % 20;
    await client.unary("KV.DeleteRange", {
      key: Buffer.of(first, 50),
      range_end: Buffer.of(first, 70),
    });
  }
  await client.unary("KV.Put", {
    key: Buffer.from("large"),
    value: randomBytes(1_568_000),
  });
  await client.unary("Lease.LeaseRevoke", { ID: 9 });
}

/** By user. etcd stores any text as the hash of a password, or none. */
const ODD_HASHES = { odd: btoa("not a hash"), locked: "" };

/** Gives etcd users and roles of each kind, and enables authentication. */
async function addUsers(source: GrpcClient, address: string): Promise<void> {
  for (const [name, hashedPassword] of Object.entries(ODD_HASHES)) {
    await source.unary("Auth.UserAdd", { name, password: "old" });
    await source.unary("Auth.UserChangePassword", { name, hashedPassword });
  }
  for (
    const line of [
      `user add ann:${PASSWORD}`,
      "user add robot --no-password",
      "role add app",
      "role grant-permission app readwrite app/ --prefix",
      "role grant-permission app read y --from-key",
      "role grant-permission app write x",
      "user grant-role ann app",
      "user add root:secret",
      "auth enable",
    ]
  ) await etcdctl(address, line);
}

/** The node has the users of {@linkcode addUsers}, with their passwords and permissions. */
async function checkUsers(
  cluster: TestCluster,
  { target, etcdAddress }: { target: GrpcClient; etcdAddress: string },
): Promise<void> {
  const address = cluster.address("node1");
  const list = ["user", "list"];
  assertMatch((await runOn(cluster, ...list)).err, /AUTH_REQUIRED/);
  const asRoot = await dkv([...list, "--user", "root"], {
    env: { ...endpoints(cluster), DKV_PASSWORD: "secret" },
  });
  assertEquals(asRoot.code, 0, asRoot.err);
  for (
    const line of ["user list", "role list", "user get ann", "role get app"]
  ) {
    const ask = (at: string) => etcdctl(at, `--user=root:secret ${line}`);
    assertEquals(await ask(address), await ask(etcdAddress));
  }
  const logIn = (name: string, password: string) =>
    target.unary<{ token: string }>("Auth.Authenticate", { name, password });
  const mayPut = async (line: string) =>
    await etcdctl(address, line) === "OK\n";
  assert(!await mayPut("put app/a 1"));
  assert(!await mayPut("--user=ann:wrong put app/a 1"));
  assert(!await mayPut(`--user=ann:${PASSWORD} put y 1`));
  assert(await mayPut(`--user=ann:${PASSWORD} put app/a 1`));
  const { token } = await logIn("root", "secret");
  for (const name of Object.keys(ODD_HASHES)) {
    await assertRejects(() => logIn(name, "old"), Error, "invalid user ID");
    await target.unary(
      "Auth.UserChangePassword",
      { name, password: "new" },
      { metadata: { token } },
    );
    await logIn(name, "new");
  }
}

programTest(
  PROGRAMS,
  "etcd snapshot: keys, revisions, leases, users and passwords are restored",
  async () => {
    await using etcd = await startEtcd();
    await using cluster = await TestCluster.start({ nodes: 1 });
    const address = cluster.address("node1");
    using source = await GrpcClient.open(etcd.address, ETCD_API);
    using target = await GrpcClient.open(address, ETCD_API);
    await fill(source);
    // Two changes of one key in one revision.
    const key = Buffer.from("twice");
    await source.unary("KV.Txn", {
      success: [{ request_put: { key } }, { request_delete_range: { key } }]
        .map((one) => ({ request_txn: { success: [one] } })),
    });
    const { kvs } = await source.unary<Got>("KV.Range", EVERYTHING);
    const path = cluster.path("etcd.db");
    await addUsers(source, etcd.address);
    await etcdctl(etcd.address, `--user=root:secret snapshot save ${path}`);
    assertEquals(
      (await openBackup(path)).databases[0]!.groups[0]!.keys,
      kvs.length,
    );

    const { code, err } = await runOn(cluster, "restore", path);
    assertEquals(code, 0, err);
    assertEquals((await runOn(cluster, "backup", "--verify", path)).code, 0);
    await checkUsers(cluster, { target, etcdAddress: etcd.address });
    await etcdctl(address, "--user=root:secret auth disable");
    await etcdctl(etcd.address, "--user=root:secret auth disable");
    await etcdctl(address, "del app/a");
    const contents = async (client: GrpcClient) =>
      JSON.stringify((await client.unary<Got>("KV.Range", EVERYTHING)).kvs);
    assert(await contents(target) === JSON.stringify(kvs));
    for (const client of [source, target]) {
      await client.unary(
        "Lease.LeaseRevoke",
        { ID: -5 },
      );
    }
    assert(await contents(target) === await contents(source));
    // One database comes without the users that protected it.
    const copy = await runOn(
      cluster,
      "restore",
      path,
      "--database",
      "default",
      "--as",
      "copy",
    );
    assertEquals(copy.code, 0, copy.err);
    assertMatch(copy.err, /warning: .*authentication/);
  },
);

programTest(
  PROGRAMS,
  "etcd snapshot: a raised revision is kept, and a damaged file is refused",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/etcd.db`;
    await using first = await startEtcd();
    await etcdctl(first.address, "put a 1");
    await etcdctl(first.address, `snapshot save ${path}`);
    const data = `--data-dir=${dir.path}/data`;
    await run("etcdutl", [
      "snapshot",
      "restore",
      path,
      data,
      "--bump-revision=1000",
      "--mark-compacted",
    ]);
    await using second = await startEtcd({ args: [data] });
    await etcdctl(second.address, `snapshot save ${path}`);
    await Deno.utime(path, 1e9, 1e9);
    const { wallTimeMs, databases } = await openBackup(path);
    assertEquals(wallTimeMs, 1e12);
    const group = databases[0]!.groups[0]!;
    assertEquals(group.revision, 1002);
    assertEquals(
      (await Array.fromAsync(group.versions())).flat().map(({ key }) => key),
      ["a"],
    );

    const intact = await Deno.readFile(path);
    const head = intact.subarray(0, 8192);
    for (
      const bytes of [
        intact.subarray(0, -1),
        intact.with(9000, intact[9000]! ^ 1),
        Buffer.concat([head, createHash("sha256").update(head).digest()]),
      ]
    ) {
      await Deno.writeFile(path, bytes);
      assertEquals(
        (await assertRejects(() => openBackup(path), DkvError)).code,
        "BACKUP_INVALID",
      );
    }
  },
);

programTest(
  PROGRAMS,
  "make-mirror: copies keys back to etcd without their leases, and stops at a large delete",
  async () => {
    await using etcd = await startEtcd();
    await using cluster = await TestCluster.start({ nodes: 1 });
    using source = await GrpcClient.open(cluster.address("node1"), ETCD_API);
    using target = await GrpcClient.open(etcd.address, ETCD_API);
    await source.unary("Lease.LeaseGrant", { ID: 1, TTL: 3600 });
    for (let at = 0; at < 129; at++) {
      await source.unary("KV.Put", {
        key: Buffer.from(`k${at}`),
        lease: 1,
      });
    }
    const mirror = etcdctl(
      cluster.address("node1"),
      `make-mirror ${etcd.address}`,
    );
    const kvs = await eventually("etcd has all keys", async () => {
      const { kvs } = await target.unary<{ kvs: { lease: string }[] }>(
        "KV.Range",
        EVERYTHING,
      );
      return kvs.length === 129 && kvs;
    });
    assert(kvs.every(({ lease }) => lease === "0"));
    await source.unary("KV.DeleteRange", EVERYTHING);
    assert((await mirror).includes("too many operations"));
  },
);
