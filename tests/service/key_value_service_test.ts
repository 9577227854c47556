/** The operations of the service on a single replica in memory. */

import { ANONYMOUS } from "../../store/users/caller.ts";
import { assert, assertEquals, assertRejects } from "@std/assert";
import { GroupBudgets } from "../../base/resources/resources.ts";
import { defaultSettings } from "../harness/settings.ts";
import { LIMITS } from "../../base/limits.ts";
import type { PlainUserChange } from "../../service/passwords.ts";
import { DkvError, type ErrorCode } from "../../base/errors.ts";
import { keyAfter, type RangeOperation } from "../../store/range.ts";
import type { KeyValueService } from "../../service/key_value_service.ts";
import { READ_ALL } from "../store/arbitrary.ts";
import { newReplica, servicesOf, singleGroup, startSingle } from "./single.ts";
import {
  CURRENT,
  delRange,
  enqueue,
  grant,
  type ModifyOperation,
  put as putRequest,
  transact,
} from "../store/requests.ts";
import { allSteps } from "../../base/resources/scheduler.ts";
import { KEYS_PER_STEP } from "../../base/resources/work.ts";
import { STEP_LIMITS } from "../../store/budgets/step_budget.ts";
import { runCycle } from "../cluster/group/cycle.ts";
import { QUEUE } from "../store/queues/queue_model.ts";

const NOW = {
  caller: ANONYMOUS,
  timeoutMs: null,
  revision: 0,
  allowStale: false,
};
const WRITE = { caller: ANONYMOUS, timeoutMs: null, writeId: null };
const INSPECT = { type: "inspectData" } as const;
const ALL = { start: "", end: null };

function put(service: KeyValueService, key: string, bytes = 1) {
  return service.write({
    type: "put",
    key,
    value: new Uint8Array(bytes),
    lease: 0n,
    returnPrevious: false,
  }, WRITE);
}

async function assertRefuses(
  run: () => Promise<unknown>,
  code: ErrorCode,
): Promise<void> {
  const error = await assertRejects(async () => await run(), DkvError);
  assertEquals(error.code, code);
}

Deno.test("service: a transaction that only reads appends nothing to the log", async () => {
  const { service, group } = startSingle();
  await put(service, "a");
  const before = group.core.lastIndex;
  const read = (key: string) => ({
    type: "transact",
    compares: [{
      key,
      relation: "equal",
      version: 1,
    }],
    then: [{ type: "get", key, ...CURRENT }],
    else: [{
      type: "list",
      ...CURRENT,
      range: ALL,
      limit: 1,
      keysOnly: true,
      reverse: false,
    }],
  } as const);
  const writeId = { client: "c", sequence: 1, doneBelow: 1 };
  const options = { caller: ANONYMOUS, timeoutMs: null, writeId };
  const found = await service.write(read("a"), options);
  assertEquals([found.revision, found.succeeded], [2, true]);
  assert(found.results[0]?.type === "get");
  assertEquals(found.results[0].entry?.key, "a");
  const missing = await service.write(read("b"), options);
  assertEquals(missing.succeeded, false);
  assert(missing.results[0]?.type === "list");
  assertEquals(missing.results[0].entries.map(({ key }) => key), ["a"]);
  assertEquals(group.core.lastIndex, before);
  // One that could write does, even if the branch that runs only reads.
  await service.write({
    ...read("a"),
    else: [{
      type: "delete",
      range: ALL,
      returnPrevious: false,
    }],
  }, options);
  assertEquals(group.core.lastIndex, before + 1);
});

Deno.test("service: a list goes on after its revision is compacted", async () => {
  const { service, group } = startSingle();
  const keys = Array.from(
    { length: LIMITS.listPageEntries + 1 },
    (_, at) => String(at).padStart(6, "0"),
  );
  await Promise.all(keys.map((key) => put(service, key)));
  const options = { ...NOW, range: ALL, limit: 0, keysOnly: false };
  const pages = service.reads.list({ ...options, reverse: false });
  await pages.next();
  const { revision } = await put(service, keys.at(-1)!, 2);
  await service.maintenance.compact({ revision }, WRITE);
  const removeRows = () => {
    while (group.rowRemoval.step(group.store));
    return group.store.state.physicalRevision;
  };
  removeRows();
  const rest = (await Array.fromAsync(pages)).flatMap(({ entries }) => entries);
  assertEquals(rest.map(({ value }) => value.length), [1]);
  group.rowRemoval.force();
  assertEquals(removeRows(), revision);
});

Deno.test("service: a physical compaction without a deadline outlasts the timeout of requests", async () => {
  const settings = { ...defaultSettings(), requestTimeoutMs: 1, tickMs: 5 };
  const { service, group } = startSingle({ settings });
  const { revision } = await put(service, "a");
  await service.maintenance.compact({ revision }, WRITE);
  const compacted = service.maintenance.waitForCompaction(WRITE);
  await assertRefuses(
    () => service.maintenance.waitForCompaction({ ...WRITE, timeoutMs: 20 }),
    "DEADLINE_EXCEEDED",
  );
  while (group.rowRemoval.step(group.store));
  await compacted;
});

Deno.test("service: a list that finds no room ends at its deadline", async () => {
  const { service } = startSingle();
  const { unsentRangeBytes } = service.readQueue.resources;
  unsentRangeBytes.charge(unsentRangeBytes.limit + 1);
  const range = { start: "a", end: "b" };
  const pages = service.reads.list({ ...NOW, range, timeoutMs: 20 });
  await assertRefuses(() => pages.next(), "DEADLINE_EXCEEDED");
});

Deno.test("service: a list returns every key up to its limit, in both directions", async () => {
  const { service } = startSingle();
  const count = 2 * LIMITS.listPageEntries + 5;
  const keys = Array.from(
    { length: count },
    (_, at) => String(at).padStart(6, "0"),
  );
  await Promise.all(keys.map((key) => put(service, key)));
  const cases: { limit: number; pages: number; more: boolean }[] = [
    { limit: 0, pages: 3, more: false },
    { limit: 1, pages: 1, more: true },
    { limit: LIMITS.listPageEntries, pages: 1, more: true },
    { limit: LIMITS.listPageEntries + 1, pages: 2, more: true },
    { limit: count, pages: 3, more: false },
    { limit: count + 1, pages: 3, more: false },
  ];
  for (const reverse of [false, true]) {
    const order = reverse ? keys.toReversed() : keys;
    for (const { limit, pages, more } of cases) {
      const options = { ...NOW, range: ALL, limit, keysOnly: true, reverse };
      const found: string[] = [];
      const flags: boolean[] = [];
      for await (const page of service.reads.list(options)) {
        found.push(...page.entries.map(({ key }) => key));
        flags.push(page.more);
        assertEquals(page.revision, 1 + count);
      }
      assertEquals(found, order.slice(0, limit === 0 ? count : limit));
      // Only the last page can have `more`.
      const expected = Array.from(
        { length: pages },
        (_, at) => at === pages - 1 && more,
      );
      assertEquals(flags, expected, `limit ${limit}`);
    }
  }
});

Deno.test("service: a read of a large range takes many steps", async () => {
  const { service } = startSingle();
  let steps = 0;
  const count = 20_000;
  for (let at = 0; at < count; at += 1000) {
    const keys = Array.from({ length: 1000 }, (_, i) => `k${count + at + i}`);
    await Promise.all(keys.map((key) => put(service, key)));
  }
  const past = 1 + count;
  await put(service, "k20000");
  // Whether the call is cancelled is asked before each step.
  const reader = {
    get cancelled() {
      return ++steps < 0;
    },
  };
  const countOf = async (kind: Partial<RangeOperation>) => {
    const operation = { ...READ_ALL, ...kind };
    let count = 0;
    await service.reads.respond([operation], {
      ...NOW,
      reader,
      *layout(at, ranges) {
        ({ count } = yield* ranges.select({ operation, at }));
        return [];
      },
    });
    return count;
  };
  const kinds: Partial<RangeOperation>[] = [
    {},
    { keysOnly: true },
    // Only at a past revision, each key has to be visited to count it.
    { countOnly: true, revision: past },
    { limit: 10, revision: past },
    { sortOrder: "descend", sortTarget: "modRevision" },
  ];
  for (const kind of kinds) {
    steps = 0;
    assertEquals(await countOf(kind), count);
    assert(steps >= 15, `${steps} steps for ${JSON.stringify(kind)}`);
  }
  // Several at once don't fail, nor do small ones that overtake them.
  const range = { start: "k20000", end: "k20010" };
  const counts = await Promise.all([{}, {}, { range }].map(countOf));
  assertEquals(counts, [count, count, 10]);
});

Deno.test("service: invalid requests are refused before they are proposed", async () => {
  const { service, group } = startSingle();
  await put(service, "a");
  const { lastIndex } = group.core;
  const long = "k".repeat(LIMITS.valueBytesMax + 1);
  const modify = {
    type: "modify",
    key: "a",
    function: "add",
    encoding: "decimal",
    operand: new TextEncoder().encode("1"),
    returnPrevious: false,
  } as const;
  const operand = new Uint8Array(LIMITS.valueBytesMax + 1);
  const twice = { key: "b" };
  const modifications: [Partial<ModifyOperation>, ErrorCode][] = [
    [{ key: "" }, "KEY_EMPTY"],
    [{ key: long }, "KEY_TOO_LARGE"],
    [{ operand: new Uint8Array(0) }, "MALFORMED"],
    [{ operand: new TextEncoder().encode("+1") }, "MALFORMED"],
    [{ encoding: "uint64le" }, "MALFORMED"],
    [{ operand }, "MALFORMED"],
    [{ function: "append", operand }, "VALUE_TOO_LARGE"],
    [twice, "DUPLICATE_KEY"],
  ];
  for (const [part, code] of modifications) {
    const then = [{ ...modify, ...twice }, { ...modify, ...part }];
    const request = { type: "transact", compares: [], else: [] } as const;
    await assertRefuses(
      async () => await service.write({ ...request, then }, WRITE),
      code,
    );
  }
  const others: [() => Promise<unknown>, ErrorCode][] = [
    [() => put(service, ""), "KEY_EMPTY"],
    [() => put(service, long), "KEY_TOO_LARGE"],
    [() => put(service, "a", LIMITS.valueBytesMax + 1), "VALUE_TOO_LARGE"],
    [
      () => service.reads.get("a", { ...NOW, revision: 0.5 }),
      "REVISION_INVALID",
    ],
    [() => service.reads.get("a", { ...NOW, revision: 99 }), "REVISION_FUTURE"],
    [
      () => service.reads.get("a", { ...NOW, timeoutMs: 0 }),
      "DEADLINE_EXCEEDED",
    ],
    [() => service.write({ type: "revoke", lease: 0n }, NOW), "LEASE_INVALID"],
    [
      () => service.reads.readNow(INSPECT, NOW, ({ leases }) => leases.get(9n)),
      "LEASE_NOT_FOUND",
    ],
    [
      () => service.maintenance.transferLeadership("n9", NOW),
      "MEMBERSHIP_REFUSED",
    ],
    // The only node can't transfer its leadership.
    [
      () =>
        service.maintenance.transferLeadership("", { ...NOW, timeoutMs: 50 }),
      "MEMBERSHIP_REFUSED",
    ],
  ];
  for (const [run, code] of others) await assertRefuses(run, code);
  assertEquals(group.core.lastIndex, lastIndex);
  assertEquals(group.pending, { proposals: 0, proposalBytes: 0, reads: 0 });
});

Deno.test("service: unauthenticated clients don't use up the reads that may wait", async () => {
  const budgets = new GroupBudgets(new GroupBudgets());
  const { service, admin } = startSingle({}, budgets);
  await admin.changeUsers({ type: "enableAuth", addRoot: true }, NOW);
  const settled = [put(service, "a"), service.reads.get("a", NOW)]
    .map((call) => call.catch(({ code }) => code));
  assertEquals([budgets.reads.used, budgets.unverified.used], [0, 0]);
  const root = { type: "user", name: "root", credential: 0 } as const;
  assertEquals(await service.reads.get("a", { ...NOW, caller: root }), null);
  const codes = new Set(await Promise.all(settled));
  assertEquals(codes, new Set(["AUTH_REQUIRED"]));
});

Deno.test("service: without authentication, a node that others can reach serves only root", async () => {
  const { service } = startSingle({ isExposed: true });
  await assertRefuses(() => put(service, "a"), "AUTH_REQUIRED");
  await assertRefuses(() => service.reads.get("a", NOW), "AUTH_REQUIRED");
  const user = { type: "user", name: "ann", credential: 0 } as const;
  const asUser = { ...NOW, caller: user };
  await assertRefuses(() => service.reads.get("a", asUser), "AUTH_REQUIRED");
  const root = { ...NOW, caller: { ...user, name: "root" } };
  assertEquals(await service.reads.get("a", root), null);
});

Deno.test("service: a watch ends when its user loses the permission in any way", async () => {
  const { service, admin } = startSingle();
  const root = { type: "user", name: "root", credential: 0 } as const;
  const change = (change: PlainUserChange) =>
    admin.changeUsers(change, { caller: root, timeoutMs: null });
  await change({ type: "enableAuth", addRoot: true });
  const [user, role, keys] = ["ann", "r", { key: "a", rangeEnd: "" }] as const;
  const losses: PlainUserChange[] = [
    { type: "revokePermission", role, ...keys },
    { type: "revokeRole", user, role },
    { type: "deleteRole", role },
    { type: "deleteUser", user },
  ];
  const codes: ErrorCode[] = [];
  for (const loss of losses) {
    await change({ type: "addRole", role }).catch(() => {});
    await change({ type: "addUser", user, password: null }).catch(() => {});
    await change({ type: "grantRole", user, role });
    const permission = { access: "read", ...keys } as const;
    await change({ type: "grantPermission", role, permission });
    const { promise: canceled, resolve } = Promise.withResolvers<DkvError>();
    service.watch({
      caller: { ...root, name: user },
      range: { start: "a", end: keyAfter("a") },
      fromRevision: 0,
      withPrevious: false,
      noPuts: false,
      noDeletes: false,
      hasRoom: () => true,
      deliver: () => true,
      cancel: resolve,
    });
    await change(loss);
    codes.push((await canceled).code);
  }
  assertEquals(codes, losses.map(() => "PERMISSION_DENIED"));
});

Deno.test("service: more shards don't let more callers without a permission wait", async () => {
  const budgets = new GroupBudgets(new GroupBudgets());
  const shards = [1, 2].map(() => startSingle({ isExposed: true }, budgets));
  const caller = { type: "user", name: "eve", credential: 0 } as const;
  const waitingIn = async (used: typeof shards) => {
    const gets = used.flatMap(({ service }) =>
      Array.from(
        { length: budgets.unverified.limit + 1 },
        () => service.reads.get("a", { ...NOW, caller }),
      )
    );
    const refused = Promise.allSettled(gets);
    const waiting = budgets.reads.used;
    await refused;
    return waiting;
  };
  const inOne = await waitingIn(shards.slice(1));
  assert(inOne > 0);
  assertEquals(await waitingIn(shards), inOne);
});

Deno.test("service: a replica that never got the data refuses stale reads", async () => {
  const { service, group } = servicesOf(newReplica(["n1", "n2", "n3"]));
  const stale = { ...NOW, allowStale: true, timeoutMs: 100 };
  const pages = service.reads.list({
    ...stale,
    range: ALL,
    limit: 0,
    keysOnly: false,
    reverse: false,
  });
  const refused = [service.reads.get("a", stale), pages.next()].map((read) =>
    assertRefuses(() => read, "NO_LEADER")
  );
  while (group.pending.reads > 0) {
    group.tick();
    runCycle(group);
  }
  await Promise.all(refused);
});

Deno.test("service: appends to a large value wait for memory, although their requests are small", async () => {
  const { service, group } = startSingle();
  const valueBytes = 1_000_000;
  await put(service, "a", valueBytes);
  const append = {
    type: "modify",
    key: "a",
    function: "append",
    encoding: "decimal",
    operand: Uint8Array.of(1),
    returnPrevious: false,
  } as const;
  const writes = Array.from(
    { length: 70 },
    () =>
      service.write({
        type: "transact",
        compares: [],
        then: [append],
        else: [],
      }, WRITE),
  );
  const { proposals } = group.pending;
  assert(
    proposals * valueBytes < LIMITS.unsentBytesMax,
    `${proposals} at once`,
  );
  await Promise.all(writes);
  assertEquals(group.store.keys.valueBytesOf("a"), valueBytes + writes.length);
});

Deno.test("service: a retry gets its result, although the write would now be refused", async () => {
  const { service, admin } = startSingle();
  const root = { type: "user", name: "root", credential: 0 } as const;
  const asRoot = { caller: root, timeoutMs: null };
  const change = (change: PlainUserChange) => admin.changeUsers(change, asRoot);
  const [user, role] = ["ann", "root"];
  await change({ type: "enableAuth", addRoot: true });
  await change({ type: "addUser", user, password: null });
  await change({ type: "grantRole", user, role });
  const write = (sequence: number) =>
    service.write(putRequest("a"), {
      caller: { ...root, name: user },
      timeoutMs: null,
      writeId: { client: "c", sequence, doneBelow: 1 },
    });
  const first = await write(1);
  await admin.setAlarm({ name: "full", isRaised: true }, asRoot);
  assertEquals(await write(1), first);
  await assertRefuses(() => write(2), "QUOTA_EXCEEDED");
  await change({ type: "revokeRole", user, role });
  assertEquals(await write(1), first);
  await assertRefuses(() => write(2), "PERMISSION_DENIED");
});

Deno.test("service: the keys of a lease never show a part of a delete", async () => {
  const group = singleGroup();
  const { service } = servicesOf(group);
  const cycled = <T>(result: Promise<T>) => {
    for (let count = 0; count < 10; count++) runCycle(group);
    return result;
  };
  const keptKeys = Array.from(
    { length: 3 * KEYS_PER_STEP },
    (_, at) => `k${at}`,
  );
  const deletedKeys = Array.from(
    { length: 2 * STEP_LIMITS.keysPerStep },
    (_, at) => `d${at}`,
  );
  await cycled(service.write(grant(1n, 60_000), WRITE));
  await cycled(
    Promise.all(
      [...keptKeys, ...deletedKeys].map((key) =>
        service.write(putRequest(key, "v", 1n), WRITE)
      ),
    ),
  );
  using views = service.gate.open(INSPECT, NOW);
  const deleted = service.write(delRange({ start: "d", end: "e" }), WRITE);
  for (let count = 0; !group.store.isPaused; count++) {
    assert(count < 10, "the delete doesn't pause");
    runCycle(group);
  }
  const steps = views.leases.withKeys(1n, () => 1);
  assertEquals(steps.next().done, false);
  await cycled(deleted);
  assertEquals([...allSteps(steps).pages()].flat(), keptKeys.sort());
});

Deno.test("service: reads of leases and TTLs count for the quota of requests, but renewals don't", async () => {
  const { service, admin } = startSingle();
  await service.write(grant(1n, 60_000), WRITE);
  await put(service, "a");
  const quota = { bytes: 0, keys: 0, requestsPerSecond: 1 };
  await admin.databaseChanges.change(
    { type: "setQuota", name: "default", quota },
    WRITE,
  );
  const often = (call: () => Promise<unknown>) => () =>
    Promise.all(Array.from({ length: 100 }, call));
  const reads = [
    () => service.reads.read(INSPECT, NOW, ({ leases }) => leases.ids()),
    () => service.reads.readNow(INSPECT, NOW, ({ leases }) => leases.get(1n)),
  ];
  for (const read of reads) await assertRefuses(often(read), "QUOTA_EXCEEDED");
  await often(() => service.write({ type: "keepAlive", lease: 1n }, WRITE))();
});

Deno.test("service: the occurrence of a schedule waits for room in the quota", async () => {
  let wallMs = 1_000_000;
  const { service, group } = startSingle({}, undefined, () => wallMs);
  const timing = { everyMs: 3_600_000, cron: "", timeZone: "", pileUp: true };
  const message = enqueue(QUEUE);
  await service.write(
    transact({ type: "schedule", name: "n", message, ...timing }),
    WRITE,
  );
  const messagesAfter = async (passedMs: number, keys: number) => {
    const quota = { keys, bytes: 0, requestsPerSecond: 0 };
    const change = { type: "setQuota", name: "default", quota } as const;
    await service.write({ type: "changeCatalogue", change }, WRITE);
    wallMs += passedMs;
    group.tick();
    runCycle(group);
    return group.store.queues.status(QUEUE, wallMs).ready;
  };
  assertEquals(await messagesAfter(timing.everyMs, 1), 0);
  assertEquals(await messagesAfter(60_000, 100), 1);
});
