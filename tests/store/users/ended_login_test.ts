/** A write that reaches the log just after its login has ended. */

import { assertEquals } from "@std/assert";
import { ANONYMOUS, type Caller } from "../../../store/users/caller.ts";
import { startSingle } from "../../service/single.ts";
import { put, secure } from "../requests.ts";

const ENDED: Caller = { type: "user", name: "root", credential: 1000 };
const VALID: Caller = { type: "user", name: "root", credential: 0 };

// Nodes of 0.3.0 keep the refusal, and all replicas must have the same sessions.
for (const [version, retried] of [[13, "error"], [14, "put"]] as const) {
  Deno.test(`ended login: at version ${version}, the retry after a new login gives ${retried}`, async () => {
    const { service, group } = startSingle({ clusterVersion: () => version });
    for (const request of secure([])) {
      await service.write(request, { caller: ANONYMOUS, timeoutMs: null });
    }
    const writeId = { client: "c", sequence: 1, doneBelow: 1 };
    const send = (caller: Caller) =>
      new Promise((resolve) =>
        group.requests.propose(put("key"), {
          caller,
          writeId,
          timeoutMs: null,
          settle: (outcome) => resolve("type" in outcome && outcome.type),
        })
      );
    assertEquals(await send(ENDED), "error");
    assertEquals(await send(VALID), retried);
    // A late copy with the old login gets the result of the retry.
    assertEquals(await send(ENDED), retried);
  });
}
