import { assertEquals } from "@std/assert";
import { DeliveryAges } from "../../../client/queues/delivery_ages.ts";

const STORE_MS = 1_700_000_000_000;

/** Delivers a message each second, with these ages. Returns `+` for a start, and else `-`. */
function starts(
  agesMs: readonly number[],
  { isOneMessage = true, waitedMs = 0 } = {},
): string {
  const ages = new DeliveryAges();
  ages.calibrate({ sentMs: 0, storeMs: STORE_MS });
  return agesMs.map((ageMs, at) => {
    const id = isOneMessage ? "job" : `job ${at}`;
    const message = { id, deliveredAtMs: STORE_MS + 1000 * at };
    const nowMs = 1000 * at + ageMs;
    return ages.admit(message, { nowMs, waitedMs }) ? "+" : "-";
  }).join("");
}

const SLOW_MS = Array<number>(7).fill(400);

Deno.test("delivery_ages: no number of messages that one stall has delayed widens the tolerance", () => {
  assertEquals(
    starts([...SLOW_MS, 101, 100], { isOneMessage: false }),
    "--------+",
  );
});

Deno.test("delivery_ages: a steady delay stops counting, until a delivery is quicker", () => {
  assertEquals(starts([...SLOW_MS, 501, 5, 400]), "-----++-+-");
});

Deno.test("delivery_ages: waiting behind other jobs is never a steady delay", () => {
  assertEquals(starts(SLOW_MS, { waitedMs: 390 }), "-------");
});

Deno.test("delivery_ages: the tolerance follows a clock of the store that jumps", () => {
  assertEquals(starts([-9000, -8800]), "+-");
  assertEquals(starts(Array(6).fill(3_600_000)), "-----+");
});
