/** Users with an access token, who can use one database of Deno KV, on nodes with certificates. */

import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../../harness/cluster.ts";
import { run as runDkv, runHere, runOn } from "../../harness/dkv.ts";
import { type Client, clients, run, start, TOKEN } from "./process.ts";

const SET = ["set", ["city"], "Oslo"];
const GET = ["get", ["city"]];
const ADVICE = "dkv user add NAME --deno-kv DATABASE";

/** The administrator and the programs of a cluster. */
class Shop {
  readonly cluster: TestCluster;
  readonly ca: string;

  constructor(cluster: TestCluster) {
    this.cluster = cluster;
    this.ca = cluster.path("data/certs/ca/ca.crt");
  }

  /** Runs a command as the administrator, and returns its output. */
  async admin(line: string): Promise<string> {
    const { out, err } = await runHere([
      ...`${line} --timeout 30s`.split(" "),
      ...["--certs", this.cluster.path("data/certs/admin")],
      ...["--endpoints", this.cluster.addresses.join()],
    ]);
    if (err !== "") throw new Error(err);
    return out.trimEnd();
  }

  /** Runs operations through a node, and returns the last result. */
  async on(node: string, token: string, ...operations: unknown[][]) {
    const args = [this.cluster.httpUrl(node), JSON.stringify(operations)];
    return JSON.parse(await run("writer.js", { args, token, ca: this.ca }));
  }
}

/** Programs need the `ca.crt` of the cluster. */
async function checkTls({ cluster, ca }: Shop, token: string): Promise<void> {
  const url = cluster.httpUrl("node1");
  const check = async (client: Client) => {
    const options = { args: [url, JSON.stringify([SET, GET])], client, token };
    assertEquals(
      await run("writer.js", { ...options, ca }),
      '"Oslo"\n',
      client,
    );
    const problem = client === "node"
      ? "SELF_SIGNED_CERT_IN_CHAIN"
      : "UnknownIssuer";
    await assertRejects(() => run("writer.js", options), Error, problem);
  };
  for (const client of await clients()) await check(client);
  // A client of version 1 sends no body, and needs a full URL.
  using client = Deno.createHttpClient({ caCerts: [cluster.tls.ca] });
  const headers = { authorization: `Bearer ${token}` };
  const response = await fetch(url, { method: "POST", headers, client });
  assertEquals((await response.json()).endpoints[0].url, `${url}/v2`);
}

/** Uses the database `shop`, and returns the node without a replica of it. */
async function checkDatabase(shop: Shop, token: string): Promise<string> {
  const { shards: [{ nodes }] } = JSON.parse(
    await shop.admin("database list shop --json"),
  );
  const outsider = shop.cluster.ids.find((id) => !nodes.includes(id))!;
  for (const node of [outsider, ...nodes]) {
    assertEquals(
      await shop.on(node, token, ["set", ["k"], node], ["get", ["k"]]),
      node,
    );
  }
  const entries = (database: string) =>
    shop.admin(`list denokv/shop/ --json --database ${database}`);
  assertEquals((await entries("default")).includes("denoKey"), false);
  assertMatch(await entries("shop"), /^.*"denoKey":"denokv\/shop\/\[.*$/);
  await shop.on(outsider, token, ["expire", ["brief"], 1, 50]);
  await eventually(
    "the entry expires",
    async () => !(await entries("shop")).includes("brief"),
  );
  // The node passes this response on in several pieces.
  assertEquals(
    await shop.on(outsider, token, ["fill", ["big"], 20]),
    1_200_000,
  );
  return outsider;
}

clusterTest(
  "denokv: a token opens one database on all nodes, until its user or its database is deleted",
  { nodes: 4, secure: true, kvConnect: {}, inProcess: true },
  async (cluster) => {
    const shop = new Shop(cluster);
    const add = (line: string) => shop.admin(`user add ${line}`);
    const refused = (call: Promise<unknown>, text: string) =>
      assertRejects(() => call, Error, text);
    await refused(shop.on("node1", TOKEN, GET), ADVICE);
    await refused(add("web --deno-kv shop"), "dkv database create");
    await shop.admin("database create events --shards 2");
    await refused(add("web --deno-kv events"), "has shards");

    await shop.admin("database create shop");
    const web = await add("web --deno-kv shop");
    assertMatch(web, /^[\w-]+\.[\w-]{43}$/);
    const outsider = await checkDatabase(shop, web);
    await refused(shop.on(outsider, `${web}x`, GET), "not valid");
    const other = await add("other --deno-kv default");
    assertEquals(await shop.on(outsider, other, ["get", ["k"]]), null);
    await checkTls(shop, other);
    const reader = await add("reader --deno-kv shop --read-only");
    await refused(shop.on(outsider, reader, SET), "no permission to write");
    const users = await shop.admin("user");
    assertMatch(users, /^web +access token +shop of Deno KV *$/m);
    assertMatch(users, /^reader +access token +shop of Deno KV, read-only *$/m);

    const args = [cluster.httpUrl(outsider)];
    const watchers = [web, reader].map((token) =>
      start("watcher.js", { args, token, ca: shop.ca })
    );
    for (const watcher of watchers) await watcher.printed("[null,null]\n");
    await shop.on("node1", web, ["set", ["w", 1], 7]);
    assertEquals(await shop.on("node1", reader, ["get", ["w", 1]]), 7);
    for (const watcher of watchers) await watcher.printed("[7,null]\n");
    await shop.admin("user del reader");
    await refused(watchers[1]!.output, "been deleted");
    await refused(shop.on(outsider, reader, GET), "been deleted");
    await shop.admin("database del shop --yes");
    await refused(watchers[0]!.output, "been deleted");
    // A new database with the same name is another database.
    await shop.admin("database create shop");
    for (const node of cluster.ids) {
      await refused(shop.on(node, web, GET), "been deleted");
    }
  },
);

clusterTest(
  "denokv: the built-in token ends with authentication, also for open watches",
  { nodes: 1, kvConnect: {}, inProcess: true },
  async (cluster) => {
    const args = [cluster.httpUrl("node1")];
    const watcher = start("watcher.js", { args });
    await watcher.printed("[null,null]\n");
    // Without certificates, nobody could log in.
    const refused = await runOn(cluster, "auth", "enable");
    assertMatch(refused.err, /no password.* dkv user add root/);
    const env = { DKV_ENDPOINTS: cluster.addresses.join() };
    await runDkv(["user", "add", "root", "--no-password"], { env });
    const still = await runOn(cluster, "auth", "enable");
    assertMatch(still.err, /no password.* dkv user password root/);
    const input = "secret";
    await runDkv(["user", "password", "root"], { env, input });
    assertEquals((await runOn(cluster, "auth", "enable")).code, 0);
    await assertRejects(() => watcher.output, Error, ADVICE);
  },
);
