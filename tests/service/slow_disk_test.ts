/** The checks before a read or a write pause on a slow disk, and come to the same result. */

import { assertEquals, assertLessOrEqual } from "@std/assert";
import { type Caller, TRUSTED } from "../../store/users/caller.ts";
import { countDuring, observe } from "../costs/counters.ts";
import {
  ALL,
  applyEntry,
  grant,
  outcome,
  put,
  secure,
  transact,
} from "../store/requests.ts";
import { startSingle } from "./single.ts";

const CALL = { caller: TRUSTED, timeoutMs: 60_000 };
const ANN: Caller = { type: "user", name: "ann", credential: 0 };
const KEYS = Array.from({ length: 100 }, (_, at) => `a${at}`);
/** The time of a step is up after this many searches and visited keys. */
const STEP_READS = 10;

type Services = ReturnType<typeof startSingle>;

/** Asserts that each step of `run` ends soon after its time is up. Returns the number of reads. */
async function onSlowDisk(
  { group }: Services,
  run: () => Promise<void>,
): Promise<number> {
  const { timer } = group.store;
  const { step, total } = await countDuring(async (counts) => {
    const reads = () => counts.total.lookups + counts.total.visits;
    let readsBefore = 0;
    using _steps = observe(counts, "pause", () => readsBefore = reads());
    using _entries = observe(timer, "restart", () => counts.pause());
    Object.defineProperty(timer, "isUp", {
      get: () => reads() - readsBefore >= STEP_READS,
      configurable: true,
    });
    await run();
    Reflect.deleteProperty(timer, "isUp");
  });
  assertLessOrEqual(Math.max(step.lookups, step.visits), 2 * STEP_READS);
  return total.lookups + total.visits;
}

/** Each of the `puts` has its own lease, and Ann may repeat them. */
async function startWithLeases() {
  const services = startSingle();
  const { service } = services;
  const puts = KEYS.map((key, at) => put(key, "", BigInt(1 + at)));
  const setup = [
    ...puts.flatMap((one) => [grant(one.lease, 60_000), one]),
    ...secure([{ access: "readWrite", key: "a", rangeEnd: "b" }]),
  ];
  await Promise.all(setup.map((request) => service.write(request, CALL)));
  return { services, service, puts };
}

Deno.test("slow disk: a client's next write doesn't overtake a paused check of permissions", async () => {
  const { services, service, puts } = await startWithLeases();
  const call = { ...CALL, caller: ANN };
  const first = { client: "c", sequence: 1, doneBelow: 1 };
  const second = { ...first, sequence: 2, after: 1 };
  await onSlowDisk(services, async () => {
    const [earlier, later] = await Promise.all([
      service.write(transact(...puts), { ...call, writeId: first }),
      service.write(put("a0"), { ...call, writeId: second }),
    ]);
    assertEquals(later.revision, earlier.revision + 1);
  });
});

Deno.test("slow disk: the check of a user's permissions pauses between leases", async () => {
  const { services, service, puts } = await startWithLeases();
  const assertOutcome = (expected: string) =>
    onSlowDisk(services, async () => {
      const code = await service.write(transact(...puts), {
        ...CALL,
        caller: ANN,
      })
        .then(() => "ok", ({ code }) => code);
      assertEquals(code, expected);
    });
  await assertOutcome("ok");
  await service.write(put("forbidden", "", puts.at(-1)!.lease), CALL);
  const { lastIndex } = services.group.core;
  await assertOutcome("PERMISSION_DENIED");
  assertEquals(services.group.core.lastIndex, lastIndex);
  const { results } = applyEntry(
    services.group.store,
    [transact(...puts)],
    0,
    ANN,
  );
  assertEquals(outcome(results[0]!.result), "PERMISSION_DENIED");
});

Deno.test("slow disk: a stale read passes the expired keys in steps", async () => {
  let wallMs = 1_000_000;
  const services = startSingle({}, undefined, () => wallMs);
  const { service } = services;
  const puts = KEYS.map((key) => ({ ...put(key), ttlMs: 50 }));
  const { revision } = await service.write(transact(...puts), CALL);
  wallMs += 50;
  const stale = { ...CALL, allowStale: true };
  const reads = await onSlowDisk(
    services,
    async () => assertEquals(await service.reads.count(ALL, stale), 0),
  );
  assertLessOrEqual(KEYS.length, reads);
  assertEquals(service.replica.store.revision, revision);
});
