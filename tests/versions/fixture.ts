/**
 * A small data directory of each release, in `fixtures/`. To add the directory of a new release:
 *
 *     deno run -A tests/versions/fixture.ts [CHECKOUT]
 *
 * The node is stopped once and then killed, so some of its data is only in the journal.
 *
 * @module
 */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { brotliCompressSync, brotliDecompressSync, constants } from "node:zlib";
import { connect } from "../../client/client.ts";
import { Users } from "../../client/users.ts";
import { lastLine, run } from "../denokv/process.ts";
import { TestCluster } from "../harness/cluster.ts";
import { createKinds, KINDS } from "../harness/kinds.ts";
import { ROOT } from "../harness/needs.ts";

export const FIXTURES = `${ROOT}tests/versions/fixtures`;
export const FIXTURE_CLUSTER = {
  nodes: 1,
  secure: true,
  kvConnect: {},
} as const;
const ANN = { user: "ann", password: "correct horse battery staple" };
const KEYS = ["a/1", "b/1", "c/1", "d/1"];
/** A hundred years, because the TTL of a key also runs while the fixture is in the repository. */
const TTL_MS = 100 * 365 * 86_400_000;

/** A file in `fixtures/` is this as JSON, compressed with Brotli. */
interface Fixture {
  /** For Deno KV. */
  readonly token: string;
  /** In Base64, by name. */
  readonly files: Record<string, string>;
}

async function denoKv(
  cluster: TestCluster,
  { token, step }: { token: string; step: unknown[] },
) {
  const args = [cluster.httpUrl("node1"), JSON.stringify([step])];
  const ca = cluster.path("data/certs/ca/ca.crt");
  return JSON.parse(lastLine(await run("writer.js", { args, token, ca })));
}

async function create(checkout: string | undefined): Promise<void> {
  await using cluster = await TestCluster.start({
    ...FIXTURE_CLUSTER,
    checkout: () => checkout,
  });
  const { version } = await cluster.status("node1");
  const databases = await createKinds(cluster);
  await using root = await databases[0]!.connect();
  const users = new Users(root);
  await users.addRole("reader");
  await users.grantPermission("reader", "read", { prefix: "a/" }, {
    database: "plain",
  });
  await users.add(ANN.user, ANN.password);
  await users.grantRole(ANN.user, "reader");
  const token = await users.addTokenUser("app", { database: "plain" });
  await denoKv(cluster, { token, step: ["set", ["greeting"], "hello"] });
  await cluster.call("node1", "KeyValue.Grant", { lease: 7, ttlMs: TTL_MS });
  await cluster.call("node1", "KeyValue.Put", {
    key: Buffer.from("leased"),
    lease: 7,
  });
  for (const signal of ["SIGTERM", "SIGKILL"] as const) {
    for (const database of databases) {
      await using kv = await database.connect();
      for (const key of KEYS) await kv.put(key, signal, { ttlMs: TTL_MS });
    }
    await cluster.kill("node1", signal);
    if (signal === "SIGTERM") await cluster.restart("node1");
  }
  const directory = cluster.dataDir("node1");
  const files: Fixture["files"] = {};
  for (const { name, isFile } of Deno.readDirSync(directory)) {
    if (!isFile || /(reserve|-shm)$/.test(name)) continue;
    const data = Buffer.from(Deno.readFileSync(`${directory}/${name}`));
    // The journal allocates megabytes of zeros in advance.
    const end = name.includes("-log.")
      ? data.findLastIndex(Boolean) + 4096
      : data.length;
    files[name] = data.toString("base64", 0, end);
  }
  const params = { [constants.BROTLI_PARAM_QUALITY]: 9 };
  Deno.writeFileSync(
    `${FIXTURES}/${version}.json.br`,
    brotliCompressSync(JSON.stringify({ token, files }), { params }),
  );
}

/** Writes the files of a release into a directory, and returns the token for Deno KV. */
export function unpack(release: string, directory: string): string {
  const packed = Deno.readFileSync(`${FIXTURES}/${release}.json.br`);
  const { token, files }: Fixture = JSON.parse(
    brotliDecompressSync(packed).toString(),
  );
  Deno.mkdirSync(directory);
  for (const [name, data] of Object.entries(files)) {
    Deno.writeFileSync(`${directory}/${name}`, Buffer.from(data, "base64"));
  }
  return token;
}

/** Checks that a node serves all data of a fixture. */
export async function checkFixture(
  cluster: TestCluster,
  token: string,
): Promise<void> {
  const { addresses, tls } = cluster;
  for (const { name: database } of KINDS) {
    await using kv = await connect(addresses, { tls, database });
    for (const key of KEYS) {
      const entry = await kv.get(key);
      assertEquals([entry?.text(), entry?.version], ["SIGKILL", 2]);
      assert(Number.isFinite(await kv.ttl(key)), `${key} expires`);
    }
  }
  const { keys } = await cluster.call<{ keys: Buffer[] }>(
    "node1",
    "KeyValue.TimeToLive",
    { lease: 7, withKeys: true },
  );
  assertEquals(keys.map(String), ["leased"]);
  await using ann = await connect(addresses, {
    ...ANN,
    tls: { ca: tls.ca },
    database: "plain",
  });
  assert(await ann.get("a/1"));
  await assertRejects(() => ann.get("b/1"), Error, "permission");
  assertEquals(
    await denoKv(cluster, { token, step: ["get", ["greeting"]] }),
    "hello",
  );
}

if (import.meta.main) await create(Deno.args[0]);
