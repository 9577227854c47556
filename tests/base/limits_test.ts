import { assertEquals } from "@std/assert";
import { SETTINGS } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";

Deno.test("limits: what must fit into something else does", () => {
  const requestBytesMax = SETTINGS.requestBytesMax;
  const fits: [string, number, number][] = [
    [
      "an append with the largest entry in a frame",
      LIMITS.batchBytesMax + requestBytesMax.max,
      LIMITS.peerFrameBytesMax,
    ],
    ["a frame in flight", LIMITS.peerFrameBytesMax, LIMITS.peerUnackedBytesMax],
    [
      "a snapshot chunk in a frame",
      LIMITS.snapshotChunkBytes,
      LIMITS.peerFrameBytesMax,
    ],
    [
      "the uncommitted tail in the log",
      LIMITS.uncommittedBytesMax,
      LIMITS.logBytesMax,
    ],
    [
      "the largest request in a pipeline",
      requestBytesMax.max,
      LIMITS.pipelineInFlightBytesMax,
    ],
    [
      "a pipeline in the pending writes",
      LIMITS.pipelineInFlightBytesMax,
      LIMITS.pendingProposalBytesMax,
    ],
    [
      "a page of a list in a response",
      LIMITS.listPageBytes + requestBytesMax.min,
      LIMITS.responseBytesMax,
    ],
  ];
  for (const [what, inner, outer] of fits) {
    assertEquals(inner <= outer, true, `${what}: ${inner} and ${outer}`);
  }
});
