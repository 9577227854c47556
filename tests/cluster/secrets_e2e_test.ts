/**
 * Everything that a node prints and stores while clients use passwords and tokens, right and wrong
 * ones.
 */

import { assert, assertEquals } from "@std/assert";
import { Buffer } from "node:buffer";
import { clusterTest, type TestCluster } from "../harness/cluster.ts";
import { connect, Users } from "../../mod.ts";

const PASSWORDS = ["password-one", "password-two", "password-wrong"] as const;

/**
 * Sends each password in calls that succeed and in calls that fail. Afterwards, Ann has the second
 * password. Returns the access token of a new user `web`.
 */
async function usePasswords(cluster: TestCluster): Promise<string> {
  const { ca } = cluster.tls;
  const [first, second, wrong] = PASSWORDS;
  await using root = await connect(cluster.addresses, { tls: cluster.tls });
  const users = new Users(root);
  await users.add("ann", first);
  await users.add("ann", second).catch(() => {});
  const login = (password: string) =>
    connect(cluster.addresses, { tls: { ca }, user: "ann", password })
      .then((kv) => kv.close(), () => {});
  await login(first);
  await login(wrong);
  await connect(cluster.addresses, {
    tls: { ca },
    user: first,
    password: "ann",
  }).catch(() => {});
  await users.setPassword("ann", second);
  await users.setPassword("nobody", second).catch(() => {});
  return await users.addTokenUser("web", { database: "default" });
}

clusterTest(
  "secrets: the logs and files of a node contain no password, token or key",
  {
    secure: true,
    nodes: 1,
    extraArgs: ["--log-level", "debug"],
    kvConnect: {},
  },
  async (cluster) => {
    const { ca } = cluster.tls;
    const userToken = await usePasswords(cluster);
    const call = "Users.LogIn";
    const request = { user: "ann", password: PASSWORDS[1] };
    const { token } = await cluster.call<{ token: string }>(
      "node1",
      call,
      request,
      { timeoutMs: 30_000 }, // Hashing a password takes long on a busy machine.
    );

    using client = Deno.createHttpClient({ caCerts: [ca] });
    const post = async (path: string, bearer: string) => {
      const response = await fetch(`${cluster.httpUrl("node1")}${path}`, {
        method: "POST",
        headers: { authorization: `Bearer ${bearer}`, "x-denokv-version": "3" },
        body: path === "/" ? '{"supportedVersions":[3]}' : "x",
        client,
      });
      return { status: response.status, text: await response.text() };
    };
    assertEquals((await post("/", userToken)).status, 200);
    for (const path of ["/", "/v2/atomic_write"]) {
      for (const bearer of [`${userToken}x`, userToken]) {
        await post(path, bearer);
      }
    }

    await cluster.stop("node1");
    const key = await Deno.readTextFile(
      cluster.path("data/certs/node1/node.key"),
    );
    const log = cluster.node("node1").lines.join("\n");
    assert(log.includes('audit: setPassword user "ann"'), log);
    assert(
      log.includes('audit: addTokenUser user "web" database "default"'),
      log,
    );
    for (
      const failure of [
        "log in user=ann",
        "log in user=(unknown)",
        "use access token user=web",
      ]
    ) {
      assert(log.includes(`audit: ${failure} from=127.0.0.1:`), log);
    }
    const folder = cluster.path("data/node1");
    const files = [...Deno.readDirSync(folder)].filter(({ isFile }) => isFile)
      .map(({ name }) => Deno.readFileSync(`${folder}/${name}`));
    const stored = files.map((bytes) => Buffer.from(bytes).toString("latin1"))
      .join("\n");
    assert(stored.includes("web"));
    const secrets = [...PASSWORDS, token, userToken];
    for (const secret of [...secrets, key.split("\n")[1]!]) {
      assert(secret.length >= 12);
      assert(!log.includes(secret), `The log contains ${secret}`);
      assert(!stored.includes(secret), `The disk contains ${secret}`);
    }
  },
);
