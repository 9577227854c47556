/** When a leader proposes the steps that build and drop indexes. */

import { assertEquals } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { IndexSteps } from "../../../cluster/group/index_steps.ts";
import type { Result } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { emptyStore } from "../../store/fake_rows.ts";
import { applyEntry, applyOne, put } from "../../store/requests.ts";

const INDEX = { prefix: "", name: "n", fields: ["n"], unique: false };

Deno.test("index steps: one is in flight at a time, and a tick resumes them after a failure", () => {
  const { store } = emptyStore();
  const puts = Array.from(
    { length: 2500 },
    (_, n) => put(`${n}`, `{"n":${n}}`),
  );
  applyEntry(store, [...puts, { type: "createIndexes", indexes: [INDEX] }]);
  const inFlight: [Request, (outcome: Result | Error) => void][] = [];
  let isFull = true;
  const steps = new IndexSteps({
    leadership: { headroomRefusal: null, lacksDeleteRoom: false },
    core: { canPropose: true },
    store: () => store,
    isFull: () => isFull,
    propose: (request, settle) => inFlight.push([request, settle]),
  });
  const commitAll = () => {
    for (let next; (next = inFlight.pop());) next[1](applyOne(store, next[0]));
  };

  steps.tick();
  assertEquals([steps.isDue, inFlight.length], [true, 0]);
  isFull = false;
  steps.tick();
  steps.tick();
  assertEquals(inFlight.length, 1);
  inFlight.pop()![1](new DkvError("OVERLOADED", "Too many writes"));
  assertEquals([steps.isDue, inFlight.length], [true, 0]);
  steps.tick();
  commitAll();
  assertEquals(store.indexes.find(INDEX, store.revision).state, "ready");

  isFull = true;
  applyOne(store, { type: "dropIndex", index: INDEX });
  steps.tick();
  commitAll();
  assertEquals([steps.isDue, store.usage.metrics.keys], [false, puts.length]);
});
