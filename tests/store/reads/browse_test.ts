import { assertEquals } from "@std/assert";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { browse, findLocks } from "../../../store/reads/browse.ts";
import { View } from "../../../store/reads/view.ts";
import { wrap } from "../../costs/counters.ts";
import { emptyStore } from "../fake_rows.ts";
import { applyEntry, grant, put } from "../requests.ts";

const keyAt = (at: number) => `folder/${10_000 + at}`;

Deno.test("browse: the size of a folder comes from the keys that exist, wherever keys were deleted", () => {
  const deletes = [
    { from: 0, to: 200, keys: 100, isEstimate: true },
    { from: 0, to: 290, keys: 10, isEstimate: false },
    { from: 1, to: 290, keys: 11, isEstimate: false },
  ];
  for (const { from, to, keys, isEstimate } of deletes) {
    const { store } = emptyStore();
    const put = {
      type: "put",
      value: new Uint8Array(10),
      lease: 0n,
      returnPrevious: false,
    } as const;
    const range = { start: keyAt(from), end: keyAt(to) };
    applyEntry(store, [
      ...Array.from({ length: 300 }, (_, at) => ({ ...put, key: keyAt(at) })),
      { type: "delete", range, returnPrevious: false },
    ]);
    const query = { prefix: "", start: "", search: "" };
    const { nodes } = allSteps(browse(new View(() => store), query));
    assertEquals(nodes, [
      {
        key: "folder/",
        isFolder: true,
        keys,
        bytes: 10 * keys,
        isEstimate,
        lease: 0n,
      },
    ]);
  }
});

Deno.test("browse: the search for locks finds each candidate once, wherever its pages end", () => {
  const { store } = emptyStore();
  const leases = [1n, 2n, 3n];
  const names = ["a", "b", "c"];
  for (const lease of leases) {
    applyEntry(store, [
      grant(lease, 60_000),
      ...names.map((name) => put(`${name}/${lease}`, "", lease)),
    ]);
  }
  for (const pageKeys of [1, 2, 3, 100]) {
    using _pages = wrap(
      store.keys,
      "leasedAfter",
      (read, [last]) => read(last, pageKeys),
    );
    const { locks, more } = allSteps(findLocks(new View(() => store), ""));
    assertEquals(more, false);
    assertEquals(
      locks.map((
        { name, candidates },
      ) => [name, candidates.map(({ lease }) => lease)]),
      names.map((name) => [name, leases]),
    );
  }
});
