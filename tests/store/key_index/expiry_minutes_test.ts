/**
 * The search for the expired keys of a range must find what a scan of that range finds.
 */

import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import { leaseOfDeadline } from "../../../proto/formats/deadline.ts";
import type { Request } from "../../../store/command.ts";
import { prefixRange } from "../../../store/indexes/layout.ts";
import { expiryOf } from "../../../store/key_index/deadline_order.ts";
import { SEED } from "../../harness/seed.ts";
import { emptyStore } from "../fake_rows.ts";
import { ALL, applyEntry, atomic, del, put, transact } from "../requests.ts";

const PREFIXES = ["a/", "b/", "c/"];
/** Enough keys without a TTL that the search doesn't scan their ranges. */
const LASTING = PREFIXES.flatMap((prefix) =>
  Array.from({ length: 300 }, (_, at) => put(`${prefix}${at}-`))
);

const key = fc.tuple(fc.constantFrom(...PREFIXES, "few/"), fc.nat(4))
  .map((parts) => parts.join(""));
/** Many times are at the very beginning or end of a minute. */
const timeMs = fc.tuple(
  fc.integer({ min: 1, max: 4 }),
  fc.constantFrom(0, 1, 30_000, 59_999),
).map(([minute, ms]) => minute * 60_000 + ms);
const lease = timeMs.map(leaseOfDeadline);
const request = fc.oneof<fc.MaybeWeightedArbitrary<Request>[]>(
  {
    weight: 4,
    arbitrary: fc.tuple(key, lease).map(([key, lease]) => put(key, "v", lease)),
  },
  fc.tuple(key, lease).map(([key, lease]) =>
    transact(atomic(key, "", { function: "touch", lease }))
  ),
  key.map((key) => put(key)),
  key.map(del),
);

Deno.test("expiry minutes: a search finds each expired key of its range once", async () => {
  const { store } = emptyStore();
  applyEntry(store, LASTING);
  const ranges = [ALL, ...[...PREFIXES, "few/"].map(prefixRange)];
  await fc.assert(
    fc.property(fc.array(request), timeMs, (requests, untilMs) => {
      applyEntry(store, requests);
      for (const range of ranges) {
        const found = store.keys.searchExpired(range, untilMs)
          .flatMap(({ record }) => record ? [record.key] : []);
        const expired = [...store.keys.existing(range)]
          .filter((record) => expiryOf(record) <= untilMs);
        assertEquals([...found].sort(), expired.map(({ key }) => key));
      }
    }),
    // The runs share one store, so a failure can't be shrunk.
    { seed: SEED, numRuns: 100, endOnFailure: true },
  );
});
