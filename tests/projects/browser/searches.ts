/**
 * Scenarios in which a search or a filter must find what the library finds. Each of them also runs
 * by itself.
 *
 * @module
 */

import { assert, assertEquals, assertLess } from "@std/assert";
import type { Client } from "../../../client/client.ts";
import { NARROW, type Tab } from "./browser.ts";
import type { Scenarios } from "./setting.ts";
import { countButtons } from "./steps.ts";

/** Writes 24 tickets, and returns the index of their words. */
async function putTickets(kv: Client) {
  const batch = kv.atomic();
  for (let at = 0; at < 24; at++) {
    const ticket = {
      subject: at % 2 ? "Printer on fire" : "Printer firewall",
      status: at % 3 ? "closed" : "open",
      floor: at,
      createdAt: { $date: new Date(Date.UTC(2026, 0, 1 + at)).toJSON() },
    };
    batch.put(`ticket/${at}`, JSON.stringify(ticket));
  }
  await batch.commit();
  return await kv.indexes.create({
    prefix: "ticket/",
    name: "text",
    words: ["subject"],
    fields: ["-createdAt"],
  });
}

async function search(tab: Tab, text: string): Promise<void> {
  await tab.fill("Search for words", text);
  await tab.page.keyboard.press("Enter");
}

export const SEARCHES: Scenarios = {
  async "search: its own state, its text as typed, and its filters"(
    { kv, tab, dkv },
  ) {
    const index = await putTickets(kv);
    const tree = tab.page.getByRole("region", { name: "Tree" });
    const finds = async (count: number) => {
      await tab.see(`The query finds ${count} records.`);
      const command = await tab.page.locator(".command code").innerText();
      assertEquals(await dkv(`${command} --count`), `${count}\n`);
    };
    await tab.go("keys?folder=ticket/&search=ticket/2");
    await tab.follow("Search text");
    await finds(24);
    assertEquals(
      await tab.page.getByLabel("Search for words").inputValue(),
      "",
    );
    await search(tab, "printer fire ");
    await finds(12);
    await search(tab, "printer fire");
    await finds(24);
    await tab.see("ticket/23", tree);
    assertEquals(await tree.getByLabel("Search").inputValue(), "ticket/2");

    await tab.page.getByText("Filter", { exact: true }).click();
    await tab.fill("Value", "open");
    await tab.press("Find");
    await tab.see("A filter has a value, but no field.");
    await tab.fill("Field", "status ");
    await tab.press("Find");
    await finds(8);
    await tab.page.getByLabel("Field").last().fill("floor");
    await tab.page.getByLabel("Comparison").last().selectOption("is at least");
    await tab.page.getByLabel("Value").last().fill("10");
    await tab.press("Find");
    await finds(4);
    await search(tab, "");
    await tab.page.waitForURL((url) => !url.hash.includes("&words="));
    await finds(4);
    await tab.fill("Value", "1");
    await tab.press("Find");
    await tab.see(/compares "status" with a number/);
    await search(tab, " ");
    await tab.see("No record matches.");

    await tab.go("keys?prefix=ticket/1&field=status%20&value=open");
    await tab.see("Found 3 records");
    await tab.see("To download keys, enter a prefix that ends in / or :");
    assertEquals(await countButtons(tab, /^Download/), 0);
    await kv.indexes.drop(index);
    await kv.deleteRange({ prefix: "ticket/" });
  },

  async "search: its box comes first, and a date fits into a bound"(
    { kv, tab },
  ) {
    const index = await putTickets(kv);
    for (const viewport of [NARROW, tab.page.viewportSize()!]) {
      await tab.page.setViewportSize(viewport);
      await tab.go("keys?folder=ticket/");
      await tab.follow("Search text");
      await tab.see("The query finds 24 records.");
      const box =
        (await tab.page.getByLabel("Search for words").boundingBox())!;
      assertLess(box.y, viewport.height / 2);
      assertLess(viewport.width / 2, box.width);
      assertEquals(await countButtons(tab, /^Delete/), 0);
      await tab.page.getByText("Filter", { exact: true }).click();
      await tab.fill("createdAt at least", "2026-01-20T00:00:00.000Z");
      await tab.press("Find");
      await tab.see("The query finds 5 records.");
      assert(
        await tab.page.getByLabel("createdAt at least").evaluate((input) =>
          input.scrollWidth <= input.clientWidth
        ),
      );
    }
    await tab.assertAccessible();
    await kv.indexes.drop(index);
    await kv.deleteRange({ prefix: "ticket/" });
  },
};
