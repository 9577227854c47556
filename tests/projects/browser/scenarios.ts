/**
 * What people do in the console, on a cluster with TLS and users. The scenarios run in this order.
 *
 * @module
 */

import { serialize } from "node:v8";
import {
  assert,
  assertEquals,
  assertLess,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { Admin } from "../../../client/admin.ts";
import { encodeKey } from "../../../proto/formats/denokv_key.ts";
import { encodeStoredValue } from "../../../proto/formats/denokv_value.ts";
import {
  type Client,
  connect,
  type Entry,
  GiveUpError,
} from "../../../client/client.ts";
import { eventually, TestCluster } from "../../harness/cluster.ts";
import { run } from "../../harness/dkv.ts";
import { bytes } from "../../harness/load.ts";
import { ACCESS } from "./access.ts";
import { type Browser, NARROW, Tab } from "./browser.ts";
import { INTERRUPTIONS } from "./interruptions.ts";
import { MISHAPS } from "./mishaps.ts";
import { PLAIN_WORDS } from "./plain_words.ts";
import { SEARCHES } from "./searches.ts";
import type { Scenarios, Setting } from "./setting.ts";
import { WAYS_BACK } from "./ways_back.ts";

const MARKUP = "<b id=stored>bold";

/**
 * Runs in the page. Draws a narrow chart with two gaps, and tells for each ninth of its width
 * whether it has a curve. Its three minutes end shortly before a multiple of five minutes, where
 * uPlot 1.6.32 would put a label.
 */
const CURVE_BY_NINTH = `(async () => {
  const { h, render } = await import("/static/lib/preact.js");
  const { Chart } = await import("/static/console/chart.ts");
  const values = Array.from({ length: 19 }, (_, at) => at < 2 || at === 9 || at > 16 ? 1e6 : null);
  const data = [values.map((_, at) => 100 + 10 * at), values, values];
  const box = document.body.appendChild(document.createElement("div"));
  box.style.width = "300px";
  render(h(Chart, { names: ["a", "b"], data, marks: [], isLogarithmic: true, format: String }), box);
  while (!box.querySelector("canvas")) await new Promise(requestAnimationFrame);
  for (const _ of [1, 2]) await new Promise(requestAnimationFrame);
  const { offsetLeft, offsetWidth } = box.querySelector(".u-over");
  const canvas = box.querySelector("canvas");
  const ninths = Array.from({ length: 9 }, (_, at) => {
    const { data } = canvas.getContext("2d").getImageData(offsetLeft + (at + 0.5) * offsetWidth / 9 - 2, 0, 4, canvas.height);
    // The grid is gray.
    return data.some((red, at) => at % 4 === 0 && data[at + 3] > 100 && data[at + 2] > red + 40) ? "x" : " ";
  });
  render(null, box);
  box.remove();
  return ninths.join("");
})()`;

function orderKeyOf(at: number): string {
  return `order/${String(at).padStart(5, "0")}`;
}

/** Writes 30,000 orders, and returns the keys of the 18 orders that have failed. */
async function putOrders(sales: Client): Promise<string[]> {
  // The first and the last key, and the keys on both sides of the end of a page.
  const failed = [
    0,
    999,
    1000,
    ...Array.from({ length: 14 }, (_, at) => 2001 * (at + 1)),
    29_999,
  ];
  for (let first = 0; first < 30_000; first += 1000) {
    const batch = sales.atomic();
    for (let at = first; at < first + 1000; at++) {
      const status = failed.includes(at) ? "failed" : "paid";
      const order =
        `{"id":9007199254740993${at},"status":"${status}","city":"Zürich"}`;
      batch.put(orderKeyOf(at), order, at === 999 ? { ttlMs: 3_600_000 } : {});
    }
    await batch.commit();
  }
  return failed.map(orderKeyOf);
}

/** Gives the queue `mail` one dead letter, one schedule and 21 ready messages. */
async function fillMailQueue(kv: Client): Promise<void> {
  const mail = kv.queue("mail");
  await mail.enqueue("hello", { id: "greeting", backoffMs: [] });
  const failing = await mail.listen(
    () => Promise.reject(new Error("mailbox full")),
    { onError() {} },
  );
  await eventually(
    "a dead letter",
    async () => (await mail.status()).dead === 1,
  );
  await failing.stop();
  await mail.schedule("digest", MARKUP, { cron: "0 0 29 2 *" });
  for (let at = 1; at <= 21; at++) await mail.enqueue(`number ${at}`);
}

/** Follows the changes of the database `events`, with a pause during which it is split. */
async function followAcrossSplit(tab: Tab, events: Client): Promise<void> {
  await tab.follow("Live");
  await tab.see("Waiting for changes.");
  // The page gets the changes from before and after splits that it has missed.
  await tab.press("Pause");
  await tab.see("Paused.");
  const long = "y".repeat(200);
  const putLong = (name: string) => events.put(`${name}/${long}`, long);
  await Promise.all(Array.from("abcd", putLong));
  await events.databases.split("events", { shards: 6 });
  await Promise.all(Array.from("efgh", putLong));
  await tab.press("Resume");
  for (const name of "abcdefgh") await tab.see(`${name}/${long}`);
  await events.put("a/large", "z".repeat(100_000));
  await tab.see("Some changes may be missing");
  assertEquals(await tab.page.locator("tbody tr").count(), 9);
  await tab.checkClipping();
}

/** Deletes the database `events`, which is only possible after typing its name. */
async function deleteEvents(tab: Tab): Promise<void> {
  await tab.go("admin");
  await tab.press("Delete the database events");
  assert(
    await tab.dialog.getByRole("button", { name: "Delete" }).isDisabled(),
  );
  await tab.page.keyboard.press("Escape");
  await tab.act("Delete the database events", "Delete", {
    "Type events to confirm": "events",
  });
  await tab.page.getByRole("link", { name: "events" }).waitFor({
    state: "hidden",
  });
}

/** Downloads a backup, and verifies that it has the database `events`. */
async function downloadBackup(
  { cluster, tab, dkv }: Pick<Setting, "cluster" | "tab" | "dkv">,
): Promise<void> {
  const saved = tab.page.waitForEvent("download");
  await tab.act("Download a backup", "Download");
  await (await saved).saveAs(cluster.path("all.backup"));
  await tab.press("Close");
  assertMatch(
    await dkv(`dkv backup --verify ${cluster.path("all.backup")}`),
    /events/,
  );
}

const SCENARIOS: Scenarios = {
  async "sign in over TLS"({ tab }) {
    await tab.go("");
    await tab.fill("User", "root");
    await tab.fill("Password", "wrong");
    await tab.press("Sign in");
    await tab.page.getByRole("alert").waitFor();
    await tab.assertAccessible();
    await tab.signIn("root", "secret");
    // A node warns for a while after a slow sync, which a busy machine can cause.
    await tab.see(/^(Healthy\. )?Survives the loss of 1 node\.$/);
    await tab.see(/became leader/);
    assertLess(await tab.transferredBytes(), 200_000);
    assertEquals(await tab.page.evaluate(CURVE_BY_NINTH), "x   x   x");
    await tab.assertAccessible();
  },

  async "TLS: all calls are encrypted, and a browser checks the certificate"(
    { cluster, tab },
  ) {
    const url = cluster.httpUrl("node1");
    await tab.go("");
    const call = await tab.page.waitForResponse(/Cluster\/Status$/);
    assertEquals((await call.securityDetails())?.protocol, "TLS 1.3");
    await using wary = await tab.page.context().browser()!.newContext();
    const page = await wary.newPage();
    await assertRejects(
      () => page.goto(url),
      Error,
      "ERR_CERT_AUTHORITY_INVALID",
    );
  },

  async "see a warning of dkv status"({ kv, tab }) {
    await kv.put("counted", "");
    await kv.databases.setQuota("default", { keys: 1 });
    await tab.go("");
    await tab.see(/^default: uses \d+ % of its quota of keys$/);
    await kv.databases.setQuota("default", { keys: 0 });
    await kv.delete("counted");
  },

  async "see the zones of another cluster"({ openUrl }) {
    await using cluster = await TestCluster.start({
      kvConnect: {},
      zones: ["east", "east", "west"],
    });
    await using tab = await openUrl(cluster.httpUrl("node1"));
    await tab.go("");
    await tab.see(/^Survives .*; the loss of zone east would stop default\.$/);
    await tab.see("add a node in a third zone");
    await tab.see(/ · zone west · /);
  },

  async "browse and search, with keys and values of all kinds"({ kv, tab }) {
    await Promise.all(
      Array.from(
        { length: 450 },
        (_, at) => kv.put(`many/${String(at).padStart(3, "0")}`, "x"),
      ),
    );
    await kv.put("shop/items/pear", '{"id":12345678901234567890}', {
      ttlMs: 3_600_000,
    });
    await kv.put(`shop/${MARKUP}`, MARKUP);
    await kv.put(
      Uint8Array.of(...bytes("shop/"), 0xff, 0),
      new Uint8Array(1_400_000).fill(200),
    );
    const data = serialize({ name: "Ann", tags: new Set([1n]) });
    const key = Uint8Array.of(
      ...bytes("denokv/default/"),
      ...encodeKey(["users", 7]),
    );
    await kv.put(
      key,
      encodeStoredValue({ encoding: "v8", data }),
    );
    await tab.follow("Keys");
    await tab.follow(/^many\/ 450 keys/);
    await tab.press("Show more");
    await tab.see("399");
    await tab.press("Show more");
    await tab.see("449");
    await tab.follow(/^many\//);
    for (const name of [/^shop\//, /^items\//, /^pear TTL (60|59|58) min/]) {
      await tab.follow(name);
    }
    await tab.see('"id": 12345678901234567890');
    await tab.assertAccessible();
    await tab.follow(MARKUP);
    await tab.see(MARKUP, tab.page.locator("pre"));
    assertEquals(await tab.page.locator("#stored").count(), 0);
    await tab.follow("\\xff\\x00");
    // The URL alone leads to a binary key.
    await tab.page.reload();
    await tab.see("These are the first 64.0 KiB of 1.3 MiB.");
    for (const name of [/^denokv\//, /^default\//, '["users"]', "[7]"]) {
      await tab.follow(name);
    }
    await tab.see('{ name: "Ann", tags: Set(1) { 1n } }');
    await tab.fill("Search", "44");
    await tab.page.keyboard.press("Enter");
    await tab.see("many/344");
    assertEquals(await tab.page.locator(".tree a").count(), 14);
  },

  async "read a folder as a table, and open its records"({ kv, tab }) {
    const fields = Array.from({ length: 210 }, (_, at) => [`field${at}`, at]);
    const values = {
      a: '{"id":1234567890123456789,"at":{"$date":"2026-01-15T10:00:00Z"}}',
      b: `{"${MARKUP}":"${MARKUP}","id":99999999999999.99,"at":null}`,
      "c/1": '{"inner":true}',
      d: "no JSON",
      e: "x".repeat(2 ** 20),
      z: JSON.stringify(Object.fromEntries(fields)),
    };
    const fillers = Array.from(
      { length: 20 },
      (_, at) => [`f${at}`, "{}"] as const,
    );
    await Promise.all(
      [...Object.entries(values), ...fillers].map(([name, value]) =>
        kv.put(`crm/${name}`, value)
      ),
    );
    await tab.go("keys?folder=crm/");
    const table = tab.page.getByRole("table", { name: "Records" });
    await tab.see("no JSON", table);
    const rows = (await table.getByRole("row").all()).slice(0, 6);
    assertEquals(
      await Promise.all(
        rows.map((row) => row.locator("th, td").allTextContents()),
      ),
      [
        ["Key", "id", "at", MARKUP],
        ["a", "1234567890123456789", "2026-01-15T10:00:00Z", ""],
        ["b", "99999999999999.99", "null", MARKUP],
        ["c/", "Folder with 1 key"],
        ["d", "no JSON"],
        ["e", "Value of 1.0 MiB"],
      ],
    );
    const { width } = (await table.boundingBox())!;
    // The table has all the width that the tree leaves.
    assertLess(0.7 * tab.page.viewportSize()!.width, width);
    await tab.assertAccessible();

    await tab.press("Next page");
    await tab.see("10 further fields");
    await tab.checkClipping();
    await table.getByRole("cell", { name: "199" }).click();
    await tab.see('"field209": 209');
    await tab.page.goBack();
    await tab.press("First page");
    await table.getByRole("link", { name: "a", exact: true }).focus();
    for (const key of ["ArrowDown", "ArrowDown", "Enter"]) {
      await tab.page.keyboard.press(key);
    }
    await tab.see("inner", table);
    await kv.put("crm/c/1", '{"changed":true}');
    await tab.press("Refresh");
    await tab.see("changed", table);
    await kv.deleteRange({ prefix: "crm/" });
  },

  async "see records first, sort them, and find a date"({ kv, tab, dkv }) {
    const trips = kv.collection("trips/");
    for (const [key, day] of Object.entries({ a: 2, b: 3, c: 1 })) {
      await trips.put(key, {
        at: new Date(Date.UTC(2026, 0, day)),
        to: "Oslo",
      });
    }
    const index = await kv.indexes.create({ prefix: "trips/", name: "at" });
    const table = tab.page.getByRole("table", { name: "Records" });
    const firstRow = table.locator("tbody tr").first();
    for (const viewport of [NARROW, tab.page.viewportSize()!]) {
      await tab.page.setViewportSize(viewport);
      await tab.go("keys?folder=trips/");
      await tab.see("2026-01-02", firstRow);
      assertLess((await table.boundingBox())!.y, 0.45 * viewport.height);
      for (const first of ["trips/c", "trips/b"]) {
        await tab.press("at", table);
        await tab.see(first, firstRow);
      }
      assertEquals(await table.getByRole("button").count(), 1);
    }
    await tab.assertAccessible();
    await tab.page.getByText("Filter", { exact: true }).click();
    await tab.fill(
      "at equals",
      await firstRow.getByRole("cell").first().innerText(),
    );
    await tab.press("Find");
    await tab.see("finds 1 record.");
    const command = await tab.page.locator(".command code").innerText();
    assertEquals(await dkv(`${command} --keys-only`), "trips/b\n");
    await kv.indexes.drop(index);
    await kv.deleteRange({ prefix: "trips/" });
  },

  async "find 18 of 30,000 records without an index, and download them"(
    { cluster, kv, tab, dkv },
  ) {
    await kv.databases.create("sales");
    await using sales = await connect(cluster.addresses, {
      tls: cluster.tls,
      timeoutMs: 30_000,
      database: "sales",
    });
    const failed = await putOrders(sales);
    const expected = await sales.getMany(failed);

    // This quota is too small for the scan, which waits instead of failing.
    await kv.databases.setQuota("sales", { requestsPerSecond: 1 });
    await tab.go("keys?database=sales&folder=order/");
    await tab.follow("Filter by any field");
    await tab.fill("Field", "status");
    await tab.fill("Value", "failed");
    await tab.press("Find");
    await tab.see(/keys\. Waiting for the database's quota/);
    await tab.press("Stop");
    await tab.see(/keys\. Stopped\.$/);
    await kv.databases.setQuota("sales", { requestsPerSecond: 0 });
    await tab.press("Continue");
    await tab.see("Found 18 records in 30,000 keys.");
    const table = tab.page.getByRole("table", { name: "Records" });
    const keys = await table.getByRole("rowheader").allInnerTexts();
    assertEquals(keys.map((key) => `order/${key}`), failed);
    await tab.see(/^TTL \d+ min/, table.getByRole("row", { name: "00999" }));
    assertEquals(
      await tab.page.getByRole("button", { name: /^Delete/ }).count(),
      0,
    );
    await tab.assertAccessible();

    const [file] = await Promise.all([
      tab.page.waitForEvent("download"),
      tab.press("Download 18 records"),
    ]);
    const path = cluster.path(file.suggestedFilename());
    await file.saveAs(path);
    assertMatch(
      await Deno.readTextFile(path),
      /^{"revision":.*"crc32":\d+}\n$/s,
    );
    await dkv(`dkv import ${path} --database default`);
    const contents = (entries: readonly (Entry | null)[]) =>
      entries.map((entry) => [entry?.key, entry?.text(), entry?.expiresAtMs]);
    const imported = await kv.list({ prefix: "order/" }).toArray();
    assertEquals(contents(imported), contents(expected));

    // Many matches come in pages.
    await tab.fill("Value", "paid");
    await tab.press("Find");
    await tab.see("Found 29,982 records in 30,000 keys.");
    await tab.press("Next page");
    await table.getByRole("link", { name: "00026" }).waitFor();
    await tab.follow("Show all");
    await tab.see("This folder has 30,000 keys.");
    await tab.go("keys?database=default");
    await kv.deleteRange({ prefix: "order/" });
    await kv.databases.delete("sales");
  },

  async "create, edit with a conflict, and delete"({ kv, tab }) {
    await kv.put("motd", "\ufeffone\r\ntwo\r\n", { ttlMs: 3_600_000 });
    const { lease } = (await kv.get("motd"))!;
    await tab.go("keys?key=motd");
    await tab.press("Edit");
    await tab.page.getByRole("textbox", { name: "Value" }).press("Control+End");
    await tab.page.keyboard.type("mine");
    await kv.put("motd", "theirs", { keepTtl: true });
    await tab.press("Save");
    await tab.see("- theirs");
    await tab.see("+ mine");
    await tab.assertAccessible();
    assertEquals((await kv.get("motd"))?.text(), "theirs");
    await tab.press("Overwrite");
    // Until the panel has loaded the saved entry, its buttons act on the old revision.
    await tab.see("mine", tab.page.locator("pre.value:not(.diff)"));
    const saved = await kv.get("motd");
    assertEquals(
      [saved?.value, saved?.lease],
      [bytes("\ufeffone\r\ntwo\r\nmine"), lease],
    );
    assertEquals(
      await tab.act("Delete this key", "Delete"),
      `dkv txn --if 'modRevision(motd) = ${saved?.modRevision}' --then 'del motd' --database default`,
    );
    assertEquals(await kv.get("motd"), null);
    assertEquals(
      await tab.act("New key", "Create", { Key: "it's", Value: "ü" }),
      `dkv txn --if 'missing("it'\\''s")' --then 'put "it'\\''s" "ü"' --database default`,
    );
    assertEquals((await kv.get("it's"))?.text(), "ü");
  },

  async "create, query and drop an index, which refuses a duplicate"(
    { kv, tab },
  ) {
    await Promise.all(
      Array.from(
        { length: 30 },
        (_, at) => kv.put(`staff/${100 + at}`, `{"team":"ops","badge":${at}}`),
      ),
    );
    await tab.go("keys?folder=staff/");
    await tab.press("New index");
    await tab.fill("Name", "team", tab.dialog);
    await tab.dialog.getByLabel("Unique").selectOption("yes");
    await tab.press("Create", tab.dialog);
    await tab.see(/"staff\/100" and "staff\/101"/, tab.dialog);
    await tab.fill("Name", "badge", tab.dialog);
    await tab.fill("Fields", "team, badge", tab.dialog);
    await tab.press("Create", tab.dialog);
    await tab.see("failed");
    await tab.follow(/^badge$/);
    await tab.see("staff/124");
    await tab.page.getByRole("columnheader", { name: "badge" }).waitFor();
    await tab.press("Next page");
    await tab.see("staff/129");
    await tab.fill("team equals", "ops");
    await tab.fill("badge above", "8");
    await tab.fill("badge at most", "10");
    await tab.press("Find");
    await tab.see("--equals ops --gt 8 --lte 10");
    await tab.see("The query finds 2 records.");
    await tab.fill("badge at least", "9");
    await tab.fill("badge below", "11");
    await tab.press("Find");
    await tab.see("not both");
    await tab.fill("badge above", "");
    await tab.fill("badge at most", "");
    await tab.press("Find");
    // The error of the failed index has this key, too, but not as a link.
    await tab.page.getByRole("link", { name: "staff/110" }).waitFor();
    const found = tab.page.getByRole("link", { name: /^staff\/1/ });
    assertEquals(await found.allInnerTexts(), ["staff/109", "staff/110"]);
    await tab.see(
      "dkv index query badge --prefix staff/ --fields team,badge --unique --equals ops --from 9 --to 11",
    );
    await tab.assertAccessible();

    await tab.follow("staff/110");
    await tab.press("Edit");
    // `fill` would let Chromium replace the text. If the editor has just marked the first bracket,
    // Chromium copies that color into an inline style, and logs that the page's policy forbids it.
    await tab.page.getByRole("textbox", { name: "Value" }).press("Control+a");
    await tab.page.keyboard.press("Delete");
    await tab.page.keyboard.insertText('{"team":"ops","badge":9}');
    await tab.press("Save");
    const other = tab.page.getByRole("link", { name: "Show the other key" });
    assertEquals(await other.getAttribute("href"), "#/keys?key=staff/109");
    assertEquals((await kv.get("staff/110"))?.version, 1);
    await tab.press("Cancel");

    await tab.go("keys?folder=staff/");
    for (const name of ["badge", "team"]) {
      await tab.act(`Drop the index ${name}`, "Drop", { "to confirm": name });
    }
    await tab.see("There are no indexes for this folder");
    assertEquals(await kv.indexes.list(), []);
    await kv.deleteRange({ prefix: "staff/" });
  },

  async "query a partial index that ignores case, and delete by a query"(
    { kv, tab, dkv },
  ) {
    const owners = ["Amy", "AMOS", "Bob", null, undefined];
    await Promise.all(
      Array.from(
        { length: 350 },
        (_, at) =>
          kv.put(`tasks/${at}`, JSON.stringify({ owner: owners[at % 5] })),
      ),
    );
    await kv.put("tasks/closed", '{"owner":null,"closedAt":1}');
    await tab.go("keys?folder=tasks/");
    await tab.press("New index");
    await tab.fill("Name", "owner", tab.dialog);
    await tab.dialog.getByLabel("Ignore case").selectOption("yes");
    await tab.fill("Conditions", "closedAt = null", tab.dialog);
    await tab.press("Create", tab.dialog);
    await tab.see("ignores case");
    const filter = tab.page.getByRole("link", { name: "Filter by owner" });
    const records = tab.page.getByRole("table", { name: "Records" });
    assertLess(
      (await filter.boundingBox())!.y,
      (await records.boundingBox())!.y,
    );
    await filter.click();
    await tab.see("finds 350 records");
    for (
      const [label, text, count] of [
        ["is one of", "amy\nnull", 210],
        ["starts with", "amo", 70],
        ["owner equals", "null", 140],
      ] as const
    ) {
      await tab.fill(label, text);
      await tab.press("Find");
      await tab.see(`finds ${count} records`);
      const command = await tab.page.locator(".command code").innerText();
      assertEquals(await dkv(`${command} --count`), `${count}\n`);
      // Going back empties the form.
      await tab.page.goBack();
      await tab.see("finds 350 records");
    }
    await tab.page.goForward();
    await tab.see("finds 140 records");
    await tab.checkClipping();
    const command = await tab.act("Delete these records", "Delete 140 records");
    await tab.see("140 records deleted.");
    await tab.press("Close");
    await tab.see("No record matches.");
    assertEquals(await kv.count({ prefix: "tasks/" }), 211);
    await kv.put("tasks/new", "{}");
    assertEquals(await dkv(command), "1 record deleted\n");
    await tab.act("Drop the index owner", "Drop", { "to confirm": "owner" });
    await kv.deleteRange({ prefix: "tasks/" });
  },

  async "create an index of words, and search it"({ kv, tab, dkv }) {
    for (let at = 10; at < 70; at++) {
      const body = at % 2 ? "Le café coule" : "It jams";
      await kv.put(
        `tickets/${at}`,
        JSON.stringify({ subject: "Printer", body, at }),
      );
    }
    const found = tab.page.getByRole("link", { name: /^tickets\/\d/ });
    for (
      const [fields, first, last] of [["", 11, 69], ["-at", 69, 11]] as const
    ) {
      await tab.go("keys?folder=tickets/");
      await tab.act("New index", "Create", {
        Name: "text",
        Words: "subject, body",
        Fields: fields,
      });
      await tab.see("words of subject and body");
      await tab.follow("Search text");
      await tab.see("finds 60 records");
      await tab.fill("Search for words", "printer CAFE cou");
      await tab.press("Find");
      await tab.see("finds 30 records");
      await found.nth(24).waitFor();
      assertEquals(await found.first().innerText(), `tickets/${first}`);
      assertEquals(
        await tab.page.getByRole("button", { name: /^Delete/ }).count(),
        0,
      );
      await tab.assertAccessible();
      await tab.press("Next page");
      await tab.see(`tickets/${last}`);
      assertEquals(await found.count(), 5);
      const command = await tab.page.locator(".command code").innerText();
      assertMatch(
        await dkv(`${command} --keys-only`),
        RegExp(`^tickets/${first}\\n(.*\\n){29}$`),
      );
      await tab.act("Drop the index text", "Drop", { "to confirm": "text" });
      await tab.see("There are no indexes for this folder");
    }
    await kv.deleteRange({ prefix: "tickets/" });
  },

  async "find all of a delete whose batches an index of words has kept small"(
    { kv, tab },
  ) {
    const prefix = "essays/";
    const index = await kv.indexes.create({
      prefix,
      name: "text",
      words: ["body"],
    });
    const body = Array.from({ length: 400 }, (_, at) => `word${at}`).join(" ");
    for (let at = 0; at < 14; at++) {
      await kv.put(prefix + at, JSON.stringify({ body }));
    }
    await kv.deleteRange({ prefix });
    await tab.go(`history?prefix=${prefix}`);
    await tab.see("0 created, 0 changed, 14 deleted");
    await kv.indexes.drop(index);
  },

  async "create an index with a descending field, and sort by its column"(
    { kv, tab, dkv },
  ) {
    for (const score of [1, 2, 3]) {
      await kv.put(`games/${score}`, JSON.stringify({ score }));
    }
    await tab.go("keys?folder=games/");
    await tab.press("New index");
    await tab.fill("Name", "best", tab.dialog);
    await tab.fill("Fields", "-score", tab.dialog);
    await tab.press("Create", tab.dialog);
    await tab.page.getByRole("link", { name: "Filter by best" }).click();
    for (
      const [order, first, last] of [["descending", 3, 1], ["ascending", 1, 3]]
    ) {
      const column = tab.page.locator(`th[aria-sort=${order}]`, {
        hasText: "score",
      });
      await column.waitFor();
      const keys = RegExp(`games/${first}.*games/2.*games/${last}`, "s");
      await tab.page.getByRole("table", { name: "Records" }).filter({
        hasText: keys,
      }).waitFor();
      const command = await tab.page.locator(".command code").innerText();
      assertMatch(await dkv(command), keys);
      await column.getByRole("button").click();
    }
    await tab.act("Drop the index best", "Drop", { "to confirm": "best" });
    await kv.deleteRange({ prefix: "games/" });
  },

  async "format JSON, change a TTL, rename, and see what others do"(
    { kv, tab },
  ) {
    const stored = async (key: string) => (await kv.get(key))?.text();
    await kv.put("cfg:a", '{"id":12345678901234567890}');
    await kv.put("cfg:taken", "x");
    await tab.go("keys?key=cfg:a");
    await tab.press("Edit");
    await tab.see('"id": 12345678901234567890', tab.page.locator(".cm-editor"));
    await tab.page.getByRole("textbox", { name: "Value" }).press("Control+End");
    await tab.page.keyboard.press("ArrowLeft");
    await tab.page.keyboard.insertText(', "x": [1.0]');
    await tab.press("Format");
    await tab.page.locator(".cm-line").nth(5).waitFor();
    await tab.press("Save");
    await tab.see('"x": [', tab.page.locator("pre.value"));
    assertEquals(
      await stored("cfg:a"),
      '{"id":12345678901234567890,"x":[1.0]}',
    );
    await tab.press("Edit");
    await tab.page.locator(".cm-line").nth(2).waitFor();
    await tab.page.getByRole("textbox", { name: "Value" }).press("Control+End");
    await tab.page.keyboard.type(",");
    await tab.press("Save");
    await tab.see("The value was valid JSON");
    await tab.assertAccessible();
    assertEquals((await kv.get("cfg:a"))?.version, 2);
    await tab.press("Save anyway");
    await tab.see("},", tab.page.locator("pre.value"));
    const edited =
      '{\n  "id": 12345678901234567890,\n  "x": [\n    1.0\n  ]\n},';
    assertEquals(await stored("cfg:a"), edited);
    assertMatch(
      await tab.act("TTL", "Change", { TTL: "7200" }),
      /^dkv txn --if .* --then 'expire cfg:a 7200s' --database default$/,
    );
    await tab.press("Rename this key");
    await tab.fill("New name", "cfg:taken", tab.dialog);
    await tab.press("Rename", tab.dialog);
    await tab.see("The new name is taken", tab.dialog);
    await tab.press("Cancel", tab.dialog);
    await tab.act("Rename this key", "Rename", { "New name": "cfg:b" });
    await tab.see("cfg:b", tab.page.locator("h2"));
    await tab.see(/^TTL /, tab.page.locator(".facts"));
    assertEquals(
      [await stored("cfg:a"), await stored("cfg:b")],
      [undefined, edited],
    );
    await tab.act("TTL", "Change");
    await tab.see("never", tab.page.locator(".facts"));
    await kv.put("cfg:b", "changed elsewhere");
    await tab.see("changed elsewhere");
    await tab.assertAccessible();
    await kv.deleteRange({ prefix: "cfg:" });
    await tab.see("This key doesn't exist.");
    await tab.page.locator(".tree").getByText("cfg:").waitFor({
      state: "hidden",
    });
  },

  async "find a busy prefix, and delete its many keys"({ kv, tab }) {
    for (let batch = 0; batch < 51; batch++) {
      await Promise.all(
        Array.from(
          { length: 1000 },
          (_, at) => kv.put(`sess:${batch}-${at}`, ""),
        ),
      );
    }
    await tab.go("");
    await tab.see("sess:", tab.page.locator(".card", { hasText: "Slowest" }));
    await tab.follow(/^sess:$/);
    await tab.see("This folder has 51,000 keys.");
    await tab.act("Delete this folder", "Delete 51,000 keys");
    await tab.see("51,000 keys deleted.");
    await tab.press("Close");
    assertEquals(await kv.count({ prefix: "sess:" }), 0);
    await tab.go("");
    await tab.see("Busiest prefixes");
    await kv.put("heavy", "x".repeat(1_000_000));
    await tab.page.getByLabel("Busiest by").selectOption("written");
    await tab.see("977 KiB", tab.page.getByRole("row", { name: /^heavy/ }));
    await tab.assertAccessible();
  },

  async "revert a deleted prefix"({ kv, tab, dkv }) {
    await tab.go("keys?folder=many/");
    await tab.act("Delete this folder", "Delete 450 keys");
    await tab.see("450 keys deleted.");
    await new Admin(kv).transferLeadership();
    await tab.follow("the history");
    await tab.see(/^Keys deleted since/);
    await tab.see("0 created, 0 changed, 450 deleted");
    assertEquals(await kv.count({ prefix: "many/" }), 0);
    await tab.go("history?prefix=many/");
    await tab.see("0 created, 0 changed, 450 deleted");
    await tab.press("One change earlier");
    await tab.see("0 created, 0 changed, 449 deleted");
    await tab.page.getByRole("slider", { name: "From" }).press("End");
    await tab.see("There are no such changes in the selected period.");
    await tab.page.getByTitle(/^\d{3} keys changed$/).first().waitFor();
    await tab.page.getByTitle(/became leader/).first().waitFor();
    const timeline = tab.page.locator(".timeline");
    const { x, y, width } = (await timeline.boundingBox())!;
    await tab.page.mouse.move(x + width / 2, y + 9);
    await tab.page.mouse.down();
    await tab.page.mouse.move(x - 9, y + 9);
    await tab.page.mouse.up();
    await tab.page.waitForURL(/at=\d+&until=\d+/);
    await timeline.click({ position: { x: width / 4, y: 9 } });
    await tab.see(/\d to now$/);
    await tab.see(/events? of the cluster/);
    const [, put] = (await dkv("dkv history many/449 --json")).trim().split(
      "\n",
    ).map((line) => JSON.parse(line));
    await tab.page.getByRole("slider", { name: "From" }).fill(
      String(Date.parse(put.time) + 1),
    );
    await tab.see("0 created, 0 changed, 450 deleted");
    await tab.assertAccessible();
    await tab.follow("As it was");
    await tab.see("many/099");
    await tab.follow("Changes");
    await kv.put("many/007", "written after the preview");
    await tab.press(/^Revert/);
    await tab.see("449 keys will be reverted. 1 left alone", tab.dialog);
    await tab.press("Cancel");
    const command = await tab.act(/^Revert/, "Revert");
    await tab.see(
      "449 keys reverted. 1 left alone because of changes after the selected period.",
    );
    await tab.press("Close");
    assertEquals(await kv.count({ prefix: "many/" }), 450);
    assertMatch(await dkv(command), /^0 keys reverted; 1 left alone/);
    await tab.go("history?key=many/007");
    await tab.see("written after the preview");
    await tab.assertAccessible();
  },

  async "revert a delete in several shards"({ kv, cluster, tab, dkv }) {
    await kv.databases.create("wide", { shards: 3 });
    await using wide = await connect(cluster.addresses, {
      tls: cluster.tls,
      database: "wide",
      timeoutMs: 30_000,
    });
    // One shard takes several batches, and the others have ended long before the last batch.
    const keys = Array.from(
      { length: 3020 },
      (_, at) => `t${at < 20 ? at : 0}/${at}`,
    );
    await Promise.all(keys.map((key) => wide.put(key, "")));
    const { period } = await wide.deleteRange({ prefix: "t", partial: true });
    await wide.put("t1/new", "");
    await tab.go(`history?database=wide&prefix=t&at=${+period!.since - 1}`);
    await tab.see(/^1 created/);
    await tab.follow("Deleted keys");
    await tab.see("To revert keys, enter a prefix that ends in / or :");
    await tab.go(`history?database=wide&view=deleted&at=${+period!.since - 1}`);
    await tab.see("0 created, 0 changed, 3,020 deleted");
    const command = await tab.act(/^Revert/, "Revert", { "to confirm": "all" });
    await tab.see("3,020 keys reverted.");
    await tab.follow("the history");
    await tab.see("3,020 created, 0 changed, 0 deleted");
    assertEquals(await wide.count({ prefix: "" }), keys.length + 1);
    assertMatch(command, / --deleted /);
    assertMatch(await dkv(command), /^0 keys reverted/);
    await kv.databases.delete("wide");
  },

  async "a revert says that it leaves out a queue"({ kv, tab }) {
    const fares = kv.collection<number>("fares/");
    const { revision } = await fares.put("OSL", 2);
    await fares.put("OSL", 20);
    const mail = kv.prefix("fares/").queue("mail");
    await mail.enqueue("");
    await tab.go(`history?prefix=fares/&revision=${revision}`);
    await tab.press(`Revert to revision ${revision}`);
    await tab.see(/will be reverted.* 1 queue/, tab.dialog);
    await tab.press("Revert", tab.dialog);
    await tab.see(/1 key reverted.* 1 queue/, tab.dialog);
    await tab.press("Close");
    assertEquals(await fares.get("OSL"), 2);
    await mail.clear();
  },

  async "a surprise: the open database is created again"({ cluster, kv, tab }) {
    const database = "again";
    const create = async (value: string) => {
      await kv.databases.create(database);
      await using own = await connect(cluster.addresses, {
        tls: cluster.tls,
        database,
        timeoutMs: 30_000,
      });
      await own.put("a/b", value);
    };
    await create("former");
    await tab.go(`history?database=${database}&prefix=a/&revision=1`);
    await tab.press("Revert to revision 1");
    await tab.see("1 key will be reverted", tab.dialog);
    // A hidden page doesn't poll, so it never sees that the database is missing.
    await tab.page.evaluate(
      `Object.defineProperty(document, "hidden", { value: true, configurable: true }), 0`,
    );
    await kv.databases.delete(database);
    await create("latter");
    await tab.page.evaluate(
      `delete document.hidden, document.dispatchEvent(new Event("visibilitychange"))`,
    );
    await tab.see("latter");
    await tab.press("Revert", tab.dialog);
    await tab.see("created again", tab.dialog.getByRole("alert"));
    await tab.press("Cancel");
    await tab.go("");
    await kv.databases.delete(database);
  },

  async "changes and locks"({ kv, tab }) {
    await using _lock = await kv.lock("jobs/nightly");
    await tab.go("live");
    await tab.see("Waiting for changes.");
    await kv.put("news", "fresh");
    await tab.see("fresh");
    await tab.see("holds");
    await tab.assertAccessible();
  },

  async "follow, view, download, revert and rename the largest value"(
    { cluster, kv, tab },
  ) {
    const largest = (word: string) =>
      word.padEnd(LIMITS.valueBytesMax, " and so on");
    await tab.go("live?prefix=film/");
    await tab.see("Waiting for changes.");
    await kv.put("film/a", largest("first"));
    await tab.see(/^first and so on/);
    await tab.go("keys?folder=film/");
    await tab.see("Value of 8.0 MiB");
    await tab.go("keys?key=film/a");
    await tab.see("These are the first 64.0 KiB of 8.0 MiB.");
    await tab.see("To change a value of this size, use dkv put --file.");
    await kv.put("film/a", largest("second"));
    await tab.see(/^second and so on/);
    const download = tab.page.waitForEvent("download");
    await tab.press("Download");
    await (await download).saveAs(cluster.path("film"));
    const saved = await Deno.readTextFile(cluster.path("film"));
    assert(saved === largest("second"), "The download differs");

    await tab.go("history?key=film/a");
    await tab.see(/^- first and so on/);
    await tab.see(/^\+ second and so on/);
    await tab.follow("As it was");
    await tab.see(/^first and so on/, tab.page.locator("pre"));
    await tab.follow("Changes");
    await tab.act(/^Revert/, "Revert");
    await tab.see("1 key reverted.");
    await tab.press("Close");

    await tab.go("keys?key=film/a");
    await tab.act("Rename this key", "Rename", { "New name": "film/b" });
    await tab.see("film/b", tab.page.locator("h2"));
    const renamed = await kv.get("film/b");
    assert(renamed?.text() === largest("first"), "The value differs");
    await tab.act("Delete this key", "Delete");
    assertEquals(await kv.count({ prefix: "film/" }), 0);
  },

  async "pause a queue, run its schedule, and follow its jobs"(
    { kv, tab, dkv },
  ) {
    await fillMailQueue(kv);
    const mail = kv.queue("mail");
    await tab.follow("Queues");
    await tab.see("no listeners");
    await tab.assertAccessible();
    assertEquals(
      await tab.act("Pause mail", "Pause"),
      "dkv queue pause mail --database default",
    );
    await tab.see("paused");

    await tab.follow("21 ready messages");
    await tab.follow("Next page");
    await tab.see("number 21");
    assertEquals(
      await tab.act("Cancel all waiting and running messages", "Remove"),
      "dkv queue cancel mail --all --yes --database default",
    );
    assertEquals((await mail.status()).ready, 0);
    await tab.follow("Dead 1");
    await tab.follow("greeting");
    await tab.see("scenarios.ts");
    await tab.assertAccessible();
    await tab.act("Retry this message", "Retry");

    // The commands that the dialogs show have the same effect as the dialogs.
    const commands = [
      await tab.act("Keep completed messages", "Save", { seconds: "3600" }),
      await tab.act("Rate limit", "Save", { Messages: "500" }),
    ];
    await tab.see("500 in 1 s");
    const settings = await mail.settings();
    await mail.configure({ keep: null, rateLimit: null });
    for (const command of commands) await dkv(command);
    assertEquals(await mail.settings(), settings);

    const jobsEnd = Promise.withResolvers<void>();
    await using _listener = await mail.listen(async (job, context) => {
      await context.progress("40%");
      await jobsEnd.promise;
      await context.complete(`sent ${job.text()}`);
    }, { concurrency: 7 });
    using _jobs = { [Symbol.dispose]: jobsEnd.resolve };
    await tab.act("Add a message", "Add", { Value: "by hand" });
    await tab.act("Run now digest", "Run");
    await tab.follow("Ready 3");
    await tab.act("Resume mail", "Resume");
    await tab.follow("Running 3");
    await tab.page.getByRole("progressbar").nth(2).waitFor();
    await tab.page.getByRole("cell", { name: "7", exact: true }).waitFor();
    await tab.assertAccessible();
    await mail.enqueue("unwanted", { id: "unwanted" });
    await tab.follow("Running 4");
    await mail.cancel("unwanted");
    await tab.page.getByRole("cell", { name: "Cancelled" }).waitFor();
    jobsEnd.resolve();
    await tab.follow("Completed 3");
    await tab.see(`sent ${MARKUP}`);
    await tab.fill("Find an id", "greeting");
    await tab.page.keyboard.press("Enter");
    await tab.see("sent hello", tab.page.locator("pre"));
    await tab.act("Remove the schedule digest", "Remove");
    await tab.see("This queue has no schedules.");
  },

  async "pause the queue of all tenants, and find a backlog"({ kv, tab }) {
    const texts = kv.tenants.queue("sms");
    await texts.configure({});
    for (const tenant of ["acme", "globex"]) {
      await texts.of(tenant).enqueue(`to ${tenant}`);
    }
    await tab.follow("All queues");
    await tab.see("2 tenants");
    await tab.follow("sms in */");
    await tab.see("sms in globex/");
    const failing = await texts.listen(
      () => Promise.reject(new GiveUpError("no")),
      { onError() {} },
    );
    await eventually(
      "dead letters",
      async () => (await texts.status()).dead === 2,
    );
    await failing.stop();
    for (const value of ["to acme", "to globex"]) await tab.see(value);
    await tab.assertAccessible();
    await tab.act("Retry all dead messages", "Retry");
    await tab.see("2 messages retried.");
    assertEquals((await texts.status()).ready, 2);
    await tab.assertAccessible();
    assertEquals(
      await tab.act("Pause sms in */", "Pause"),
      "dkv queue pause sms --all-tenants --database default",
    );
    assert((await texts.of("acme").status()).isPaused);
    await tab.follow("sms in acme/");
    await tab.see("to acme");
    for (const tenant of ["acme", "globex"]) await kv.tenants.erase(tenant);
    await texts.undeclare();
  },

  async "administer databases and users, and download a backup"(
    { cluster, tab, dkv },
  ) {
    await tab.follow("Administration");
    assertEquals(
      await tab.act("New database", "Create", { Name: "events", Shards: "3" }),
      "dkv database create events --shards 3",
    );
    await tab.act("New role", "Create", { Name: "shopper" });
    // The command that the console shows works, too.
    await dkv(
      await tab.act("Grant a permission to shopper", "Grant", {
        "Prefix of the keys": "shop/items/",
      }),
    );
    await tab.act("New user", "Create", {
      Name: "ann",
      Password: "pear",
      "Repeat it": "pear",
    });
    assertEquals(
      await tab.act("Grant a role to ann", "Grant"),
      "dkv user grant ann shopper",
    );
    const quota = await tab.act("Quota of events", "Save", { Keys: "5000" });
    await tab.see("5,000 keys");
    await dkv(quota.replace("5000", "6000"));
    await tab.see("6,000 keys");
    assertEquals(
      await tab.act("Drain node3", "Drain"),
      "dkv member drain node3",
    );
    await tab.see("draining");
    await dkv(await tab.act("Undrain node3", "Undrain"));
    await tab.assertAccessible();
    await using events = await connect(cluster.addresses, {
      tls: cluster.tls,
      database: "events",
      timeoutMs: 30_000,
    });
    await Promise.all(
      Array.from("abcdefgh", (name) => events.put(`${name}/1`, name)),
    );
    await Promise.all(
      Array.from("abcdefgh", (name) => events.put(`sess:${name}`, name)),
    );
    assertEquals(
      await tab.act("Split events", "Split", { "Shards in total": "4" }),
      "dkv database split events --shards 4",
    );
    assertMatch(await dkv("dkv database list events"), /^ *3 +no/m);
    assertMatch(await dkv("dkv browse --database events"), /^ +8 .* sess:$/m);
    await downloadBackup({ cluster, tab, dkv });
    await tab.follow("events");
    await tab.follow(/^h\/ 1 key/);
    await tab.follow(/^1$/);
    await tab.see("h", tab.page.locator("pre"));
    await tab.page.getByRole("link", { name: /^sess: 8 keys/ }).waitFor();
    assertEquals(await tab.page.locator(".tree > ul > li").count(), 9);
    for (const name of "ab") {
      await events.prefix(`${name}/`).queue("sms").enqueue("");
    }
    await tab.follow("Queues");
    await tab.see("sms in a/");
    await dkv(await tab.act("Pause sms in b/", "Pause"));
    assertMatch(await dkv("dkv queue list"), /^sms .* paused +events +b\/$/m);
    await followAcrossSplit(tab, events);
    await deleteEvents(tab);
  },

  async "a user who may read one prefix"({ open, dkv }) {
    await using tab = await open("node2");
    await tab.go("keys");
    await tab.signIn("ann", "pear");
    await tab.follow("shop/items/");
    assertEquals(await tab.page.locator(".tree > ul > li").count(), 1);
    await tab.go("keys?folder=shop/&field=id&value=null");
    await tab.see(/permission/, tab.page.locator(".selection"));
    await tab.go(
      "keys?folder=shop/items/&field=id&comparison=is%20at%20least&value=1",
    );
    await Promise.all([
      tab.page.waitForEvent("download"),
      tab.press("Download 1 record"),
    ]);
    await tab.follow(/^pear/);
    await tab.see('"id": 12345678901234567890');
    await tab.go("history?prefix=shop/items/");
    await tab.page.getByTitle(/^[1-9] keys? changed$/).first().waitFor();
    assertEquals(await tab.page.locator(".timeline .mark").count(), 0);
    await tab.see("1 created");
    const changing = tab.page.getByRole("button", { name: /^Revert/ });
    assertEquals(await changing.count(), 0);
    for (
      const place of [
        "keys?key=news",
        "history?prefix=many/",
        "live",
        "queues",
        "queues?queue=queue:mail/",
        "admin",
        "",
      ]
    ) {
      await tab.go(place);
      await tab.page.reload();
      await tab.see("Not allowed.");
      assertEquals(
        (await tab.page.innerText("main")).match(
          /fresh|greeting|many\/0|nightly|shopper|became/,
        ),
        null,
      );
    }
    await dkv("dkv user password ann", "plum\n");
    await tab.see("Your login has ended.");
  },

  ...MISHAPS,
  ...PLAIN_WORDS,
  ...INTERRUPTIONS,
  ...WAYS_BACK,
  ...SEARCHES,
  ...ACCESS,

  async "a surprise: both other nodes freeze"({ cluster, tab }) {
    const others = ["node2", "node3"];
    await tab.go("keys");
    await tab.see("New key");
    for (const id of others) cluster.freeze(id);
    await tab.go("");
    const verdict = tab.page.locator(".verdict:not(.plain)");
    const first = await verdict.getAttribute("class");
    for (const id of others) cluster.thaw(id);
    assertEquals(first, "verdict bad");
    await tab.see("Survives the loss of 1 node.");
  },

  async "a killed leader, then a lost majority, then a lost node"(
    { cluster, kv, open },
  ) {
    await kv.databases.create("orders", { shards: 3 });
    const leader = await cluster.leader();
    const [survivor = "", other = ""] = cluster.ids.filter((id) =>
      id !== leader
    );
    await using tab = await open(survivor);
    await tab.go("");
    await tab.signIn("root", "secret");
    await tab.see(/became leader/);
    const squares = (kinds: string) =>
      tab.page.locator(`.replicas :is(${kinds})`);
    await squares(".leader").nth(3).waitFor();
    await cluster.kill(leader);
    await tab.see(`Cannot lose another node: ${leader} is unreachable.`);
    await tab.see(`dkv member replace ${leader}`);
    await cluster.kill(other);
    await tab.see(/^No majority: node. and node. are unreachable\.$/);
    assertEquals(await squares(".leader, .follower").count(), 0);
    assertEquals(await squares(".unknown").count(), 4);
    await tab.see("The list of databases is from");
    await tab.see(`replicas missing on ${[leader, other].sort().join(", ")}`);
    await tab.assertAccessible();
    // People open the console only now.
    await using late = await open(survivor);
    await late.go("");
    await late.signIn("root", "secret");
    await late.see("This node can't reach");
    await late.go("keys?key=news");
    await late.see("What this page shows may be outdated.");
    await late.see("you can open only the database named default");
    await late.see("fresh");
    await late.go("live");
    await late.see(
      "This has failed.",
      late.page.locator(".card", { hasText: "Pause" }),
    );
    await late.page.goto("about:blank");
    await cluster.restart(other);
    await tab.see(`Cannot lose another node: ${leader} is unreachable.`);
    await tab.page.locator(".doubt").waitFor({ state: "hidden" });
    await tab.follow("Keys");
    await tab.see("news");
    await cluster.kill(survivor);
    for (
      const page of [
        "Keys",
        "History",
        "Live",
        "Queues",
        "Administration",
        "Overview",
      ]
    ) {
      await tab.follow(page);
      await tab.see(`${survivor} has sent no status since`);
      await tab.checkClipping();
    }
    await tab.see("No response from this node.");
    await tab.page.goto("about:blank");
    tab.excuseFailedCalls();
  },
};

/** The arguments that a shell passes to `dkv`. */
async function argumentsOf(command: string): Promise<string[]> {
  const script = `dkv() { printf '%s\\0' "$@"; }; ${command}`;
  const { stdout } = await new Deno.Command("sh", { args: ["-c", script] })
    .output();
  return new TextDecoder().decode(stdout).split("\0").slice(0, -1);
}

/**
 * Runs the scenario that signs in, and all scenarios whose names contain `filter`, or one of its
 * parts between `|`. Prints `ok NAME` after each scenario, and throws at the first failure.
 */
export async function runScenarios(
  browser: Browser,
  filter = "",
): Promise<void> {
  await using cluster = await TestCluster.start({
    secure: true,
    kvConnect: {},
  });
  const dkv = async (command: string, input?: string) => {
    const flags = [
      "--certs",
      cluster.path("data/certs/admin"),
      "--timeout=30s",
    ];
    // The flags come first, because a command may have operands after `--`.
    const words = [
      ...command.includes("--verify") ? [] : flags,
      ...await argumentsOf(command),
    ];
    const env = { DKV_ENDPOINTS: cluster.addresses.join() };
    const { code, out, err } = await run(words, { env, ...input && { input } });
    assertLess(code, 2, err);
    return out;
  };
  await dkv("dkv user add root --role root", "secret\n").catch(() =>
    dkv("dkv user password root", "secret\n")
  );
  await using kv = await connect(cluster.addresses, {
    tls: cluster.tls,
    timeoutMs: 30_000,
  });
  const openUrl = (url: string) => Tab.open(browser, url);
  const open = (nodeId: string) => openUrl(cluster.httpUrl(nodeId));
  await using tab = await open("node1");
  for (const [name, scenario] of Object.entries(SCENARIOS)) {
    const isChosen = filter.split("|").some((part) => name.includes(part));
    if (!isChosen && !name.startsWith("sign in")) continue;
    // The node of this tab may be the one that is killed.
    if (name.includes("killed")) await tab.page.goto("about:blank");
    try {
      await scenario({ cluster, kv, tab, open, openUrl, dkv });
    } catch (cause) {
      const text = (await tab.page.innerText("body")).replace(/\s+/g, " ");
      // If the tab kept its problems, its error would hide this error.
      const lines = [name, text.slice(0, 2000), ...tab.problems.splice(0)];
      throw new Error([...lines, cluster.output()].join("\n"), { cause });
    }
    console.log(`ok ${name}`);
  }
}
