/**
 * Scenarios about who may do what: grants and revokes, a limited role, and a proxy in front of the
 * console. Each of them also runs by itself.
 *
 * @module
 */

import { once } from "node:events";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { assert, assertEquals, assertMatch } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import { TestCluster } from "../../harness/cluster.ts";
import type { Tab } from "./browser.ts";
import type { Scenarios } from "./setting.ts";
import {
  bringBack,
  countButtons,
  edit,
  putRecords,
  refusalOf,
} from "./steps.ts";

function rowOf(tab: Tab, name: string) {
  const cell = tab.page.getByRole("cell", { name, exact: true });
  return tab.page.getByRole("row").filter({ has: cell }).first();
}

/** Serves a node's port for HTTP below the path `/ops/dkv/`, and keeps the header `Host`. */
async function startProxy(nodeUrl: string) {
  const path = "/ops/dkv";
  const server = createServer((incoming, response) => {
    const { url = "", method, headers } = incoming;
    if (!url.startsWith(`${path}/`)) return void response.writeHead(404).end();
    const onward = request(nodeUrl + url.slice(path.length), {
      method,
      headers,
    });
    onward.on("error", () => response.destroy());
    onward.on(
      "response",
      (answer) =>
        answer.pipe(response.writeHead(answer.statusCode!, answer.headers)),
    );
    incoming.pipe(onward);
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}${path}`,
    [Symbol.dispose]: () => void server.close().closeAllConnections(),
  };
}

export const ACCESS: Scenarios = {
  async "access: a grant and a revoke say what they take away"(
    { kv, tab, dkv },
  ) {
    const users = new Users(kv);
    await users.addRole("clerk");
    await users.grantPermission("clerk", "read", { prefix: "orders/" });
    const accesses = async () =>
      (await users.list()).roles.find(({ name }) => name === "clerk")!
        .permissions.map(({ access }) => access).join();
    const grant = async (access: string, prefix: string) => {
      await tab.press("Grant a permission to clerk");
      await tab.dialog.getByLabel("Access").selectOption(access);
      await tab.fill("Prefix of the keys", prefix, tab.dialog);
    };
    await tab.go("admin");
    await tab.see("orders/…");
    await grant("write", "orders/");
    await tab.see("so it loses the right to read.", tab.dialog);
    await tab.assertAccessible();
    const command = await tab.dialog.locator(".command code").innerText();
    await tab.dialog.getByLabel("Access").selectOption("read-write");
    await tab.dialog.locator(".banner").waitFor({ state: "hidden" });
    await tab.press("Grant", tab.dialog);
    await tab.see("clerk may now read and write orders/…");
    await dkv(command);
    assertEquals(await accesses(), "write");

    // The dialog can't announce what was granted after it has opened.
    await tab.see(/^write orders/);
    await grant("read", "bills/");
    await users.grantPermission("clerk", "write", { prefix: "bills/" });
    await tab.press("Grant", tab.dialog);
    await tab.see("would take that right away", tab.dialog);
    await tab.fill("Prefix of the keys", "bills", tab.dialog);
    await tab.press("Grant", tab.dialog);
    await tab.see("use dkv role grant with --key", tab.dialog);
    await tab.press("Cancel");
    assertEquals(await accesses(), "write,write");

    await users.grantPermission("clerk", "readWrite", { prefix: "orders/eu/" });
    const revoke = (keys: string) =>
      tab.press(/^Revoke/, tab.page.locator("td > div", { hasText: keys }));
    await revoke("orders/eu/…");
    await tab.see(
      /no longer read orders\/eu.* may still write orders\/eu/,
      tab.dialog,
    );
    await tab.press("Cancel");
    await revoke("orders/…");
    await tab.see("may still write the part of orders/…", tab.dialog);
    await tab.press("Revoke", tab.dialog);
    await tab.see("The permission was revoked.");
    await users.deleteRole("clerk");
  },

  async "access: the users' buttons, names and passwords"({ kv, tab }) {
    const users = new Users(kv);
    const long = "billing-service.production.eu-central-1.".padEnd(60, "x");
    await users.add(long, "fig");
    await users.add("monitor");
    for (const { name } of (await users.list()).roles) {
      if (name !== "root") await users.grantRole("monitor", name);
    }
    for (
      const [name, isReadOnly] of [["reader", true], ["writer", false]] as const
    ) {
      await users.addTokenUser(name, { database: "default", isReadOnly });
    }
    await tab.go("admin");
    await tab.see("read-write token for default", rowOf(tab, "writer"));
    await tab.see("read-only token for default", rowOf(tab, "reader"));
    const buttonsOf = (name: string) => rowOf(tab, name).getByRole("button");
    assertEquals(await buttonsOf("root").allInnerTexts(), [
      "Grant",
      "Password",
    ]);
    assert(!(await buttonsOf("monitor").allInnerTexts()).includes("Password"));
    const tops = await buttonsOf(long).evaluateAll((all) =>
      all.map((button) => button.getBoundingClientRect().top)
    );
    assertEquals(new Set(tops).size, 1);
    await tab.assertAccessible();

    await tab.press("Grant a role to monitor");
    assertEquals(await tab.dialog.locator("select:invalid").inputValue(), "");
    await tab.dialog.getByLabel("Role").selectOption("root");
    await tab.see("monitor may read, change and delete everything", tab.dialog);
    await tab.assertAccessible();
    await tab.press("Cancel");
    const answers = { Name: "monitor ", Password: "pear", "Repeat it": "pear" };
    assertMatch(await refusalOf(tab, "New user", answers), /with a space/);
    assertMatch(
      await refusalOf(tab, "New user", { ...answers, "Repeat it": "peat" }),
      /passwords differ/,
    );
    for (const name of [long, "monitor", "reader", "writer"]) {
      await users.delete(name);
    }
  },

  async "access: a limited role edits, deletes and reverts its own keys"(
    { kv, open, dkv },
  ) {
    await putRecords(kv, { prefix: "desk/", count: 30 });
    await kv.put("vault/a", "not for lena");
    const index = await kv.indexes.create({
      prefix: "desk/",
      name: "text",
      words: ["state"],
    });
    await dkv("dkv role add desk");
    await dkv("dkv role grant desk read-write --prefix desk/");
    await dkv("dkv user add lena --role desk", "lime\n");
    await using tab = await open("node2");
    await tab.go("keys");
    await tab.signIn("lena", "lime");
    await tab.follow("desk/");
    await tab.follow("Search text");
    await tab.fill("Search for words", "new");
    await tab.press("Find");
    await tab.see("The query finds 3 records.");
    await edit(tab, { key: "desk/1", text: '{"state":"mine"}' });
    await tab.press("Save");
    await tab.see("mine", tab.page.locator("pre.value"));
    await tab.act("Delete this key", "Delete");
    await tab.see("desk/1 was deleted.");
    await tab.go("keys?folder=desk/");
    await tab.act("Delete this folder", "Delete 29 keys");
    await tab.follow("the history");
    await bringBack(tab, 29);
    assertEquals(await kv.count({ prefix: "desk/" }), 29);
    for (const place of ["keys?folder=vault/", "history?key=vault/a"]) {
      await tab.go(place);
      await tab.see("Not allowed.");
      assertEquals(await countButtons(tab, /^(Delete|Revert)/), 0);
      assert(!(await tab.page.innerText("main")).includes("not for lena"));
    }
    await tab.page.goto("about:blank");
    await dkv("dkv user del lena");
    await dkv("dkv role del desk");
    await kv.indexes.drop(index);
    await kv.deleteRange({ prefix: "desk/" });
    await kv.delete("vault/a");
  },

  async "access: a proxy serves the console below a path"({ openUrl }) {
    await using cluster = await TestCluster.start({ nodes: 1, kvConnect: {} });
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await putRecords(kv, { prefix: "notes/", count: 3 });
    using proxy = await startProxy(cluster.httpUrl("node1"));
    await using tab = await openUrl(proxy.url);
    await tab.go("");
    await tab.see("Throughput");
    await edit(tab, { key: "notes/1", text: '{"state":"mine"}' });
    await tab.press("Save");
    await tab.see("mine", tab.page.locator("pre.value"));
    await tab.go("keys?folder=notes/");
    await tab.act("Delete this folder", "Delete 3 keys");
    await tab.follow("the history");
    await bringBack(tab, 3);
    assertEquals((await kv.get("notes/1"))?.text(), '{"state":"mine"}');
    await tab.follow("Live");
    await tab.see("Waiting for changes.");
    await kv.put("news", "through the proxy");
    await tab.see("through the proxy");
    assert(tab.page.url().startsWith(`${proxy.url}/#/live`));
  },
};
