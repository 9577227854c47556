/** What the handlers of all APIs share. */

import { assert, assertEquals } from "@std/assert";
import { imported, needs } from "../../harness/needs.ts";

const { timeoutOf } = await imported(() =>
  import("../../../service/server/callers.ts")
);

needs(["env"], "handler: a node gives up before its client does", () => {
  assertEquals(timeoutOf({ getDeadline: () => Infinity }), null);
  const deadlineMs = Date.now() + 3_600_000;
  const beforeMs = Date.now();
  const timeoutMs = timeoutOf({ getDeadline: () => deadlineMs })!;
  assert(beforeMs + timeoutMs <= deadlineMs - 50, "no time for the response");
  assert(Date.now() + timeoutMs >= deadlineMs - 1000, "too early");
});
