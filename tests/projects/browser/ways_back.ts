/**
 * Scenarios in which programs go on writing after a dialog has stopped, and the user then follows
 * the dialog's advice. Each of them also runs by itself.
 *
 * @module
 */

import { assertEquals, assertLess } from "@std/assert";
import { formatCount } from "../../../base/encoding/text.ts";
import { Admin } from "../../../client/admin.ts";
import type { Client } from "../../../client/client.ts";
import type { Tab } from "./browser.ts";
import type { Scenarios, Setting } from "./setting.ts";
import { begin, bringBack, DELETE, putRecords, REVERT } from "./steps.ts";

/** Writes the keys `PREFIX000` to `PREFIX499`, which are five batches of a revert. */
async function putPrices(
  kv: Client,
  { prefix, value }: { prefix: string; value: string },
) {
  const batch = kv.atomic();
  for (let at = 0; at < 500; at++) {
    batch.put(prefix + String(at).padStart(3, "0"), value);
  }
  await batch.commit();
}

async function countOf(
  kv: Client,
  { prefix, value }: { prefix: string; value: string },
): Promise<number> {
  const entries = await kv.list({ prefix }).toArray();
  return entries.filter((entry) => entry.text() === value).length;
}

/** Opens the query for the records with the state `old`, which are 2,700 of 3,000. */
async function queryOld(
  { kv, tab }: Pick<Setting, "kv" | "tab">,
  prefix: string,
) {
  await putRecords(kv, { prefix, count: 3000 });
  const index = await kv.indexes.create({
    prefix,
    name: "state",
    partial: true,
  });
  await tab.go(`keys?folder=${prefix}`);
  await tab.follow("Filter by state");
  await tab.fill("state equals", "old");
  await tab.press("Find");
  await tab.see("finds 2,700 records");
  return index;
}

function beginQueryDelete(tab: Tab) {
  return begin(tab, {
    button: "Delete these records",
    method: "DeleteMatches",
  });
}

/** Cancels a dialog while node1 is alone, and then brings the other nodes back. */
async function interrupt(
  { cluster, tab }: Pick<Setting, "cluster" | "tab">,
  release: () => Promise<void>,
): Promise<void> {
  const others = ["node2", "node3"];
  for (const id of others) cluster.freeze(id);
  try {
    await release();
    await tab.press("Cancel");
    await tab.see(/^Interrupted/, tab.dialog);
  } finally {
    for (const id of others) cluster.thaw(id);
  }
  await cluster.leader();
}

export const WAYS_BACK: Scenarios = {
  async "way back: finish a cancelled revert after newer writes"({ kv, tab }) {
    const prefix = "price/";
    for (const value of ["right", "wrong"]) {
      await putPrices(kv, { prefix, value });
    }
    await tab.go(`history?prefix=${prefix}`);
    const release = await begin(tab, { button: /^Revert/, method: REVERT });
    await tab.press("Cancel");
    await release();
    await tab.see("Stopped: 200 keys reverted.", tab.dialog);
    await tab.assertAccessible();
    const wayBack = await tab.dialog.getByRole("link", { name: "the history" })
      .getAttribute("href");
    const newer = ["price/001", "price/499", "price/new"];
    for (const key of newer) await kv.put(key, "newer");
    await tab.press("Close");
    await tab.page.reload();
    await tab.act(/^Revert/, "Revert");
    await tab.see("299 keys reverted. 2 left alone", tab.dialog);
    await tab.press("Close");
    assertEquals(await countOf(kv, { prefix, value: "right" }), 498);
    assertEquals(await countOf(kv, { prefix, value: "newer" }), 3);

    await tab.go(wayBack!.slice("#/".length));
    await tab.see("0 created, 200 changed, 0 deleted");
    await tab.act(/^Revert/, "Revert");
    await tab.see("199 keys reverted. 1 left alone", tab.dialog);
    await tab.press("Close");
    assertEquals(await countOf(kv, { prefix, value: "newer" }), 3);
    await kv.deleteRange({ prefix });
  },

  async "way back: a cancelled delete of a query, and a later delete"(
    { kv, tab },
  ) {
    // The prefix of an index may lack a separator.
    const prefix = "lead";
    const index = await queryOld({ kv, tab }, prefix);
    const release = await beginQueryDelete(tab);
    await tab.press("Cancel");
    await release();
    await tab.see(/^Stopped/, tab.dialog);
    const count = () => kv.count({ prefix, partial: true });
    const deleted = 3000 - await count();
    assertLess(deleted, 2700);
    await kv.delete("lead10");
    await tab.follow("the history");
    await bringBack(tab, deleted);
    assertEquals([await count(), await kv.get("lead10")], [2999, null]);
    await kv.indexes.drop(index);
    await kv.deleteRange({ prefix, partial: true });
  },

  async "way back: a deleted key that a program creates again"({ kv, tab }) {
    await kv.put("banner", "old");
    await tab.go("keys?key=banner");
    await tab.see("old", tab.page.locator("pre"));
    await tab.act("Delete this key", "Delete");
    const wayBack = await tab.page.locator(".notice a").getAttribute("href");
    await tab.follow("the history");
    await tab.act(/^Revert/, "Revert");
    await tab.see("1 key reverted.", tab.dialog);
    await tab.press("Close");
    assertEquals((await kv.get("banner"))?.text(), "old");
    await kv.put("banner", "newer");
    await tab.go("keys");
    await tab.go(wayBack!.slice("#/".length));
    await tab.see("Nothing is left to revert. 1 left alone");
    await kv.delete("banner");
  },

  async "way back: the leader changes during the delete of a query"(
    { kv, tab },
  ) {
    const prefix = "offers/";
    const index = await queryOld({ kv, tab }, prefix);
    const release = await beginQueryDelete(tab);
    await Promise.all([new Admin(kv).transferLeadership(), release()]);
    await tab.see("2,700 records deleted.", tab.dialog);
    await kv.delete("offers/10");
    await tab.follow("the history");
    await bringBack(tab, 2700);
    await kv.indexes.drop(index);
    await kv.deleteRange({ prefix });
  },

  async "way back: the majority is lost during a delete"({ cluster, kv, tab }) {
    const prefix = "hits/";
    await putRecords(kv, { prefix, count: 3500 });
    await new Admin(kv).transferLeadership("node1");
    await tab.go(`keys?folder=${prefix}`);
    const button = "Delete this folder";
    await interrupt(
      { cluster, tab },
      await begin(tab, { button, method: DELETE }),
    );
    await tab.see("at least 1,000 keys deleted.", tab.dialog);
    // The batch without a response may be committed by now.
    const deleted = 3500 - await kv.count({ prefix });
    await kv.delete("hits/999");
    await tab.follow("the history");
    await bringBack(tab, deleted);
    assertEquals(await kv.count({ prefix }), 3499);
    await kv.deleteRange({ prefix });
  },

  async "way back: the majority is lost during a revert"({ cluster, kv, tab }) {
    const prefix = "rate/";
    for (const value of ["right", "wrong"]) {
      await putPrices(kv, { prefix, value });
    }
    await new Admin(kv).transferLeadership("node1");
    await tab.go(`history?prefix=${prefix}`);
    const release = await begin(tab, { button: /^Revert/, method: REVERT });
    await interrupt({ cluster, tab }, release);
    await tab.see("at least 100 keys reverted.", tab.dialog);
    for (const key of ["rate/001", "rate/new"]) await kv.put(key, "newer");
    const left = await countOf(kv, { prefix, value: "wrong" });
    await tab.follow("the same period");
    await tab.act(/^Revert/, "Revert");
    await tab.see(`${formatCount(left)} keys reverted.`, tab.dialog);
    await tab.press("Close");
    assertEquals(await countOf(kv, { prefix, value: "right" }), 499);
    assertEquals(await countOf(kv, { prefix, value: "newer" }), 2);
    await kv.deleteRange({ prefix });
  },
};
