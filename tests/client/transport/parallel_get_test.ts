import { assertEquals } from "@std/assert";
import {
  type Get,
  isLoneGet,
  ParallelGet,
} from "../../../client/transport/parallel_get.ts";
import type * as api from "../../../proto/generated/kvstore_client.ts";

const NEW: Get = {
  isGet: true,
  allowStale: false,
  attempts: 0,
  settled: false,
};
const SENT: Get = { ...NEW, attempts: 1 };
const RESPONSE: api.PipelineResult = {
  id: 1,
  result: { type: "get", header: null, entry: null },
  confirmedBy: "n2,term5 n3,term5",
};

Deno.test("parallel get: only the first attempt of a linearizable get of an idle client", () => {
  assertEquals(isLoneGet([NEW], 0), true);
  assertEquals(isLoneGet([NEW], 1), false);
  assertEquals(isLoneGet([NEW, NEW], 0), false);
  assertEquals(isLoneGet([SENT], 0), false);
  assertEquals(isLoneGet([{ ...NEW, isGet: false }], 0), false);
  assertEquals(isLoneGet([{ ...NEW, allowStale: true }], 0), false);
});

Deno.test("parallel get: the result needs both responses, in either order", () => {
  for (const isReversed of [false, true]) {
    const get = new ParallelGet(SENT, "witness");
    const steps = [
      () => get.addResponse(RESPONSE),
      () => get.addStatement("witness", "n3,term5"),
    ];
    if (isReversed) steps.reverse();
    const results = steps.map((step) => (step(), get.confirmed));
    assertEquals(results, [null, RESPONSE.result]);
  }
});

Deno.test("parallel get: nothing else confirms it", () => {
  const cases: Record<string, [Get, address: string, statement: string]> = {
    "another term": [SENT, "witness", "n2,term6"],
    "a part of a statement": [SENT, "witness", "n2,term"],
    "another node": [SENT, "other", "n2,term5"],
    "after an abort or a timeout": [
      { ...SENT, settled: true },
      "witness",
      "n2,term5",
    ],
    "after it was sent again": [
      { ...SENT, attempts: 2 },
      "witness",
      "n2,term5",
    ],
  };
  for (const [name, [operation, address, statement]] of Object.entries(cases)) {
    const get = new ParallelGet(operation, "witness");
    get.addResponse(RESPONSE);
    get.addStatement(address, statement);
    assertEquals(get.confirmed, null, name);
  }
});
