/**
 * Scenarios in which the user, the network or the cluster interrupts the work of a dialog. Each of
 * them also runs by itself.
 *
 * @module
 */

import { assert, assertEquals, assertLess } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { formatCount } from "../../../base/encoding/text.ts";
import { Admin } from "../../../client/admin.ts";
import type { Scenarios } from "./setting.ts";
import { begin, bringBack, DELETE, putRecords, REVERT } from "./steps.ts";

export const INTERRUPTIONS: Scenarios = {
  async "interruption: cancel a large delete, and then its revert"(
    { kv, tab },
  ) {
    const prefix = "visits/";
    await putRecords(kv, { prefix, count: 25_000 });
    const cancels = [
      () => tab.press("Cancel"),
      async () => {
        for (const _ of [1, 2, 3]) await tab.page.keyboard.press("Escape");
      },
    ];
    for (const cancel of cancels) {
      await tab.go(`keys?folder=${prefix}`);
      await tab.see("This folder has 25,000 keys.");
      const deleting = await begin(tab, {
        button: "Delete this folder",
        method: DELETE,
      });
      await cancel();
      await tab.see("Stopping…", tab.dialog);
      await deleting();
      await tab.see(/^Stopped/, tab.dialog);
      const left = await kv.count({ prefix });
      assertLess(20_000, left);
      await tab.see(`Stopped: ${formatCount(25_000 - left)} keys deleted.`);
      await tab.assertAccessible();
      await tab.follow("the history");

      const reverting = await begin(tab, { button: /^Revert/, method: REVERT });
      await cancel();
      await reverting();
      await tab.see(/^Stopped/, tab.dialog);
      const reverted = await kv.count({ prefix }) - left;
      await tab.see(`Stopped: ${reverted} keys reverted.`);
      await tab.see("take this revert back");
      await tab.press("Close");
      await tab.act(/^Revert/, "Revert");
      await tab.see(`${formatCount(25_000 - left - reverted)} keys reverted.`);
      await tab.press("Close");
      assertEquals(await kv.count({ prefix }), 25_000);
    }
    await tab.go("");
    await kv.deleteRange({ prefix });
  },

  async "interruption: cancel the delete of a query, after pressing Back"(
    { kv, tab },
  ) {
    const prefix = "calls/";
    await putRecords(kv, { prefix, count: 3000 });
    const index = await kv.indexes.create({ prefix, name: "state" });
    await tab.go(`keys?folder=${prefix}`);
    await tab.follow("Filter by state");
    await tab.fill("state equals", "old");
    await tab.press("Find");
    await tab.see("finds 2,700 records");
    const release = await begin(tab, {
      button: "Delete these records",
      method: "DeleteMatches",
    });
    await tab.page.goBack();
    await tab.press("Cancel");
    await release();
    await tab.see(/^Stopped/, tab.dialog);
    const deleted = 3000 - await kv.count({ prefix });
    assertLess(deleted, 2700);
    await tab.see(`Stopped: ${formatCount(deleted)} records deleted.`);
    await tab.follow("the history");
    await bringBack(tab, deleted);
    await kv.indexes.drop(index);
    await kv.deleteRange({ prefix });
  },

  async "interruption: cancel the delete of a database too late"({ kv, tab }) {
    await kv.databases.create("doomed");
    await tab.go("admin");
    await tab.press("Delete the database doomed");
    await tab.fill("to confirm", "doomed", tab.dialog);
    const { reached, release } = await tab.hold("ChangeDatabases", 1);
    await tab.press("Delete", tab.dialog);
    await reached;
    await tab.page.keyboard.press("Escape");
    await release();
    await tab.see("It was too late to cancel.", tab.dialog);
    await tab.see("only a backup can bring them back", tab.dialog);
    await tab.press("Close");
    const { databases } = await kv.databases.list();
    assert(databases.every(({ name }) => name !== "doomed"));
  },

  async "interruption: cancel a delete whose batch gets no response"(
    { kv, tab },
  ) {
    const prefix = "pings/";
    await putRecords(kv, { prefix, count: 2500 });
    await tab.go(`keys?folder=${prefix}`);
    const release = await begin(tab, {
      button: "Delete this folder",
      method: DELETE,
    });
    await tab.press("Cancel");
    await tab.see(/^Interrupted/, tab.dialog);
    const deleted = 2500 - await kv.count({ prefix });
    await tab.see(`at least ${formatCount(deleted)} keys deleted.`, tab.dialog);
    await tab.follow("the history");
    await bringBack(tab, deleted);
    await release();
    tab.excuseFailedCalls();
    await kv.deleteRange({ prefix });
  },

  async "interruption: cut the network for 30 s during a delete"({ kv, tab }) {
    const prefix = "clicks/";
    await putRecords(kv, { prefix, count: 3002 });
    await tab.go(`keys?folder=${prefix}`);
    const release = await begin(tab, {
      button: "Delete this folder",
      method: DELETE,
    });
    await tab.page.context().setOffline(true);
    await release();
    // The length of the pause between two batches is what this scenario is about.
    await delay(30_000);
    await tab.page.context().setOffline(false);
    await tab.see("3,002 keys deleted.");
    await tab.go(`history?prefix=${prefix}`);
    await bringBack(tab, 3002);
    tab.excuseFailedCalls();
    await kv.deleteRange({ prefix });
  },

  async "interruption: the leader dies during a delete and during its revert"(
    { cluster, kv, tab },
  ) {
    const prefix = "views/";
    await putRecords(kv, { prefix, count: 3500 });
    await tab.go(`keys?folder=${prefix}`);
    for (
      const [button, method, done, left] of [
        ["Delete this folder", DELETE, "3,500 keys deleted.", 0],
        [/^Revert/, REVERT, "3,500 keys reverted.", 3500],
      ] as const
    ) {
      await new Admin(kv).transferLeadership("node2");
      const release = await begin(tab, { button, method });
      await cluster.kill("node2");
      await release();
      await tab.see(done, tab.dialog);
      assertEquals(await kv.count({ prefix }), left);
      await cluster.restart("node2");
      await cluster.connected();
      await (left === 0 ? tab.follow("the history") : tab.press("Close"));
    }
    await kv.deleteRange({ prefix });
  },
};
