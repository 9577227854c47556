/**
 * Steps that several scenarios share.
 *
 * @module
 */

import { formatCount } from "../../../base/encoding/text.ts";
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

/** The methods that carry the batches of a delete and of a revert. */
export const [DELETE, REVERT] = ["Pipeline", "Revert"];

/** Opens a dialog, and confirms it. Resolves when its second call of `method` is held back. */
export async function begin(
  tab: Tab,
  { button, method }: { button: string | RegExp; method: string },
): Promise<() => Promise<void>> {
  await tab.press(button);
  if (method === REVERT) await tab.see("will be reverted", tab.dialog);
  const { reached, release } = await tab.hold(method, 2);
  await tab.dialog.locator("button.danger").click();
  await reached;
  return release;
}

/** Reverts what the page History shows, which must be this number of deleted keys. */
export async function bringBack(tab: Tab, keys: number): Promise<void> {
  await tab.see(`0 created, 0 changed, ${formatCount(keys)} deleted`);
  await tab.act(/^Revert/, "Revert");
  await tab.see(`${formatCount(keys)} keys reverted.`, tab.dialog);
  await tab.press("Close");
}

/** Fills in a dialog that must refuse its answers, and returns the refusal. */
export async function refusalOf(
  tab: Tab,
  button: string,
  answers: Record<string, string>,
): Promise<string> {
  await tab.press(button);
  for (const [label, text] of Object.entries(answers)) {
    await tab.fill(label, text, tab.dialog);
  }
  await tab.dialog.locator("button.danger, button.primary").click();
  const text = await tab.dialog.getByRole("alert").innerText();
  await tab.press("Cancel");
  return text;
}

export function countButtons(tab: Tab, name: RegExp): Promise<number> {
  return tab.page.getByRole("button", { name }).count();
}
