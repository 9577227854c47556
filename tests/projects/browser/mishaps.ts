/**
 * Scenarios in which a console could cost its user data, or mislead the user: a sign-out, a large
 * delete, a refused write, an interrupted edit. Each of them also runs by itself.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { assert, assertEquals, assertMatch } from "@std/assert";
import { eventually } from "../../harness/cluster.ts";
import { launch, type Page, Tab } from "./browser.ts";
import type { Scenarios } from "./setting.ts";
import { edit, putRecords } from "./steps.ts";

/** The buttons of the page's content, after a text has appeared. */
async function buttonsWith(tab: Tab, text: string): Promise<string[]> {
  await tab.see(text);
  return await tab.page.locator("main button").allInnerTexts();
}

/**
 * Evaluates an expression in a page. Playwright loses track of a page that comes from the
 * back/forward cache, so this asks Chromium itself.
 */
async function isTrue(page: Page, expression: string): Promise<boolean> {
  const session = await page.context().newCDPSession(page);
  // The evaluation fails while the page is being replaced.
  const response = await session.send("Runtime.evaluate", { expression })
    .catch(() => null);
  await session.detach();
  return response?.result.value === true;
}

async function until(page: Page, expression: string): Promise<void> {
  await eventually(expression, () => isTrue(page, expression));
}

const SHOWS_FORM = `document.querySelector(".sign-in") !== null`;
const SHOWS_SECRET = `document.body.innerText.includes("for root's eyes")`;

export const MISHAPS: Scenarios = {
  async "mishap: sign out, and press Back"({ cluster, kv }) {
    await kv.put("secret", "for root's eyes");
    await using browser = await launch({ hasBackForwardCache: true });
    const url = cluster.httpUrl("node1");
    await using tab = await Tab.open(browser, url);
    const { page } = tab;
    const place = `${url}/#/keys?key=secret`;
    const run = (page: Page, code: string) => until(page, `${code}, true`);
    const leave = async (page: Page) => {
      await run(page, `location.assign("/static/icon.svg")`);
      await until(page, `location.pathname === "/static/icon.svg"`);
      // A navigation from a page that is still loading would replace that page in the history.
      await until(page, `document.readyState === "complete"`);
    };
    await tab.go("keys?key=secret");
    await tab.signIn("root", "secret");
    // Chromium caches no page that has opened another page, so each tab signs in by itself.
    const another = async () => {
      const other = await page.context().newPage();
      await other.goto(place);
      await other.getByLabel("User").fill("root");
      await other.getByLabel("Password").fill("secret");
      await other.keyboard.press("Enter");
      await until(other, SHOWS_SECRET);
      return other;
    };
    const [beside, away] = [await another(), await another()];
    const tokens = await Promise.all(
      [page, beside, away].map((each) =>
        each.evaluate<string>("sessionStorage.token")
      ),
    );
    const responseTo = async (token: string, nodeId: string) => {
      const response = await page.request.post(
        `${cluster.httpUrl(nodeId)}/kvstore.v1.Databases/ListDatabases`,
        // One empty message.
        {
          headers: { token, "content-type": "application/grpc-web" },
          data: Buffer.alloc(5),
        },
      );
      return JSON.stringify(response.headers()) + await response.text();
    };
    assertMatch(await responseTo(tokens[0]!, "node2"), /grpc-status: ?0/);
    await leave(away);
    // The control: Back shows the very page that was left, with all that it has in memory.
    // Chromium may drop such a page at any time, and then loads the page again.
    await eventually("a page from the back/forward cache", async () => {
      await run(page, "globalThis.isKept = true");
      await leave(page);
      await run(page, "history.back()");
      await until(page, SHOWS_SECRET);
      return await isTrue(page, "globalThis.isKept");
    });
    await leave(page);
    await run(page, `location.assign("${place}")`);
    await until(page, SHOWS_SECRET);
    await run(page, `document.querySelector(".who button").click()`);
    await until(page, SHOWS_FORM);
    await run(page, "history.go(-2)");
    await run(away, "history.back()");
    for (const each of [page, beside, away]) await until(each, SHOWS_FORM);
    for (const nodeId of cluster.ids) {
      for (const token of tokens) {
        assertMatch(await responseTo(token, nodeId), /AUTH_TOKEN_INVALID/);
      }
    }
    await kv.delete("secret");
  },

  async "mishap: delete by a query, and bring the records back"({ kv, tab }) {
    await putRecords(kv, { prefix: "leads/", count: 3000 });
    await kv.delete("leads/10");
    const index = await kv.indexes.create({ prefix: "leads/", name: "state" });
    await tab.go("keys?folder=leads/");
    await tab.follow("Filter by state");
    await tab.fill("state equals", "old");
    await tab.press("Find");
    await tab.see("finds 2,700 records");
    await tab.act("Delete these records", "Delete 2,700 records");
    await tab.see("2,700 records deleted.");
    await kv.put("leads/meanwhile", "{}");
    await kv.delete("leads/20");
    await tab.follow("the history");
    await tab.see("0 created, 0 changed, 2,700 deleted");
    await tab.act(/^Revert/, "Revert");
    await tab.see(/^2,700 keys reverted\.$/);
    await tab.press("Close");
    await tab.see("Nothing is left to revert.");
    assertEquals(
      await tab.page.getByRole("button", { name: /^Revert/ }).count(),
      0,
    );
    assertEquals(await kv.count({ prefix: "leads/" }), 2999);
    assertEquals((await kv.get("leads/meanwhile"))?.version, 1);
    await kv.indexes.drop(index);
    await kv.deleteRange({ prefix: "leads/" });
  },

  async "mishap: open the history of a large delete, and revert it"(
    { kv, tab },
  ) {
    await putRecords(kv, { prefix: "carts/", count: 25_001 });
    await kv.delete("carts/0");
    await kv.deleteRange({ prefix: "carts/" });
    await tab.go("keys?folder=carts/");
    await tab.page.locator(".selection").getByRole("link", { name: "History" })
      .click();
    await tab.see("0 created, 0 changed, 25,000 deleted");
    await tab.act(/^Revert/, "Revert");
    await tab.see(/^25,000 keys reverted\.$/);
    await tab.press("Close");
    await tab.see("Nothing is left to revert.");
    assertEquals(await kv.count({ prefix: "carts/" }), 25_000);
    await tab.go("");
    await kv.deleteRange({ prefix: "carts/" });
  },

  async "mishap: run the command that the editor shows"({ kv, tab, dkv }) {
    await kv.put("notice", "", { ttlMs: 3_600_000 });
    const { lease } = (await kv.get("notice"))!;
    const long = `It's a "long" $HOME \\ notice,\n  ${
      "ü and so on ".repeat(30)
    }`;
    for (const text of [long, "--ttl", "-"]) {
      await edit(tab, { key: "notice", text });
      const command = tab.page.locator(".command code");
      await tab.see(text.slice(-5).trim(), command);
      await dkv(await command.innerText());
      const entry = await kv.get("notice");
      assertEquals([entry?.text(), entry?.lease], [text, lease]);
      await tab.press("Cancel");
      await tab.see(text.slice(-5).trim(), tab.page.locator("pre.value"));
    }

    // A command with a placeholder would store the placeholder, or delete a key with its name.
    await edit(tab, { key: "notice", text: "x".repeat(130_000) });
    await tab.see("too long for a shell");
    await tab.press("Cancel");
    await kv.put(Uint8Array.of(0xfe), "text");
    await tab.go("keys?key=%fe");
    await tab.see("\\xfe", tab.page.locator("h2"));
    await tab.press("Edit");
    await tab.see("There is no dkv command for this");
    await tab.press("Cancel");
    await tab.press("Delete this key");
    await tab.see("There is no dkv command for this", tab.dialog);
    await tab.press("Cancel");
    await kv.deleteMany(["notice", Uint8Array.of(0xfe)]);
  },

  async "mishap: write at a quota, or without permission"(
    { kv, tab, open, dkv },
  ) {
    const create = async (tab: Tab) => {
      await tab.press("New key");
      await tab.fill("Key", "refused", tab.dialog);
      await tab.press("Create", tab.dialog);
      const text = await tab.dialog.getByRole("alert").innerText();
      await tab.press("Cancel");
      assert(!text.includes("may"), text);
      return text;
    };
    await kv.put("drafts/a", "");
    await kv.databases.setQuota("default", { keys: 1 });
    await tab.go("keys");
    assertMatch(await create(tab), /^Database default has reached its quota/);
    await kv.databases.setQuota("default", { keys: 0 });

    await dkv("dkv role add drafter");
    await dkv("dkv role grant drafter read-write --prefix drafts/");
    await dkv("dkv user add dora --role drafter", "plum\n");
    await using own = await open("node1");
    await own.go("keys");
    await own.signIn("dora", "plum");
    assertMatch(await create(own), /^User dora has no permission to/);
    await dkv("dkv user del dora");
    await dkv("dkv role del drafter");
    await kv.delete("drafts/a");
  },

  async "mishap: a reader gets no buttons that change something"(
    { kv, open, dkv },
  ) {
    for (const name of ["books/a", "notes/a"]) await kv.put(name, '{"n":1}');
    const index = await kv.indexes.create({ prefix: "books/", name: "n" });
    const loans = kv.prefix("books/").queue("loans");
    await loans.enqueue("a loan");
    await dkv("dkv role add reading");
    await dkv("dkv role grant reading read --prefix books/");
    await dkv("dkv user add rita --role reading", "fig\n");
    await using tab = await open("node1");
    await tab.go("keys");
    await tab.signIn("rita", "fig");
    const CHANGING =
      /^(New|Edit|TTL|Rename|Delete|Drop|Revert|Pause|Add|Keep|Rate|Cancel|Quota|Drain|Remove|Run)/;
    const offered = async ({ mayWrite }: { mayWrite: boolean }) => {
      const all = [];
      for (
        const [place, text] of [
          ["keys?key=books/a", '"n": 1'],
          ["keys?folder=books/", "Filter by n"],
          ["history?prefix=books/", "1 created"],
          ["queues?prefix=books/", "loans"],
          ["admin", "node3"],
        ] as const
      ) {
        await tab.go(place);
        // The button Revert appears only after a dry run.
        if (mayWrite && place.startsWith("history")) await tab.see(/^Revert$/);
        all.push(...await buttonsWith(tab, text));
      }
      return [...new Set(all.filter((text) => CHANGING.test(text)))].sort();
    };
    // With the button for a key that she may write, the page has shown that it knows her roles.
    await dkv("dkv role grant reading read-write --prefix notes/");
    await tab.go("keys?key=notes/a");
    await tab.see("Rename");
    assertEquals(await offered({ mayWrite: false }), ["New key"]);
    await dkv("dkv role grant reading read-write --prefix books/");
    await tab.go("keys?key=books/a");
    await tab.see("Rename");
    assertEquals(
      (await offered({ mayWrite: true })).join(),
      "Delete,Drop,Edit,New index,New key,Pause,Rename,Revert,TTL",
    );
    await dkv("dkv user del rita");
    await dkv("dkv role del reading");
    await loans.clear();
    await kv.indexes.drop(index);
    await kv.deleteMany(["books/a", "notes/a"]);
  },

  async "mishap: type in the editor, and leave"({ kv, tab }) {
    for (const key of ["memo/a", "memo/b"]) await kv.put(key, `text of ${key}`);
    await tab.go("keys");
    await tab.see("New key");
    // A busy page handles no `hashchange` between two clicks.
    await tab.page.evaluate(
      `for (const name of "ba") location.hash = "#/keys?key=memo/" + name`,
    );
    await tab.page.waitForURL(/memo\/a$/);
    await edit(tab, { key: "memo/a", text: "unsaved" });
    const other = tab.page.locator(".tree").getByRole("link", { name: /^b / });
    const leaving = [
      () => other.click(),
      () => tab.page.evaluate("history.back()"),
      () => tab.follow("Queues"),
      () => tab.press("Sign out root"),
    ];
    for (const leave of leaving) {
      assertMatch(await tab.answer(false, leave), /isn't saved/);
      await until(tab.page, `location.hash === "#/keys?key=memo/a"`);
      await tab.see("unsaved", tab.page.locator(".cm-editor"));
    }
    await tab.answer(true, leaving[1]!);
    await tab.see("text of memo/b");
    assertEquals((await kv.get("memo/a"))?.version, 1);
    await kv.deleteRange({ prefix: "memo/" });
  },

  async "mishap: overwrite a key that was deleted during the edit"(
    { kv, tab },
  ) {
    const overwrite = async (warning: string) => {
      await edit(tab, { key: "code", text: "mine" });
      await kv.delete("code");
      await tab.press("Save");
      await tab.see(warning);
      await tab.assertAccessible();
      await tab.press("Overwrite");
      await tab.see("mine", tab.page.locator("pre.value"));
      const { lease } = (await kv.get("code"))!;
      await tab.go("");
      return lease;
    };
    await kv.put("code", "theirs", { ttlMs: 3_600_000 });
    const { lease: ttl } = (await kv.get("code"))!;
    assertEquals(await overwrite("its TTL ends at"), ttl);
    await using lease = await kv.lease({ ttlMs: 600_000 });
    await kv.put("code", "theirs", { lease: lease.id });
    assertEquals(await overwrite("the key never expires"), 0n);
    await kv.delete("code");
  },

  async "mishap: type a query, a condition or a size as people do"(
    { kv, tab },
  ) {
    await kv.put("goods/a", '{"price":25}');
    const index = await kv.indexes.create({ prefix: "goods/", name: "price" });
    await tab.go("keys?folder=goods/");
    await tab.press("New index");
    await tab.fill("Name", "state", tab.dialog);
    await tab.fill("Conditions", "status!=deleted", tab.dialog);
    await tab.press("Create", tab.dialog);
    await tab.see(/only = is possible/, tab.dialog);
    await tab.press("Cancel");
    await tab.follow("Filter by price");
    for (
      const [from, to, answer] of [
        ["10", "19,99", /must have the same type/],
        ["2026-11-31T00:00:00Z", "", /is a time that doesn't exist/],
        ["19,99", "", /read as the text "19,99"/],
      ] as const
    ) {
      await tab.fill("price at least", from);
      await tab.fill("price below", to);
      await tab.press("Find");
      await tab.see(answer);
    }
    await kv.indexes.drop(index);
    await kv.delete("goods/a");

    await tab.go("admin");
    await tab.act("Quota of default", "Save", { Bytes: "1.5 GiB" });
    const { databases } = await kv.databases.list();
    const { quota } = databases.find(({ name }) => name === "default")!;
    assertEquals(quota.bytes, 1.5 * 2 ** 30);
    await kv.databases.setQuota("default", { bytes: 0 });
  },

  async "mishap: run a job that was delayed too long"({ kv, tab }) {
    const reminders = kv.queue("reminders");
    await reminders.enqueue("call back", { id: "call", delayMs: 3_600_000 });
    await tab.go("queues");
    await tab.follow("1 delayed message");
    assertEquals(
      await tab.act("Run now", "Run"),
      "dkv queue promote reminders call --database default",
    );
    assertEquals((await reminders.get("call"))?.state, "ready");
    await tab.go("");
    await reminders.clear();
  },

  async "mishap: quotes in a filter, a TTL in a table, and Back in a dialog"(
    { kv, tab },
  ) {
    await kv.put("rooms/a", '{"name":"room 25"}', { ttlMs: 110_000 });
    await tab.go("keys?folder=rooms/");
    const table = tab.page.getByRole("table", { name: "Records" });
    const ttl = table.getByText(/^TTL \d+ s$/);
    const first = await ttl.innerText();
    await ttl.filter({ hasNotText: first }).waitFor();

    await tab.follow("Filter by any field");
    await tab.fill("Field", "name");
    await tab.page.getByLabel("Comparison").selectOption("contains");
    await tab.fill("Value", '"25"');
    await tab.press("Find");
    await tab.see("Found 1 record");

    await tab.press("New key");
    await tab.dialog.waitFor();
    await tab.page.goBack();
    await tab.dialog.waitFor({ state: "hidden" });
    await kv.delete("rooms/a");
  },
};
