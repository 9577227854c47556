/**
 * In a simulated cluster, the leader ends a backlog of the expiry so soon that few writes meet an
 * expired key. This test makes logs in which most writes do, and compares the oracle with a store.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { LIMITS } from "../../base/limits.ts";
import { toAppliedEntry } from "../../cluster/disk/applied_entry.ts";
import { EMPTY_STATE, type Result } from "../../store.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import {
  encodeCommand,
  encodeCommandBatch,
  type Request,
} from "../../store/command.ts";
import { View } from "../../store/reads/view.ts";
import { forEachSeed, SEED } from "../harness/seed.ts";
import { FakeRows } from "../store/fake_rows.ts";
import { answerOf } from "../store/indexes/index_model.ts";
import { IndexWorker } from "../store/indexes/index_worker.ts";
import { delBatch, put, setUntil } from "../store/requests.ts";
import { isSameEntry, listAll } from "./checks/states.ts";
import { anyWrite } from "./denokv_writes.ts";
import { isSameResult } from "./history.ts";
import { type Applied, Oracle } from "./oracle.ts";
import { Random } from "./random.ts";
import { applyAtOnce, loadStore } from "../harness/store.ts";

const ENTRIES = 300;

class Run {
  readonly oracle = new Oracle({ hasIndexes: true });
  readonly #store = loadStore(new FakeRows(), EMPTY_STATE, LIMITS);
  readonly #random: Random;
  readonly #worker: IndexWorker;
  #timeMs = 0;
  #wallTimeMs = 1_000_000;
  #commands = 0;

  constructor(seed: number) {
    this.#random = new Random(seed, "backlogs");
    this.#worker = new IndexWorker(this.#random);
  }

  step(): void {
    const random = this.#random;
    const isExpiryPaused = random.chance(200);
    const elapsedMs = random.below(isExpiryPaused ? 1000 : 50);
    this.#timeMs += elapsedMs;
    this.#wallTimeMs += random.chance(20) ? -500 : elapsedMs;
    // Without room for deletes, the leader refuses all writes.
    const requests = Array.from(
      { length: random.below(4) },
      () => isExpiryPaused ? this.#withoutWrite() : this.#request(),
    );
    this.#apply(requests, isExpiryPaused);
    this.#query();
  }

  /** Applies an entry with this time of day, on disks that have room. */
  applyAt(wallTimeMs: number, ...requests: Request[]): void {
    this.#wallTimeMs = wallTimeMs;
    this.#apply(requests, false);
  }

  #withoutWrite(): Request {
    const random = this.#random;
    if (random.chance(200)) return { type: "expire" };
    return { type: "keepAlive", lease: BigInt(random.between(1, 3)) };
  }

  #request(): Request {
    const random = this.#random;
    const lease = BigInt(random.between(1, 3));
    const ttlMs = random.between(1, 1000);
    const request = this.#worker.nextWrite(this.oracle.model.now, lease);
    switch (random.below(12)) {
      case 0:
        return this.#withoutWrite();
      case 1:
        return random.chance(800)
          ? { type: "grant", lease, ttlMs }
          : { type: "revoke", lease };
      case 2:
        return anyWrite(random, this.#wallTimeMs - 1000);
      case 3:
        return { type: "advanceIndexes" };
      case 4:
        return random.chance(200)
          ? delBatch({ start: "u/1", end: "u/3" })
          : { ...put(`u/${random.below(5)}`), ttlMs };
      default:
        return request.type === "put" && request.lease === 0n
          ? { ...request, ttlMs }
          : request;
    }
  }

  #apply(requests: readonly Request[], isExpiryPaused: boolean): void {
    const { oracle } = this;
    const commands = requests.map((request) => {
      const id = ++this.#commands;
      const caller = TRUSTED;
      return encodeCommand({ origin: 1, id, caller, writeId: null, request });
    });
    const stamp = { wallTimeMs: this.#wallTimeMs, isExpiryPaused };
    const data = encodeCommandBatch(this.#timeMs, commands, stamp);
    const index = oracle.index + 1;
    const entry = { index, term: 1, type: "batch", data } as const;
    const expected: Applied[] = [];
    oracle.onApplied = (applied) => expected.push(applied);
    oracle.commit(entry);
    const { results } = applyAtOnce(this.#store, toAppliedEntry(entry));
    for (const [at, { result }] of results.entries()) {
      assertSameResult(result, expected[at]!);
    }
    assertEquals(this.#store.revision, oracle.revision, `at index ${index}`);
    const range = { start: "", end: null };
    const entries = listAll(this.#store, { range, revision: 0 });
    const { now } = oracle.model;
    assertEquals(entries.map(({ key }) => key), [...now.keys()].sort());
    assert(entries.every((entry) => isSameEntry(entry, now.get(entry.key)!)));
    oracle.indexes!.checkStore(this.#store);
  }

  /** The worker's later transactions compare with the answer. */
  #query(): void {
    const { model, indexes } = this.oracle;
    if (model.hidden.length > 0) return;
    const request = this.#worker.nextQuery();
    const answer = answerOf(request, new View(() => this.#store));
    indexes!.checkAnswer(request, { answer, revision: model.revision });
    this.#worker.answered(request, answer);
  }
}

function assertSameResult(result: Result, expected: Applied): void {
  if (isSameResult(expected, result)) return;
  assertEquals(result, expected.result, `at index ${expected.index}`);
}

Deno.test("oracle: after a pause of the expiry, no command sees an expired key or lease", () => {
  const counted = new Set<string>();
  forEachSeed([SEED + 1, SEED + 2], (seed) => {
    const run = new Run(seed);
    for (let count = 0; count < ENTRIES; count++) run.step();
    for (const what of run.oracle.counts.keys()) counted.add(what);
  });
  for (const what of ["commands in a backlog", "leases ended late"]) {
    assert(counted.has(what), what);
  }
});

Deno.test("oracle: a key that was written after its deadline stays expired when the clocks are set back", () => {
  const run = new Run(SEED);
  const keys = () => [...run.oracle.model.now.keys()];
  run.applyAt(1000, setUntil("late", 900));
  assertEquals(keys(), ["denokv/default/late"]);
  // Until the end of this entry, the second key would count as expired, so its write must wait.
  run.applyAt(500, setUntil("early", 800));
  assertEquals(keys(), []);
  run.applyAt(500, setUntil("early", 800));
  assertEquals(keys(), ["denokv/default/early"]);
  run.applyAt(800);
  assertEquals(keys(), []);
});
