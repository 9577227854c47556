/** The read gate of a shard around its split. The test runs the replica's cycles by hand. */

import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { allSteps } from "../../base/resources/scheduler.ts";
import { readAccess } from "../../cluster/group/read_gate.ts";
import { INITIAL_WIDTH, ownerOf } from "../../proto/formats/shard_layout.ts";
import { gateOf } from "../../service/gate.ts";
import type { Request } from "../../store/command.ts";
import { readOf } from "../../store/range.ts";
import { type Caller, TRUSTED } from "../../store/users/caller.ts";
import { runCycle } from "../cluster/group/cycle.ts";
import { ALL, put } from "../store/requests.ts";
import { newReplica, servicesOf } from "./single.ts";

const CUT = INITIAL_WIDTH / 2;
const KEYS = ["ann", "bob", "cat", "dan", "eve", "fay", "gus", "hal"];
const OWN_KEYS = KEYS.filter((key) =>
  ownerOf(key, { base: 1, cuts: [CUT] }) === 0
);
const STALE: Caller = { type: "anonymous", knownShards: 1 };
const CURRENT: Caller = { type: "anonymous", knownShards: 2 };

/** The only shard of a database, with `KEYS`. `listSplit` puts its split into the catalogue. */
function startShard() {
  const range = { base: 1, start: 0, end: INITIAL_WIDTH };
  const group = newReplica(["n1"], { initialShard: { range, shardsMin: 1 } });
  while (group.core.role !== "leader") {
    group.tick();
    runCycle(group);
  }
  let listed = { groups: [group.id], cuts: [] as number[] };
  const gate = gateOf(group, {
    database: "events",
    admission: servicesOf(group).service.admission,
    countRead() {},
    catalogue: () => ({ database: () => listed }),
  });
  const runUntil = (isDone: () => boolean) => {
    for (let cycles = 0; !isDone(); cycles++) {
      assert(cycles < 100, "the replica makes no progress");
      runCycle(group);
    }
  };
  const write = (request: Request) => {
    let isSettled = false;
    const settle = () => isSettled = true;
    group.requests.propose(request, {
      caller: TRUSTED,
      timeoutMs: null,
      writeId: null,
      settle,
    });
    runUntil(() => isSettled);
  };
  for (const key of KEYS) write(put(key));
  return {
    group,
    gate,
    write,
    listSplit: () => listed = { groups: [group.id, "g2"], cuts: [CUT] },
    split: () =>
      write({ type: "split", cut: CUT, child: 1, group: "g2", founders: [] }),
  };
}

Deno.test("gate: a stale read waits while the replica lacks a listed split", () => {
  const { gate, listSplit, split } = startShard();
  /** Whether a single read and a read of a batch pass the gate without a cycle of the replica. */
  const passAtOnce = () => {
    const passed: string[] = [];
    const limits = { timeoutMs: null };
    const reader = { caller: CURRENT, allowStale: true, ...limits };
    gate.wait(readAccess(ALL), reader, () => passed.push("single"));
    const batched = { target: OWN_KEYS[0]!, request: reader, ...limits };
    gate.waitForBatch([batched], CURRENT, () => passed.push("batch"));
    return [...passed];
  };
  assertEquals(passAtOnce(), ["single", "batch"]);
  listSplit();
  assertEquals(passAtOnce(), []);
  split();
  assertEquals(passAtOnce(), ["single", "batch"]);
});

Deno.test("gate: a stale read catches up only for a revision that the replica lacks", () => {
  const { group, gate, write } = startShard();
  const passed: number[] = [];
  for (const ahead of [1, 0]) {
    const revision = group.store.revision + ahead;
    const request = { allowStale: true, revision };
    const read = { ...request, caller: TRUSTED, timeoutMs: null };
    const pass = () => passed.push(ahead);
    gate.wait(readAccess(ALL), read, pass);
    gate.waitForBatch([{ ...read, target: "ann", request }], TRUSTED, pass);
  }
  assertEquals(passed, [0, 0]);
  write(put("ann"));
  assertEquals(passed, [0, 0, 1, 1]);
});

Deno.test("gate: views from before a split keep their keys, and refuse the newest state", () => {
  const { gate, split } = startShard();
  using views = gate.open(readAccess(ALL), { caller: STALE });
  const { history } = views;
  split();
  assertEquals(allSteps(views.keys.count(ALL)), KEYS.length);
  const query = { range: ALL, fromRevision: 1, toRevision: 0, limit: 10 };
  for (
    const read of [
      () => allSteps(history.diff({ ...query, wallMs: 0 })),
      () => views.queues,
      () => views.leases.find(1n),
    ]
  ) assertEquals(assertThrows(read, DkvError).code, "WRONG_SHARD");
});

Deno.test("gate: a transaction sees no foreign keys at a revision before the trimming", () => {
  const { group, gate, split, write } = startShard();
  const { revision } = group.store;
  split();
  while (group.store.ownership.shard!.trimCursor !== null) {
    write({ type: "trimShard", shardsMin: 2 });
  }
  const operation = readOf(ALL, { revision });
  const access = { type: "return", selection: operation } as const;
  using views = gate.open(access, { caller: CURRENT });
  const query = { operation, at: views.keys.pointOf(revision) };
  const { count } = allSteps(views.keys.newReader().select(query));
  assertEquals(count, OWN_KEYS.length);
});
