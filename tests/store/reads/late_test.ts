/** A call that is late ends early, but makes progress, and all calls together miss nothing. */

import { assertEquals, assertGreater, assertLess } from "@std/assert";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { UNMETERED } from "../../../base/resources/work.ts";
import { browse } from "../../../store/reads/browse.ts";
import { HistoryView } from "../../../store/reads/history.ts";
import { queryIndex } from "../../../store/reads/index_query.ts";
import type { IsLate } from "../../../store/reads/late.ts";
import { scanRecords } from "../../../store/reads/scan.ts";
import { scanTenants } from "../../../store/reads/tenant_scan.ts";
import { View } from "../../../store/reads/view.ts";
import { observe } from "../../costs/counters.ts";
import { emptyStore } from "../fake_rows.ts";
import { ALL, applyEntry, indexQuery, put } from "../requests.ts";

const KEYS = Array.from({ length: 1200 }, (_, n) => `t${1000 + n}/note/1`);
const { store } = emptyStore();
applyEntry(store, [put("first")]);
const fromRevision = store.revision;
applyEntry(store, KEYS.map((key) => put(key, "{}")));
const view = new View(() => store);

const SCAN = {
  reverse: false,
  conditions: [],
  limit: 0,
  ignored: [],
  revision: 0,
  allowStale: false,
};

type Call = (
  start: string,
  isLate: IsLate,
) => [readonly { key: string }[], string];

const CALLS: Record<string, Call> = {
  scan(cursor, isLate) {
    const request = { ...SCAN, cursor };
    const step = allSteps(
      scanRecords({ ...request, keys: { start: "t", end: "u" } }, view, {
        isLate,
      }),
    );
    return [step.entries, step.cursor];
  },
  diff(start, isLate) {
    const query = {
      range: { ...ALL, start },
      fromRevision,
      toRevision: 0,
      limit: 100,
      wallMs: 0,
      isLate,
    };
    const page = allSteps(new HistoryView(() => store, () => null).diff(query));
    return [page.differences, page.next];
  },
  "the records of all tenants"(start, isLate) {
    const page = allSteps(
      scanTenants(view, { prefix: "note/", start, limit: 0, isLate }),
    );
    return [page.entries, page.next];
  },
  "a search among keys"(start, isLate) {
    const page = allSteps(
      browse(view, { prefix: "", start, search: "99/", isLate }),
    );
    return [page.nodes, page.next];
  },
};

function readAll(call: Call, isLate: IsLate) {
  const keys: string[] = [];
  for (let start = "", calls = 1;; calls++) {
    const [found, next] = call(start, isLate);
    keys.push(...found.map(({ key }) => key));
    if (next === "") return { keys, calls };
    assertGreater(next, start);
    start = next;
  }
}

for (const [name, call] of Object.entries(CALLS)) {
  Deno.test(`late calls: ${name}`, () => {
    const early = readAll(call, () => false), late = readAll(call, () => true);
    assertGreater(early.keys.length, 0);
    assertEquals(late.keys, early.keys);
    assertGreater(late.calls, early.calls);
  });
}

const TAGS = { prefix: "r/", name: "tags", fields: ["tags"], unique: false };
const TAGGED_RECORDS = 1000;

/** Each record has two tags, so the second half of the index has no new record for a walk. */
function taggedView(): View {
  const { store } = emptyStore();
  applyEntry(store, [{ type: "createIndexes", indexes: [TAGS] }]);
  while (store.indexWork.isUnfinished) {
    applyEntry(store, [{ type: "advanceIndexes" }]);
  }
  applyEntry(
    store,
    Array.from(
      { length: TAGGED_RECORDS },
      (_, n) => put(`r/${n}`, '{"tags":["a","b"]}'),
    ),
  );
  return new View(() => store);
}

Deno.test("late calls: a scan ends among the further entries of records with arrays", () => {
  const view = taggedView();
  let finds = 0;
  observe(view, "find", () => void finds++);
  let found = 0;
  for (let cursor = "", more = true; more;) {
    finds = 0;
    const request = { ...SCAN, query: indexQuery(TAGS).range, cursor };
    const part = allSteps(scanRecords(request, view, { isLate: () => true }));
    assertLess(finds, TAGGED_RECORDS / 2);
    found += part.entries.length;
    ({ cursor, more } = part);
  }
  assertEquals(found, TAGGED_RECORDS);
});

Deno.test("late calls: a count that passes entries ends early, but only if the client can go on", () => {
  const view = taggedView(), query = indexQuery(TAGS, { countOnly: true });
  const anyOf = { alternatives: [{ equals: ['"a"'] }, { equals: ['"b"'] }] };
  for (const range of [query.range, { ...query.range, anyOf }]) {
    const countFrom = (cursor: string, inParts: boolean) => {
      const request = { ...query, range, cursor, inParts, isLate: () => true };
      return allSteps(queryIndex(request, view, UNMETERED));
    };
    const whole = countFrom("", false);
    assertEquals([whole.count, whole.more], [TAGGED_RECORDS, false]);
    const parts = [countFrom("", true)];
    while (parts.at(-1)!.more) {
      parts.push(countFrom(parts.at(-1)!.positions[0]!, true));
    }
    assertGreater(parts.length, range.anyOf ? 9 : 19);
    assertEquals(parts.reduce((sum, { count }) => sum + count, 0), whole.count);
  }
});
