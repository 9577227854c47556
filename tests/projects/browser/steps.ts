/**
 * Steps that several scenarios share.
 *
 * @module
 */

import type { Client } from "../../../client/client.ts";
import type { Tab } from "./browser.ts";

/** Nine of ten records have the state `old`. */
export async function putRecords(
  kv: Client,
  { prefix, count }: { prefix: string; count: number },
): Promise<void> {
  for (let first = 0; first < count; first += 1000) {
    const batch = kv.atomic();
    for (let at = first; at < Math.min(first + 1000, count); at++) {
      batch.put(`${prefix}${at}`, `{"state":"${at % 10 ? "old" : "new"}"}`);
    }
    await batch.commit();
  }
}

/** Opens the editor of a key, and replaces its text. */
export async function edit(
  tab: Tab,
  { key, text }: { key: string; text: string },
) {
  // A second visit would add an entry to the browser's history.
  if (!tab.page.url().endsWith(`/keys?key=${key}`)) {
    await tab.go(`keys?key=${key}`);
  }
  await tab.see(key, tab.page.locator("h2"));
  await tab.press("Edit");
  await tab.page.getByRole("textbox", { name: "Value" }).press("Control+a");
  await tab.page.keyboard.press("Delete");
  await tab.page.keyboard.insertText(text);
}
