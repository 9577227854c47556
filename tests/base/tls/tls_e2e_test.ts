/** Nodes with certificates: encrypted connections, logins and permissions. */

import { assertEquals, assertRejects, assertStringIncludes } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import {
  clusterTest,
  eventually,
  eventuallyMatches,
  type TestCluster,
} from "../../harness/cluster.ts";
import { run, runHere, type RunOptions } from "../../harness/dkv.ts";
import { operationsTest } from "../../harness/operations.ts";
import { connect, Users } from "../../../mod.ts";

/** Between the writes of a client, so that the commands get CPU time. */
const PAUSE_MS = 200;

clusterTest(
  "tls: users log in, and may do what their roles allow",
  { secure: true, inProcess: true },
  async (cluster) => {
    const { tls } = cluster;
    const { ca } = tls;
    // Hashing a password takes long on a busy machine.
    const timeoutMs = 30_000;
    await using root = await connect(cluster.addresses, { tls, timeoutMs });
    await root.put("orders/1", "a");
    await root.put("secret", "b");
    const users = new Users(root);
    await users.addRole("orders");
    await users.grantPermission("orders", "readWrite", { prefix: "orders/" });
    await users.add("ann", "secret");
    await users.grantRole("ann", "orders");

    const login = { tls: { ca }, user: "ann", password: "secret", timeoutMs };
    await using ann = await connect(cluster.addresses, login);
    assertEquals((await ann.get("orders/1"))?.text(), "a");
    await ann.put("orders/2", "c");
    for (const refused of [ann.get("secret"), ann.put("x", "y")]) {
      const error = await assertRejects(() => refused, Error, "no permission");
      assertEquals(
        (error as Error & { code?: string }).code,
        "PERMISSION_DENIED",
      );
    }
    const { users: own } = await new Users(ann).list("ann");
    assertEquals(own, [{
      name: "ann",
      hasPassword: true,
      roles: ["orders"],
      database: "default",
    }]);

    await users.setPassword("ann", "new");
    await assertRejects(() => ann.get("orders/1"), Error, "wrong");
    await assertRejects(
      () => connect(cluster.addresses, login),
      Error,
      "wrong",
    );
    // Otherwise, an administrator would believe that the password has changed.
    await users.add("bob");
    await assertRejects(
      () => users.setPassword("bob", "new"),
      Error,
      "bob was added without a password",
    );
    await users.setPassword("root", "new");
    const admin = { tls: { ca }, user: "root", password: "new", timeoutMs };
    await using rootWithPassword = await connect(cluster.addresses, admin);
    assertEquals((await rootWithPassword.get("secret"))?.text(), "b");
    await using anonymous = await connect(cluster.addresses, { tls: { ca } });
    await assertRejects(() => anonymous.get("orders/1"), Error, "log in");
  },
);

clusterTest(
  "tls: the command line says why a login fails, or has no effect",
  { secure: true, inProcess: true },
  async (cluster) => {
    const endpoints = ["--endpoints", cluster.addresses.join()];
    const ca = ["--certs", cluster.path("data/certs/ca")];
    const admin = ["--certs", cluster.path("data/certs/admin")];
    admin.push("--timeout", "30s");
    const unknown = ["--certs", cluster.path("data/certs/nobody")];
    const wrong = { env: { DKV_PASSWORD: "wrong" } };
    const get = ["get", "key", "--timeout", "2s"];
    const cases: [string[], RunOptions, string][] = [
      [["status", ...ca], {}, "accepts writes; log in to see more"],
      [["status", ...ca, "--user", "ann"], wrong, "password is wrong"],
      [[...get, ...unknown], {}, "There is no certificate in"],
      [[...get, ...ca, "--user", "ann"], {}, "Set DKV_PASSWORD"],
      [["auth", "disable", ...admin], {}, ""],
      [["user", "add", "ann", ...admin], { input: "x" }, "dkv auth enable"],
    ];
    for (const [args, options, expected] of cases) {
      const output = async () => {
        // Only a process can read a password from its input.
        const runner = options.input === undefined ? runHere : run;
        const { out, err } = await runner([...args, ...endpoints], options);
        return out + err;
      };
      // `status` gives the nodes two seconds at most, and may happen to see an election.
      if (args[0] === "status") {
        await eventuallyMatches(output, new RegExp(RegExp.escape(expected)));
      } else assertStringIncludes(await output(), expected, args.join(" "));
    }
  },
);

operationsTest(
  "tls: replacing the certificates and the CA makes no request fail",
  {},
  async (page) => {
    const { cluster } = page;
    const failures: unknown[] = [];
    let writes = 0;
    let isDone = false;
    await using old = await connect(cluster.addresses, { tls: cluster.tls });
    // Ends the load if the test fails, too.
    using _ = { [Symbol.dispose]: () => void (isDone = true) };
    // A copy, because a certificate and its key don't match while a command replaces them.
    let current = cluster.tls;
    const load = async (write: () => Promise<void>) => {
      while (!isDone) {
        await write().then(() => writes++, (error) => failures.push(error));
        await delay(PAUSE_MS);
      }
    };
    const loads = [
      load(async () => void await old.put("old", "x")),
      // Each needs a new connection, with the current certificates.
      load(async () => {
        await using kv = await connect(cluster.addresses, { tls: current });
        await kv.put("new", "x");
      }),
    ];
    const first = cluster.tls;
    const steps = page.section("Replace the CA");
    const renewals = (id: string) =>
      cluster.node(id).lines.filter((line) =>
        line.includes("using a new certificate")
      ).length;
    while (steps.commands.length > 0) {
      const earlier = cluster.ids.map(renewals);
      await steps.next();
      current = cluster.tls;
      const replaced = (id: string, at: number) => renewals(id) > earlier[at]!;
      await eventually(
        "all nodes use the new files",
        () => cluster.ids.every(replaced),
      );
    }
    const before = writes;
    await eventually("writes continue", () => writes > before + 10);
    isDone = true;
    await Promise.all(loads);
    assertEquals(failures, []);
    const tls = { ...first, ca: cluster.tls.ca };
    await assertRejects(
      () => connect(cluster.addresses, { tls, timeoutMs: 3000 }),
      Error,
      "certificate of the client",
    );
  },
);

clusterTest(
  "tls: nodes report certificates that expire soon, and files that they can't use",
  { secure: true, nodes: 1 },
  async (cluster) => {
    const { createCertificate } = await import("../../../base/tls/issuer.ts");
    const folder = cluster.path("data/certs/node1");
    const admin = [
      "--certs",
      cluster.path("data/certs/admin"),
      "--endpoints",
      cluster.address("node1"),
    ];
    /** Waits until `dkv status` has a text in its last line about the nodes, above the history. */
    const reported = (text: string) =>
      eventually(`the status reports ${text}`, async () => {
        const { code, out } = await runHere(["status", ...admin]);
        const [aboutNodes = ""] = out.split("\nHistory: ");
        return code === 0 && aboutNodes.split("\n").at(-1)?.includes(text);
      });
    const use = async (id: string, days: number) => {
      const owner = { type: "node", id, hosts: ["127.0.0.1"] } as const;
      const { certificate, key } = await createCertificate(
        owner,
        cluster.authority!,
        days,
      );
      await Deno.writeTextFile(`${folder}/node.key`, key);
      await Deno.writeTextFile(`${folder}/node.crt`, certificate);
    };

    await reported("Last verification");
    for (const command of [["status"], ["get", "a"]]) {
      const { code, out, err } = await run([...command, ...admin.slice(2)]);
      assertEquals(code, 3);
      assertStringIncludes(err, "only accepts encrypted connections");
      assertStringIncludes(err, "--certs");
      if (out !== "") assertStringIncludes(out, "unreachable: the node only");
    }
    const old = { type: "user", name: "root" } as const;
    const expired = await createCertificate(old, cluster.authority!, -1);
    const oldFolder = cluster.path("old");
    await Deno.mkdir(oldFolder);
    await Deno.writeTextFile(`${oldFolder}/ca.crt`, cluster.tls.ca);
    await Deno.writeTextFile(`${oldFolder}/client.crt`, expired.certificate);
    await Deno.writeTextFile(`${oldFolder}/client.key`, expired.key);
    const refused = await run(["status", ...admin.with(1, oldFolder)]);
    assertEquals(refused.code, 4);
    assertStringIncludes(refused.err, "certificate of the client has expired");

    await use("node1", 29.5);
    await reported(
      "The certificate of node1 expires in 29 days. Renew it with: dkv certs renew",
    );
    const metrics = await metricsOf(cluster);
    const [, seconds = ""] =
      metrics.match(/^dkv_certificate_expires_seconds (.*)$/m) ?? [];
    assertEquals(Math.floor(Number(seconds) / 86_400), 29);

    await use("node2", 365);
    await reported("it belongs to node2, and this is node1");
    await use("node1", 365);
    await reported("Last verification");
    await using kv = await connect(cluster.addresses, { tls: cluster.tls });
    assertEquals((await kv.status()).certificateWarning, "");
  },
);

clusterTest(
  "tls: a node with no certificate, or one from another CA, is named as the cause",
  { secure: true, inProcess: true },
  async (cluster) => {
    const { createAuthority, createCertificate } = await import(
      "../../../base/tls/issuer.ts"
    );
    const folder = cluster.path("data/certs/node3");
    await cluster.stop("node3");
    await Deno.rename(folder, `${folder}.old`);
    await cluster.restart("node3");
    await cluster.logLine("node1", "connect to node3: it has no certificate");
    await cluster.logLine(
      "node3",
      "Perhaps this node needs a certificate, too",
    );

    await cluster.stop("node3");
    const other = await createAuthority("other");
    const owner = { type: "node", id: "node3", hosts: ["127.0.0.1"] } as const;
    const { certificate, key } = await createCertificate(owner, other);
    await Deno.mkdir(folder);
    await Deno.writeTextFile(`${folder}/ca.crt`, other.certificate);
    await Deno.writeTextFile(`${folder}/node.crt`, certificate);
    await Deno.writeTextFile(`${folder}/node.key`, key, { mode: 0o600 });
    await cluster.restart("node3");
    await cluster.logLine(
      "node1",
      "connect to node3: its certificate is from another",
    );
    await cluster.logLine(
      "node3",
      "connect to node1: its certificate is from another",
    );
  },
);

async function metricsOf(cluster: TestCluster): Promise<string> {
  const { ca } = cluster.tls;
  using client = Deno.createHttpClient({ caCerts: [ca] });
  const url = `https://${cluster.address("node1")}/metrics`;
  return await (await fetch(url, { client })).text();
}
