import { assert, assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { fromLatin1, prefixEnd } from "../../../base/encoding/latin1.ts";
import { Prefix } from "../../../client/calls/prefix.ts";
import { changeOf, Entry } from "../../../client/calls/result.ts";
import { Audience } from "../../../client/live/audience.ts";
import {
  ExaminedChange,
  NO_READS,
  ReadSet,
} from "../../../client/live/read_set.ts";
import type { QueryChecks } from "../../../client/operations/index_checks.ts";
import {
  type QueryOperation,
  type Searched,
  selectionOf,
} from "../../../client/operations/index_query.ts";
import type { Scan } from "../../../client/indexes/scan.ts";
import type { RunReads } from "../../../client/transactions/recorded_reads.ts";
import { SeenScan } from "../../../client/transactions/scan.ts";
import "../../harness/seed.ts";

type Query = QueryOperation & Searched & QueryChecks;

const some = <Value>(one: fc.Arbitrary<Value>, maxLength = 2) =>
  fc.array(one, { maxLength });
const maybe = <Value>(one: fc.Arbitrary<Value>) =>
  fc.option(one, { nil: undefined, freq: 2 });

const folder = fc.constantFrom("t/", "t/a/", "u/");
/** Neighbouring, lowest and highest bytes, at which the prefix of a span is easily wrong. */
const name = fc.tuple(folder, some(fc.constantFrom("\0", "a", "b", "\xff")))
  .map(([folder, rest]) => folder + rest.join(""));
const span = fc.oneof(
  fc.tuple(name, name).map((ends) => ends.sort()).map(([start, end]) => ({
    start,
    end,
  })),
  fc.tuple(name, name).map(([a, b]) => ({
    start: a + b.slice(2),
    end: prefixEnd(a),
  })),
  name.map((start) => ({ start, end: "" })),
);
const text = fc.constantFrom("", "a", "ab", "b", "a b");
const field = fc.oneof(text, fc.integer({ min: 0, max: 2 }));
const record = fc.record({ x: maybe(fc.oneof(field, some(field))), y: field });

const isEven = ({ value }: Entry) => value.length % 2 === 0;
/** Stand-ins for schemas. Only the identity of a `check` matters. */
const schema = fc.constantFrom(
  {},
  { check: {}, disagrees: () => false },
  { check: {}, disagrees: isEven },
  { check: {}, disagrees: (entry: Entry) => Promise.resolve(!isEven(entry)) },
);

const byFields = fc.tuple(
  folder,
  fc.oneof(
    fc.constant({}),
    field.map((value) => ({ equals: [value] })),
    fc.tuple(field, field).map((values) => ({ anyOf: values })),
    text.map((startsWith) => ({ startsWith })),
    field.map((start) => ({ range: { start } })),
    fc.tuple(field, field).map(([x, end]) => ({ equals: [x], range: { end } })),
  ),
).map(([prefix, filter]) => ({
  index: { prefix, name: "i", fields: ["x", "y"] },
  ...filter,
}));
const byWords = fc.tuple(folder, fc.constantFrom("a", "b", "a b"))
  .map(([prefix, search]) => ({
    index: { prefix, name: "w", words: ["x"] },
    search,
  }));
const query = fc.tuple(
  fc.oneof(byFields, byFields, byWords),
  schema,
  fc.record({ reverse: fc.boolean(), countOnly: fc.boolean() }),
).map((parts) => Object.assign({ type: "query" }, ...parts) as Query);

/** A scan that each change of a seen record affects. With `next`, it is a page. */
function scanOf(start: string, next: string | undefined): SeenScan {
  const filter = {
    hasTotals: true,
    pageEnd: next,
    isAffectedBy: (versions: readonly unknown[]) => versions.some(Boolean),
  } as unknown as Scan["filter"];
  const scan = new SeenScan({ keys: { prefix: start }, filter });
  if (next !== undefined) scan.latest = { name: next, position: next };
  return scan;
}

/** A cursor that divides the first range of a query. */
function cursorIn(query: Query): string {
  const selection = selectionOf(query, new Prefix(""));
  const [{ head, start } = { head: "", start: "" }] = selection.ranges;
  return selection.cursorOf(`${start.slice(head.length)}\x50`);
}

const queried = fc.tuple(
  query,
  maybe(name),
  fc.constantFrom("all", "page", "scan"),
)
  .map(([query, next, kind]): RunReads["queried"][number] => {
    const all = { query, count: 0, revision: 1 };
    if (kind === "scan") {
      return { ...all, scan: scanOf(query.index.prefix as string, next) };
    }
    if (kind === "all" || next === undefined) return all;
    return { ...all, page: { shown: { ...all, last: cursorIn(query) }, next } };
  });
const listed = fc.oneof(
  span,
  fc.tuple(span, name).map(([shown, next]) => ({
    ...shown,
    page: { shown, next },
  })),
  folder.map((start) => scanOf(start, undefined)).map((scan) => ({
    ...scan.keys,
    scan,
  })),
);
/** Mostly one kind of read, because a wide read would hide a mistake about another read. */
const readSet = fc.oneof(
  fc.record({ keys: some(name) }),
  fc.record({ listed: some(listed) }),
  fc.record({ counted: some(span) }),
  { weight: 4, arbitrary: fc.record({ queried: some(queried) }) },
).map((reads) => new ReadSet({ ...NO_READS, ...reads, revision: 1 }));

function changeFor(
  { key, before, after, isCompacted = false, hasValues = true }: {
    key: string;
    before: object | undefined;
    after: object | undefined;
    isCompacted?: boolean;
    hasValues?: boolean;
  },
): ExaminedChange {
  const entryOf = (record: object | undefined, version: number) =>
    new Entry({
      keyBytes: fromLatin1(key),
      value: fromLatin1(hasValues ? JSON.stringify(record ?? {}) : ""),
      createRevision: 1,
      modRevision: 2,
      version,
      lease: 0n,
    });
  const previous = before && hasValues && !isCompacted
    ? entryOf(before, 1)
    : null;
  const type = after ? "put" : "delete";
  return new ExaminedChange(
    changeOf(entryOf(after, before ? 2 : 1), { type, previous }),
    { hasValues },
  );
}

const rarely = fc.nat(9).map((n) => n === 9);
const change = fc.record({
  key: name,
  before: fc.option(record, { nil: undefined }),
  after: fc.option(record, { nil: undefined }),
  isCompacted: rarely,
  hasValues: rarely.map((lacksValues) => !lacksValues),
});

Deno.test("Audience: has each member that a change outdates, and no member that has left", async () => {
  const member = fc.record({
    readSets: fc.array(readSet, { minLength: 1, maxLength: 2 }),
    leaves: fc.boolean(),
  });
  const members = fc.array(member, { minLength: 4, maxLength: 12 });
  let outdated = 0;
  await fc.assert(
    fc.asyncProperty(
      members,
      members,
      fc.array(change, { minLength: 10 }),
      async (first, second, changes) => {
        const audience = new Audience<object>();
        // The second group joins what the first group has left behind.
        for (const group of [first, second]) {
          const leaves = group.map((one) => audience.join(one, one.readSets));
          group.forEach((one, at) => one.leaves && leaves[at]!());
        }
        for (const change of changes.map(changeFor)) {
          const found = audience.of(change);
          for (const one of [...first, ...second]) {
            const answers = await Promise.all(
              one.readSets.map((reads) => reads.isOutdatedBy(change)),
            );
            if (one.leaves) assert(!found.has(one), "A member stays");
            else if (answers.includes(true)) {
              assert(found.has(one), "A member is missed");
              outdated++;
            }
          }
        }
      },
    ),
    { numRuns: 200 },
  );
  assert(outdated > 1000, `Only ${outdated} changes have outdated a member`);
});

Deno.test("Audience: an edit among 1,000 views concerns only the views of its key and its values", () => {
  const audience = new Audience<string>();
  const index = { prefix: "t/", name: "i", fields: ["x"] };
  for (let n = 1000; n < 2000; n++) {
    const query = { type: "query", index, equals: [n] } as const;
    const queried = [{ query, count: 0, revision: 1 }],
      reads = { ...NO_READS, revision: 1 };
    audience.join(`query ${n}`, [new ReadSet({ ...reads, queried })]);
    audience.join(`get ${n}`, [new ReadSet({ ...reads, keys: [`t/${n}`] })]);
  }
  const change = changeFor({
    key: "t/1005",
    before: { x: 1007 },
    after: { x: 1500 },
  });
  assertEquals(
    [...audience.of(change)],
    ["get 1005", "query 1007", "query 1500"],
  );
});
