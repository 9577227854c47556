import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { connect } from "../../client/client.ts";
import { Users } from "../../client/users.ts";
import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { CommandLine } from "./command_line.ts";

const KEYS = [
  { prefix: "" },
  { prefix: "hooli/" },
  { prefix: "-ü $x:" },
  { prefix: new TextEncoder().encode("old") },
  { range: { start: "a", end: "a\0" } },
  { range: { start: "b", end: "x" } },
  { range: { start: "c" } },
  { range: { end: "d" } },
];

clusterTest(
  "grants: the commands that a restore prints bring the permissions back",
  ONE_NODE,
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const users = new Users(kv);
    const shop = { database: "shop" };
    await kv.databases.create("shop");
    for (const role of ["-gone", "bürö"]) await users.addRole(role);
    for (const keys of KEYS) {
      await users.grantPermission(
        "bürö",
        "readWrite",
        keys,
        shop,
      );
    }
    await users.grantPermission("bürö", "write", { prefix: "elsewhere/" });
    await users.grantPermission("-gone", "read", { prefix: "" }, shop);
    const { roles } = await users.list();
    await users.grantPermission("bürö", "read", { prefix: "z\nrm/" }, shop);
    const path = cluster.path("all.backup");
    await dkv.prints(`backup ${path}`);
    await kv.databases.delete("shop");
    await users.deleteRole("-gone");

    const { out, err } = await dkv.run(
      `restore ${path} --database shop --json`,
    );
    const grants: string[] = JSON.parse(out).grants;
    assertEquals(err.match(/(?<=^ {2}).*/gm)?.slice(), grants);
    assertMatch(grants.pop()!, /^# Not text.*'z\\nrm\/'/);
    for (const line of grants) await dkv.prints(line.slice("dkv ".length));
    assertEquals((await users.list()).roles, roles);

    // The prefix `acme` would also allow the keys of `acme-bank`.
    await dkv.exits("role grant bürö read --prefix acme", 2, /use acme\//);
    await assertRejects(
      () => users.grantPermission("bürö", "read", { prefix: "acme" }),
      TypeError,
      'use "acme/"',
    );
    assertEquals((await users.list()).roles, roles);
    await dkv.prints("role revoke bürö --prefix old --database shop");
  },
);

clusterTest(
  "grants: no right is lost without --replace, and no name has spaces around it",
  ONE_NODE,
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const users = new Users(kv);
    await kv.databases.create("shop");
    await users.addRole("clerk");
    const accesses = async () =>
      (await users.list()).roles.find(({ name }) => name === "clerk")!
        .permissions.map(({ access }) => access).join();
    const grant = (words: string) => `role grant clerk ${words}`;
    for (
      const keys of ["--prefix orders/", "--key a", "--from b", "--prefix="]
    ) {
      await dkv.prints(grant(`read ${keys}`));
      await dkv.prints(grant(`read ${keys} --database default`));
      await dkv.exits(
        grant(`write ${keys}`),
        4,
        /may read these keys.*--replace/s,
      );
      assertEquals(await accesses(), "read");
      await dkv.prints(grant(`read-write ${keys}`));
      await dkv.exits(grant(`read ${keys}`), 4, /may write these keys/);
      await dkv.prints(grant(`write ${keys} --replace`));
      assertEquals(await accesses(), "write");
      await dkv.prints(`role revoke clerk ${keys}`);
    }
    await users.grantPermission("clerk", "read", { prefix: "a/" });
    await users.grantPermission("clerk", "write", { prefix: "a/b/" });
    await users.grantPermission(
      "clerk",
      "write",
      { prefix: "a/" },
      { database: "shop" },
    );
    assertEquals(await accesses(), "read,write,write");

    for (
      const add of [
        () => users.add("ann "),
        () => users.addRole("\u00a0clerk"),
        () => users.addTokenUser("web\n", { database: "default" }),
      ]
    ) await assertRejects(add, Error, "begins or ends with a space");
    await users.add("ann lee");
  },
);
