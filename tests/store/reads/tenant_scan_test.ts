import { assert, assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { allSteps } from "../../../base/resources/scheduler.ts";
import type { Store } from "../../../store.ts";
import { scanTenants } from "../../../store/reads/tenant_scan.ts";
import { View } from "../../../store/reads/view.ts";
import "../../harness/seed.ts";
import { emptyStore } from "../fake_rows.ts";
import { applyEntry, del, put } from "../requests.ts";

/** Counts the keys that its scans look at. */
class CountingView extends View {
  visited = 0;

  override scan(...args: Parameters<View["scan"]>) {
    const part = super.scan(...args);
    this.visited += part.visited;
    return part;
  }
}

function scanAll(store: Store, request: { prefix?: string; limit: number }) {
  const view = new CountingView(() => store);
  const keys: string[] = [];
  let start = "";
  do {
    const { entries, next } = allSteps(
      scanTenants(view, { ...request, start }),
    );
    keys.push(...entries.map(({ key }) => key));
    start = next;
  } while (start !== "");
  return { keys, visited: view.visited };
}

Deno.test("tenant scan: finds what a filter of all keys finds", async () => {
  const key = fc.string({
    unit: fc.constantFrom("a", "b", "/", ".", "0"),
    minLength: 1,
    maxLength: 4,
  });
  const keys = fc.uniqueArray(key, { maxLength: 300, size: "max" });
  await fc.assert(
    fc.property(
      keys,
      keys,
      fc.integer({ min: 0, max: 4 }),
      (written, deleted, limit) => {
        const { store } = emptyStore();
        applyEntry(store, [
          ...written.map((key) => put(key)),
          ...deleted.map(del),
        ]);
        const left = written.filter((key) => !deleted.includes(key)).sort();
        assertEquals(
          scanAll(store, { prefix: "a", limit }).keys,
          left.filter((key) => /^[^/]+\/a/.test(key)),
        );
        assertEquals(scanAll(store, { limit }).keys, [
          ...new Set(left.flatMap((key) => key.match(/^[^/]+\//) ?? [])),
        ]);
      },
    ),
    { numRuns: 40 },
  );
});

Deno.test("tenant scan: neither other keys nor an erased tenant add to its work", () => {
  const visitsWith = (length: number) => {
    const { store } = emptyStore();
    const keysIn = (folder: string) =>
      Array.from({ length }, (_, at) => `${folder}${at}`);
    const keys = ["acme/a/", "acme/z/", "erased/fare/", "globex/a/"].flatMap(
      keysIn,
    );
    applyEntry(store, [...keys, "acme/fare/1"].map((key) => put(key)));
    applyEntry(store, keysIn("erased/fare/").map(del));
    const names = scanAll(store, { limit: 0 });
    const fares = scanAll(store, { prefix: "fare/", limit: 0 });
    assertEquals(
      [names.keys, fares.keys],
      [["acme/", "globex/"], ["acme/fare/1"]],
    );
    return names.visited + fares.visited;
  };
  assert(visitsWith(2000) <= visitsWith(20));
});
