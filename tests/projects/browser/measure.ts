/**
 * Measures what the console costs: its download, the time to open the tree, and the rate of puts
 * beside it.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { type Client, connect } from "../../../client/client.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { type Browser, Tab } from "./browser.ts";

const ROUNDS = 15;
const SETTLE_MS = 700;
const ROUND_MS = 2000;
const VALUE = "x".repeat(100);

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1]!;
}

function ratioText(ratios: readonly number[]): string {
  const [middle, min, max] = [
    median(ratios),
    Math.min(...ratios),
    Math.max(...ratios),
  ].map((one) => one.toFixed(2));
  return `${middle} (${min} to ${max})`;
}

/** Spreads the keys over 20 folders, in random order. */
async function fill(kv: Client, keys: number): Promise<void> {
  let next = 0;
  await Promise.all(Array.from({ length: 1024 }, async () => {
    for (let at; (at = next++) < keys;) {
      await kv.put(
        `folder${at % 20}/${Math.imul(at, 0x9e3779b1) >>> 0}`,
        VALUE,
      );
    }
  }));
}

/** The time from the click on Keys until the first folder shows its keys. */
async function treeMs(tab: Tab, database: string): Promise<number> {
  await tab.go(`nowhere?database=${database}`);
  await tab.see("no such page");
  return await tab.page.evaluate(`new Promise((resolve) => {
    const startMs = performance.now();
    location.hash = "/keys?database=${database}&folder=folder0/";
    new MutationObserver((_, observer) => {
      if (!document.querySelector(".tree ul ul a")) return;
      observer.disconnect();
      resolve(performance.now() - startMs);
    }).observe(document.body, { childList: true, subtree: true });
  })`);
}

async function putsPerSecond(kv: Client): Promise<number> {
  const startMs = performance.now();
  let puts = 0;
  await Promise.all(Array.from({ length: 64 }, async () => {
    while (performance.now() < startMs + ROUND_MS) {
      await kv.put(`load/${puts++ % 10_000}`, VALUE);
    }
  }));
  return 1000 * puts / (performance.now() - startMs);
}

/** Prints medians of interleaved rounds. */
export async function measure(browser: Browser, keys: number): Promise<void> {
  await using cluster = await TestCluster.start({ kvConnect: {} });
  await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
  await using tab = await Tab.open(
    browser,
    cluster.httpUrl(await cluster.leader()),
  );
  await putsPerSecond(kv);
  for (
    const [place, text] of [["", "became leader"], ["live", "Changes"]] as const
  ) {
    const ratios: number[] = [];
    for (let round = 0; round < ROUNDS; round++) {
      const rates = [0, 0];
      for (const isOpen of round % 2 ? [0, 1] : [1, 0]) {
        await tab.page.goto("about:blank");
        if (isOpen) await tab.go(place).then(() => tab.see(text));
        // The browser needs the same cores to load a page.
        await delay(SETTLE_MS);
        rates[isOpen] = await putsPerSecond(kv);
      }
      ratios.push(rates[1]! / rates[0]!);
    }
    console.log(
      `puts with the page "${place || "overview"}" open, relative to none: ${
        ratioText(ratios)
      }`,
    );
  }
  await tab.page.goto("about:blank");
  for (const [database, count] of [["small", 1000], ["large", keys]] as const) {
    await kv.databases.create(database);
    await using client = await connect(cluster.addresses, {
      database,
      timeoutMs: 60_000,
    });
    await fill(client, count);
  }
  await tab.go("");
  await tab.see("became leader");
  console.log(`first view: ${await tab.transferredBytes()} bytes`);
  const ratios: number[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    ratios.push(await treeMs(tab, "large") / await treeMs(tab, "small"));
  }
  console.log(
    `time to open the tree with ${keys} keys, relative to 1000: ${
      ratioText(ratios)
    }`,
  );
}
