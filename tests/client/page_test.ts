/** Pages of a list, also while entries change, and with cursors that nobody returned. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import type { Client, PageOptions } from "../../client/client.ts";
import { clusterTest } from "../harness/cluster.ts";
import { open, rejectsWith } from "./helpers.ts";

async function pagesOf(
  kv: Client,
  options: PageOptions,
  between: (page: number) => Promise<unknown> = () => Promise.resolve(),
): Promise<string[]> {
  const pages: string[] = [];
  let cursor: string | null = null;
  do {
    const page = await kv.page({ ...options, cursor });
    pages.push(page.entries.map(({ key }) => key).join(" "));
    cursor = page.cursor;
    if (cursor !== null) assertMatch(cursor, /^[\w-]+$/);
    await between(pages.length);
  } while (cursor !== null);
  return pages;
}

clusterTest("page: all entries, in pages", { nodes: 1 }, async (cluster) => {
  await using kv = await open(cluster);
  for (const key of ["o", "p1", "p2", "p3", "p4", "q"]) await kv.put(key, key);

  const pages = (options: PageOptions) => pagesOf(kv, options);
  assertEquals(await pages({ prefix: "p", limit: 3 }), ["p1 p2 p3", "p4"]);
  // The last page is never empty.
  assertEquals(await pages({ prefix: "p", limit: 2 }), ["p1 p2", "p3 p4"]);
  assertEquals(await pages({ prefix: "p", limit: 3, reverse: true }), [
    "p4 p3 p2",
    "p1",
  ]);
  assertEquals(await pages({ range: { start: "p3" }, limit: 2 }), [
    "p3 p4",
    "q",
  ]);
  assertEquals(await pages({ prefix: "none" }), [""]);
  assertEquals(await pages({}), ["o p1 p2 p3 p4 q"]);
  const { entries } = await kv.page({ prefix: "p", limit: 1, keysOnly: true });
  assertEquals(entries[0]?.value.length, 0);

  // Nothing is repeated or skipped when entries change between two pages.
  const change = async (page: number) => {
    if (page !== 1) return;
    await kv.delete("p2");
    await kv.put("p0", "");
    await kv.put("p25", "");
  };
  assertEquals(await pagesOf(kv, { prefix: "p", limit: 2 }, change), [
    "p1 p2",
    "p25 p3",
    "p4",
  ]);

  await forgedCursors(kv);
  assertEquals(await kv.count(), 7);
  assertEquals(await kv.count({ prefix: "p" }), 5);
  assertEquals(await kv.count({ range: { start: "p3" } }), 3);
  const { revision } = await kv.delete({ prefix: "p" });
  assertEquals(await kv.count({ revision: revision - 1 }), 7);
  assertEquals(await kv.count({ prefix: "p", serializable: true }), 0);
});

/** A cursor from a URL can't reach entries outside the prefix. */
async function forgedCursors(kv: Client): Promise<void> {
  const cursorOf = (key: string) =>
    btoa(key).replaceAll("=", "").replaceAll("+", "-").replaceAll("/", "_");
  const keys = async (options: PageOptions) =>
    (await kv.page({ prefix: "p", ...options })).entries.map(({ key }) => key);
  assertEquals((await keys({ cursor: cursorOf("a") })).length, 5);
  assertEquals(await keys({ cursor: cursorOf("p4") }), []);
  assertEquals(await keys({ cursor: cursorOf("q") }), []);
  assertEquals(await keys({ cursor: cursorOf("a"), reverse: true }), []);
  const last = await keys({ cursor: cursorOf("z"), reverse: true });
  assertEquals(last[0], "p4");
  assertEquals((await keys({ cursor: "" })).length, 5);
  for (const cursor of ["?", "a", "YQ=="]) {
    const error = await rejectsWith("MALFORMED", kv.page({ cursor }));
    assert(error.message.includes("cursor"));
  }
}
