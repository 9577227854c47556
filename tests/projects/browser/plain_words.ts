/**
 * Scenarios in which a page could report a success that is none, or show what isn't so. Each of
 * them also runs by itself.
 *
 * @module
 */

import { Serializer } from "node:v8";
import { assert, assertEquals, assertMatch } from "@std/assert";
import { encodeKey, type KeyPart } from "../../../proto/formats/denokv_key.ts";
import { encodeStoredValue } from "../../../proto/formats/denokv_value.ts";
import type { Client } from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import { bytes } from "../../harness/load.ts";
import type { Scenarios } from "./setting.ts";
import { countButtons, refusalOf } from "./steps.ts";

/** Stores a value as Deno KV does, in its database `app`. */
async function setInDenoKv(kv: Client, key: KeyPart[], value: unknown) {
  const serializer = new Serializer();
  serializer.writeHeader();
  serializer.writeValue(value);
  await kv.put(
    Uint8Array.of(...bytes("denokv/app/"), ...encodeKey(key)),
    encodeStoredValue({ encoding: "v8", data: serializer.releaseBuffer() }),
  );
}

export const PLAIN_WORDS: Scenarios = {
  async "plain words: what a tenant's queue inherits, and its delayed jobs"(
    { kv, tab },
  ) {
    const bills = kv.tenants.queue("bills");
    await bills.configure({ rateLimit: { count: 5, perMs: 1000 } });
    await bills.pause();
    await bills.of("hooli").enqueue("now");
    await bills.of("initech").enqueue("next month", { delayMs: 3_600_000 });
    await tab.go("queues");
    await tab.follow("1 delayed message");
    await tab.see("bills in initech/");
    assertEquals(await tab.page.getByText("bills in hooli/").count(), 0);
    assertEquals(await countButtons(tab, /^Resume bills in initech/), 0);
    await tab.assertAccessible();
    await tab.follow("1 delayed message");
    await tab.see("next month");

    await tab.see("paused for all tenants");
    await tab.see("5 in 1 s inherited");
    assertEquals(await countButtons(tab, /^Resume/), 0);
    await tab.assertAccessible();
    await tab.press("Rate limit");
    await tab.see("inherits the setting", tab.dialog);
    await tab.fill("Messages", "", tab.dialog);
    assertEquals(await tab.dialog.locator("input:invalid").count(), 1);
    await tab.press("Cancel", tab.dialog);
    await tab.act("Rate limit", "Save", { Messages: "7" });
    await tab.see(/^7 in 1 s$/);
    await tab.see("Done: Rate limit.");
    await tab.act("Rate limit", "Save", { Messages: "" });
    await tab.see("5 in 1 s inherited");
    await tab.follow("For all tenants");
    await tab.act("Resume bills in */", "Resume");
    assert(!(await bills.of("initech").status()).isPaused);
    await tab.go("");
    for (const tenant of ["hooli", "initech"]) await kv.tenants.erase(tenant);
    await bills.undeclare();
  },

  async "plain words: a refused change of the members"({ cluster, tab }) {
    await tab.go("admin");
    const address = { Id: "node4", "Host and port": "127.0.0.1" };
    const refusals = [await refusalOf(tab, "Add a node", address)];
    assertMatch(refusals[0]!, /port/);
    await cluster.kill("node3");
    await tab.see("unreachable");
    await cluster.leader();
    refusals.push(
      await refusalOf(tab, "Remove node2", { "to confirm": "node2" }),
    );
    await cluster.restart("node3");
    await cluster.connected();
    for (const text of refusals) assert(!text.includes("may not have"), text);
  },

  async "plain words: values, folders and names of Deno KV"({ kv, tab }) {
    const now = new Date(0);
    const halves = Float16Array.of(1.5, -2);
    await setInDenoKv(kv, ["users", 1], {
      createdAt: now,
      updatedAt: now,
      halves,
    });
    // The key ["users"] ends the first page of the table, and its folder begins the second.
    for (let at = 0; at < 24; at++) await setInDenoKv(kv, [`a${at}`], at);
    await setInDenoKv(kv, ["users"], "also a folder");
    await tab.go("keys?folder=denokv/app/");
    const table = tab.page.getByRole("table", { name: "Records" });
    await tab.see("also a folder", table);
    await tab.press("Next page");
    await tab.see("Folder with 1 key", table);
    assertEquals(await table.locator("tbody tr").count(), 1);
    await table.getByRole("link").click();
    await tab.see("can't filter or index the values of Deno KV");
    assertEquals(
      await tab.page.getByRole("link", { name: /^Filter/ }).count(),
      0,
    );
    await table.getByRole("link", { name: "[1]" }).click();
    await tab.see(
      "updatedAt: 1970-01-01T00:00:00.000Z",
      tab.page.locator("pre"),
    );
    await tab.see("Float16Array(2) [ 1.5, -2 ]", tab.page.locator("pre"));

    const name = 'denokv/app/["users", 1]';
    assertMatch(
      await refusalOf(tab, "New key", { Key: name }),
      /belongs to Deno KV/,
    );
    await kv.put("plain", "text");
    await tab.go("keys?key=plain");
    await tab.see("plain", tab.page.locator("h2"));
    assertMatch(
      await refusalOf(tab, "Rename this key", { "New name": name }),
      /belongs to Deno KV/,
    );
    await kv.delete("plain");
    assertEquals((await kv.deleteRange({ prefix: "denokv/app/" })).deleted, 26);
  },

  async "plain words: grants, quotas, and a user whose database was deleted"(
    { kv, tab, open, dkv },
  ) {
    await kv.databases.create("former");
    await kv.databases.create("other", { shards: 1, quota: { keys: 900 } });
    await dkv("dkv put a/b hello --database other");
    await tab.go("admin");
    await tab.see("900 keys per shard");
    await dkv("dkv role add guest");
    await dkv("dkv user add gus --role guest --database former", "kiwi\n");
    await tab.page.getByRole("cell", { name: "gus", exact: true }).waitFor();
    await tab.press("Grant a permission to guest");
    await tab.see("empty for all keys", tab.dialog);
    await tab.dialog.getByLabel("Database").selectOption("other");
    await tab.press("Grant", tab.dialog);
    await tab.see(/^read all keys in other/);
    await kv.databases.delete("former");

    await using own = await open("node2");
    await own.go("keys");
    await own.signIn("gus", "kiwi");
    await own.follow(/^a\//);
    await own.see("hello");
    await own.follow("Administration");
    const counts = (name: string) =>
      own.page.getByRole("row", { name }).first().locator(
        "[data-heading=Keys]",
      );
    await own.see(/^1$/, counts("other"));
    assertEquals(await counts("default").innerText(), "–");
    await own.follow("Overview");
    await own.see("Accepts writes.");
    await own.press("Sign out gus");
    await own.page.getByLabel("Password").waitFor();
    await dkv("dkv user del gus");
    await dkv("dkv role del guest");
    await kv.databases.delete("other");
  },

  async "plain words: a filter that meets only other types"({ kv, tab }) {
    await kv.put("fees/a", '{"amount":"25"}');
    await tab.go("keys?folder=fees/&field=amount&value=25");
    await tab.see(
      /compares "amount" with a number, but the scan met only texts/,
    );
    await tab.fill("Value", '"25"');
    await tab.press("Find");
    await tab.see("Found 1 record");
    assertEquals(await tab.page.locator(".banner").count(), 0);
    await kv.delete("fees/a");
  },

  async "plain words: a TTL in seconds, and the value -"({ kv, tab, dkv }) {
    await tab.go("keys");
    assertMatch(
      await refusalOf(tab, "New key", { Key: "dash", TTL: "9000000001" }),
      /1 to 9,000,000,000 seconds, not 9000000001\./,
    );
    const put = await tab.act("New key", "Create", {
      Key: "dash",
      Value: "-",
      TTL: "600",
    });
    await kv.delete("dash");
    await dkv(`${put} --json`, "from the input");
    const entry = await kv.get("dash");
    assertEquals([entry?.text(), entry?.lease === 0n], ["-", false]);
    await kv.delete("dash");
  },

  async "plain words: the commands of New key and Rename replace no key"(
    { kv, tab, dkv },
  ) {
    const [from, to, value] = ["it's (new)", "--taken", 'two "ü"\nlines'];
    const texts = async () =>
      (await kv.getMany([from, to])).map((entry) => entry?.text());
    await tab.go("keys");
    const create = await tab.act("New key", "Create", {
      Key: from,
      Value: value,
    });
    await kv.put(from, "theirs");
    await dkv(`${create}`);
    assertEquals(await texts(), ["theirs", undefined]);
    await kv.delete(from);
    await dkv(create);
    assertEquals(await texts(), [value, undefined]);

    await kv.put(to, "theirs");
    await tab.go("keys");
    await tab.go(`keys?key=${encodeURIComponent(from)}`);
    await tab.see(/two "ü"/, tab.page.locator("pre.value"));
    await tab.press("Rename this key");
    await tab.fill("New name", to, tab.dialog);
    const rename = await tab.dialog.locator(".command code").innerText();
    await tab.press("Cancel", tab.dialog);
    await dkv(`${rename}`);
    assertEquals(await texts(), [value, "theirs"]);
    await kv.delete(to);
    await dkv(rename);
    assertEquals(await texts(), [undefined, value]);
    await kv.delete(to);
  },

  async "plain words: the commands of Delete and TTL spare a changed key"(
    { kv, tab, dkv },
  ) {
    await setInDenoKv(kv, ["codes", 1], "first");
    await kv.put("it's mine", "first");
    const ofDenoKv = Uint8Array.of(
      ...bytes("denokv/app/"),
      ...encodeKey(["codes", 1]),
    );
    for (const key of [bytes("it's mine"), ofDenoKv]) {
      const commandOf = async (button: string, answers = {}) => {
        const { modRevision } = (await kv.get(key))!;
        await tab.go(
          `keys?key=${
            Array.from(key, (byte) => `%${byte.toString(16).padStart(2, "0")}`)
              .join("")
          }`,
        );
        await tab.see(RegExp(`^${modRevision}$`), tab.page.locator(".facts"));
        await tab.press(button);
        for (const [label, text] of Object.entries<string>(answers)) {
          await tab.fill(label, text, tab.dialog);
        }
        const command = await tab.dialog.locator(".command code").innerText();
        await tab.press("Cancel");
        return command;
      };
      const outdated = [
        await commandOf("TTL", { TTL: "600" }),
        await commandOf("Delete this key"),
      ];
      await kv.put(key, (await kv.get(key))!.value);
      for (const command of outdated) await dkv(command);
      assertEquals((await kv.get(key))?.lease, 0n);
      await dkv(await commandOf("TTL", { TTL: "600" }));
      assert((await kv.get(key))?.expiresAtMs);
      await dkv(await commandOf("TTL"));
      assertEquals((await kv.get(key))?.lease, 0n);
      await dkv(await commandOf("Delete this key"));
      assertEquals(await kv.get(key), null);
    }
  },

  async "plain words: a retry, a split and an index that change nothing"(
    { kv, tab },
  ) {
    const letters = kv.queue("letters");
    await letters.enqueue("dead", { backoffMs: [] });
    const failing = await letters.listen(
      () => Promise.reject(new Error("no")),
      { onError() {} },
    );
    await eventually(
      "a dead letter",
      async () => (await letters.status()).dead === 1,
    );
    await failing.stop();
    await tab.go("queues");
    await tab.follow("1 dead message");
    await tab.press("Retry all dead messages");
    await letters.retryAll();
    await tab.press("Retry", tab.dialog);
    await tab.see("0 messages retried. There were no dead messages.");

    await kv.databases.create("halves", { shards: 2 });
    await tab.go("admin");
    assertMatch(
      await refusalOf(tab, "Split halves", { "Shards in total": "2" }),
      /already has 2 shards/,
    );
    const index = await kv.indexes.create({ prefix: "pets/", name: "kind" });
    await tab.go("keys?folder=pets/");
    assertMatch(
      await refusalOf(tab, "New index", { Name: "kind" }),
      /exists already/,
    );
    assertMatch(
      await refusalOf(tab, "New index", { Prefix: "pets", Name: "kind" }),
      /^End the prefix/,
    );
    await kv.indexes.drop(index);
    await kv.databases.delete("halves");
    await letters.clear();
  },

  async "plain words: a prefix that has neighbours, and what a revert deletes"(
    { kv, tab },
  ) {
    const { revision } = await kv.put("user/10", "{}");
    await kv.put("user/10", '{"changed":true}');
    await kv.put("user/1", "{}");
    await tab.go("keys?prefix=user/1");
    await tab.see("To delete keys, enter a prefix that ends in / or :");
    assertEquals(await countButtons(tab, /^Delete/), 0);
    await tab.go(`history?prefix=user/1&revision=${revision}`);
    await tab.see("To revert keys, enter a prefix that ends in / or :");
    assertEquals(await countButtons(tab, /^Revert/), 0);
    await tab.go(`history?prefix=user/&revision=${revision}`);
    await tab.press(/^Revert/);
    await tab.see("2 keys will be reverted; 1 of them deleted.", tab.dialog);
    await tab.see("An index may refuse some records", tab.dialog);
    await tab.press("Revert", tab.dialog);
    await tab.see("2 keys reverted; 1 of them deleted.", tab.dialog);
    await tab.follow("the history");
    await tab.see("0 created, 1 changed, 1 deleted");
    await kv.deleteRange({ prefix: "user/" });
  },
};
