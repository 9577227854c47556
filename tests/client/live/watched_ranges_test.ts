import { assert, assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { prefixEnd } from "../../../base/encoding/latin1.ts";
import { includes, type Span } from "../../../client/calls/span.ts";
import { watchedRanges } from "../../../client/live/watched_ranges.ts";
import "../../harness/seed.ts";

const key = (start: string): Span => ({ start, end: `${start}\0` });
const folder = (start: string): Span => ({ start, end: prefixEnd(start) });
const keysOf = (span: Span) => ({ ...span, withValues: false });

function watched(
  keySpans: Span[],
  { valueSpans = [] as Span[], prefix = "", isAllowed = true } = {},
) {
  return watchedRanges(
    { keySpans, valueSpans },
    { prefix, allows: () => isAllowed },
  );
}

Deno.test("watchedRanges: the keys of a join share the watch of their folder", () => {
  const names = ["user/ann/name", "user/bob/name", "room/5/a", "job:1"];
  assertEquals(
    watched(names.map(key)),
    ["user/", "room/5/", "job:"].map(folder).map(keysOf),
  );
});

Deno.test("watchedRanges: the folders below the client's prefix stay apart", () => {
  assertEquals(
    watched(["acme/user/1", "acme/team/2"].map(key), { prefix: "acme/" }),
    ["acme/user/", "acme/team/"].map(folder).map(keysOf),
  );
});

Deno.test("watchedRanges: keys without a folder don't watch the whole database", () => {
  assertEquals(watched(["motd"].map(key)), [keysOf(key("motd"))]);
  assertEquals(watched(["b", "a"].map(key)), [
    keysOf({ start: "a", end: "b\0" }),
  ]);
});

Deno.test("watchedRanges: the watch of a queried collection also serves its keys", () => {
  const valueSpans = [folder("ticket/"), { start: "ticket/5", end: "ticket0" }];
  assertEquals(watched([key("ticket/17")], { valueSpans }), [
    { ...folder("ticket/"), withValues: true },
  ]);
});

Deno.test("watchedRanges: without folders, each read has its own range", () => {
  const spans = ["user/1", "user/2"].map(key);
  assertEquals(watched(spans, { isAllowed: false }), spans.map(keysOf));
});

Deno.test("watchedRanges: each key that was read is watched", async () => {
  const name = fc.string({
    unit: fc.constantFrom(..."a/:0\xff"),
    maxLength: 4,
  });
  const span = fc.oneof(
    name.map(key),
    name.map(folder),
    fc.record({ start: name, end: name }),
  );
  const reads = fc.record({
    keySpans: fc.array(span),
    valueSpans: fc.array(name.map(folder), { maxLength: 2 }),
    prefix: fc.constantFrom("", "a/"),
    others: fc.array(name),
  });
  await fc.assert(fc.property(reads, ({ keySpans, others, ...options }) => {
    const ranges = watched(keySpans, options);
    for (const name of [...others, ...keySpans.map(({ start }) => start)]) {
      const isIn = (spans: Span[]) => spans.some((one) => includes(one, name));
      const withValues = ranges.filter(({ withValues }) => withValues);
      assert(isIn(ranges) || !isIn(keySpans));
      assert(isIn(withValues) || !isIn(options.valueSpans));
    }
  }));
});
