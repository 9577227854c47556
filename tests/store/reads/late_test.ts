/** A call that is late ends early, but makes progress, and all calls together miss nothing. */

import { assertEquals, assertGreater } from "@std/assert";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { browse, type IsLate } from "../../../store/reads/browse.ts";
import { HistoryView } from "../../../store/reads/history.ts";
import { scanRecords } from "../../../store/reads/scan.ts";
import { scanTenants } from "../../../store/reads/tenant_scan.ts";
import { View } from "../../../store/reads/view.ts";
import { emptyStore } from "../fake_rows.ts";
import { ALL, applyEntry, put } from "../requests.ts";

const KEYS = Array.from({ length: 1200 }, (_, n) => `t${1000 + n}/note/1`);
const { store } = emptyStore();
applyEntry(store, [put("first")]);
const fromRevision = store.revision;
applyEntry(store, KEYS.map((key) => put(key, "{}")));
const view = new View(() => store);

type Call = (
  start: string,
  isLate: IsLate,
) => [readonly { key: string }[], string];

const CALLS: Record<string, Call> = {
  scan(cursor, isLate) {
    const request = {
      reverse: false,
      cursor,
      conditions: [],
      limit: 0,
      ignored: [],
      revision: 0,
      allowStale: false,
    };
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
