/** Compares the closed names of a store with a model, through splits, restores and restarts. */

import { assert, assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { candidateKey } from "../../../proto/formats/lock_key.ts";
import {
  INITIAL_WIDTH,
  positionOfLatin1,
} from "../../../proto/formats/shard_layout.ts";
import type { CommandBatch } from "../../../proto/generated/entry.ts";
import { EMPTY_STATE, type Result, Store } from "../../../store.ts";
import type { Request } from "../../../store/command.ts";
import { sealKey, SEALS } from "../../../store/deletes/closed_tenants.ts";
import { prefixRange } from "../../../store/indexes/layout.ts";
import { checkRequest } from "../../../store/operations/table.ts";
import { childState, type InitialShard } from "../../../store/ownership.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { spaceNeedOf } from "../../../store/users/footprint.ts";
import { applyAtOnce } from "../../harness/store.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows } from "../fake_rows.ts";
import { listPage } from "../list_page.ts";
import {
  atomic,
  bytes,
  compact,
  del,
  enqueue,
  LIST,
  outcome,
  put,
  restoreSteps,
  setUntil,
  transact,
} from "../requests.ts";

const TENANTS = [
  "acme",
  "acme0",
  "x{acme}",
  "queue:mail",
  "user0",
  "user1",
  "user2",
  "user3",
];
const KEYS = ["", "a", "b/c"];
const CUT = INITIAL_WIDTH / 2;
const WHOLE = {
  range: { base: 1, start: 0, end: INITIAL_WIDTH },
  shardsMin: 1,
};
/** An erase of three keys takes two steps. */
const limits = { ...LIMITS, queryDeleteBatchKeys: 2 };

const erase = (tenant: string): Request => ({ type: "eraseTenant", tenant });
const reopen = (tenant: string): Request => ({ type: "reopenTenant", tenant });
const INDEX_OF_ACME: Request = {
  type: "createIndexes",
  indexes: [{
    prefix: "acme/",
    name: "n",
    fields: ["n"],
    unique: false,
    where: [],
  }],
};
const lock = (name: string) =>
  put(candidateKey({ name, lease: 1n, holder: "" }));

/** The rules in the log entries of two cluster versions. */
const VERSION_15 = { closesErasedTenants: true };
const VERSION_16 = { ...VERSION_15, keepsTenantsClosed: true };

class Shard {
  rows = new FakeRows();
  initial: InitialShard = WHOLE;
  store = this.load(EMPTY_STATE);
  stamp: Partial<CommandBatch>;

  constructor(stamp: Partial<CommandBatch> = VERSION_16) {
    this.stamp = stamp;
  }

  load(state = this.store.state): Store {
    const options = { state, limits, initialShard: this.initial };
    return this.store = new Store(this.rows, options);
  }

  apply(request: Request): Result {
    const { store } = this;
    const command = {
      origin: 1,
      id: 0,
      caller: TRUSTED,
      writeId: null,
      request,
    };
    const batch = {
      timeMs: 1,
      wallTimeMs: 1,
      commands: [command],
      ...this.stamp,
    };
    const entry = { index: store.appliedIndex + 1, term: 1, batch };
    return applyAtOnce(store, entry).results[0]!.result;
  }

  outcomes(...requests: Request[]): string[] {
    return requests.map((request) => outcome(this.apply(request)));
  }

  keys(prefix: string, revision = 0): string[] {
    return listPage(this.store, prefixRange(prefix), { ...LIST, revision })
      .entries.map(({ key }) => key);
  }

  compactAll(): void {
    this.apply(compact(this.store.revision));
    while (this.store.compactor.removeCompacted(100));
  }

  restore(): void {
    const revision = this.store.revision + 1;
    const steps = restoreSteps(this, { id: "copy", revision });
    this.initial = this.store.ownership.shard!;
    this.rows = new FakeRows();
    this.load(EMPTY_STATE);
    for (const step of steps) {
      assertEquals(this.outcomes({ type: "restore", step }), ["ok"]);
    }
  }

  /** Splits, goes on as one of the halves, and trims the other half. */
  split({ isChild }: { isChild: boolean }): void {
    this.apply({ type: "split", cut: CUT, child: 1, group: "g", founders: [] });
    if (isChild) {
      this.initial = { range: { ...WHOLE.range, start: CUT }, shardsMin: 2 };
      this.load(childState(this.store.state));
    }
    while (this.store.ownership.shard!.trimCursor !== null) {
      this.apply({ type: "trimShard", shardsMin: 2 });
    }
  }
}

/** Each way to give a tenant a key, a lock or a job. */
function additionsTo(tenant: string, key: string): Request[] {
  const message = enqueue(`${tenant}/team/queue:mail/`);
  const timing = { everyMs: 60_000, cron: "", timeZone: "", pileUp: false };
  return [
    put(key),
    transact(del("other"), transact(put(key))),
    transact(atomic(key, "1", { function: "append" })),
    transact({ type: "rename", from: "source", to: key }),
    lock(`${tenant}/l`),
    message,
    transact({ type: "schedule", name: "s", message, ...timing }),
  ];
}

/** A shard, and the names that must be closed in it. */
class World {
  readonly shard: Shard;
  /** For each closed name, the revision at which its erase has ended; Infinity until then. */
  readonly #closed = new Map<string, number>();
  readonly #random: Random;
  #tenants = TENANTS;

  constructor(random: Random, rules: Partial<CommandBatch>) {
    this.shard = new Shard(rules);
    this.#random = random;
  }

  /** Performs a random step, and returns a description of the step. */
  step(): string {
    const tenant = this.#random.pick(this.#tenants);
    const key = `${tenant}/${this.#random.pick(KEYS)}`;
    const state = this.#closed.has(tenant) ? "closed" : "open";
    const steps = this.#stepsFor(tenant, key);
    const name = this.#random.pick([
      ...Object.keys(steps),
      ...Array(6).fill("add"),
      "erase",
    ]);
    steps[name]!();
    for (const [tenant, revision] of this.#closed) {
      const { stamp, store } = this.shard;
      if (!stamp.keepsTenantsClosed && revision <= store.compactRevision) {
        this.#closed.delete(tenant);
      }
    }
    this.#check();
    return `${name} while ${state}`;
  }

  #stepsFor(tenant: string, key: string): Record<string, () => void> {
    const { shard, shard: { store } } = this;
    const closed = this.#closed, random = this.#random;
    const succeed = (request: Request) =>
      assertEquals(shard.outcomes(request), ["ok"]);
    const isFinal = shard.stamp.keepsTenantsClosed && closed.has(tenant);
    const revert = (transaction: ReturnType<typeof transact>) =>
      assertEquals(shard.outcomes({ type: "revert", transaction }), [
        isFinal ? "TENANT_ERASED" : "ok",
      ]);
    return {
      add() {
        succeed(put("source"));
        const expected = closed.has(tenant) ? "TENANT_ERASED" : "ok";
        assertEquals(shard.outcomes(random.pick(additionsTo(tenant, key))), [
          expected,
        ]);
      },
      delete: () => succeed(del(key)),
      erase() {
        const result = shard.apply(erase(tenant));
        assert(result.type === "eraseTenant");
        const isRepeated = (closed.get(tenant) ?? Infinity) < Infinity;
        if (isRepeated) assertEquals(result.deleted, 0);
        else if (result.more) closed.set(tenant, Infinity);
        else {
          closed.set(
            tenant,
            store.keys.get(sealKey(`${tenant}/`), 0)!.modRevision,
          );
        }
      },
      reopen() {
        succeed(reopen(tenant));
        closed.delete(tenant);
      },
      revert() {
        revert(transact(put(key)));
        if (!isFinal) closed.delete(tenant);
      },
      "revert without a put"() {
        const never = { key, relation: "less", version: 0 } as const;
        const spared = { ...transact(put(key)), compares: [never] };
        revert(transact(spared, del(`${tenant}/a0`)));
      },
      compact: () =>
        shard.apply(
          compact(random.between(store.compactRevision, store.revision)),
        ),
      restart: () => shard.load(),
      restore: () => random.chance(300) && shard.restore(),
      split: () => random.chance(300) && this.#split(),
    };
  }

  #split(): void {
    if (this.#tenants !== TENANTS) return;
    const isChild = this.#random.chance(500);
    this.shard.split({ isChild });
    this.#tenants = TENANTS.filter((tenant) =>
      positionOfLatin1(`${tenant}/`, 1) >= CUT === isChild
    );
  }

  #check(): void {
    const { shard } = this;
    const marked = shard.keys(SEALS).map((key) => key.slice(SEALS.length, -1));
    assertEquals(
      marked.filter((tenant) => !this.#tenants.includes(tenant)),
      [],
    );
    for (const tenant of this.#tenants) {
      // The comparison fails, so an open tenant stays as it is.
      const never = { key: "other", relation: "less", version: 0 } as const;
      const probe = { ...transact(put(`${tenant}/a`)), compares: [never] };
      const expected = this.#closed.has(tenant) ? "TENANT_ERASED" : "ok";
      assertEquals(shard.outcomes(probe), [expected], tenant);
      const opensAt = this.#closed.get(tenant) ?? Infinity;
      if (opensAt === Infinity) continue;
      assertEquals(shard.keys(`${tenant}/`), []);
      if (opensAt <= shard.store.compactRevision) continue;
      // A watch from the revision of the mark would see the changes of that revision.
      assertEquals(shard.keys(`${tenant}/`, opensAt - 1), []);
    }
  }
}

function checkWorlds(rules: Partial<CommandBatch>): void {
  const seen = new Set<string>();
  for (let seed = 1; seed <= 20; seed++) {
    const world = new World(new Random(seed, "closed tenants"), rules);
    for (let step = 0; step < 150; step++) seen.add(world.step());
  }
  assertEquals(seen.size, 2 * 10);
}

Deno.test("closed tenants: a name is closed from its erase until it is reopened", () => {
  checkWorlds(VERSION_16);
});

Deno.test("closed tenants: in cluster version 15, a name opens when its history ends, or its keys return", () => {
  checkWorlds(VERSION_15);
});

Deno.test("closed tenants: a name that is closed at the upgrade stays closed, and an opened name stays open", () => {
  const shard = new Shard(VERSION_15);
  shard.apply(erase("opened"));
  shard.compactAll();
  shard.apply(erase("closed"));
  shard.stamp = VERSION_16;
  shard.compactAll();
  assertEquals(shard.outcomes(put("opened/a"), put("closed/a")), [
    "ok",
    "TENANT_ERASED",
  ]);
});

Deno.test("closed tenants: a second erase that deletes something moves the mark behind its deletes", () => {
  const shard = new Shard(VERSION_15);
  // A closed tenant still takes indexes, which the second erase drops.
  assertEquals(shard.outcomes(erase("acme"), INDEX_OF_ACME), ["ok", "ok"]);
  const { revision: withIndex } = shard.store;
  assertEquals(
    shard.outcomes(erase("acme"), compact(withIndex), put("acme/a")),
    [
      "ok",
      "ok",
      "TENANT_ERASED",
    ],
  );
  const mark = shard.store.keys.get(sealKey("acme/"), 0)!;
  assertEquals(mark.modRevision, shard.store.revision);
});

Deno.test("closed tenants: in cluster version 15, an unfinished erase keeps the name closed, however old", () => {
  const shard = new Shard(VERSION_15);
  shard.outcomes(...KEYS.map((key) => put(`acme/${key}`)), erase("acme"));
  shard.compactAll();
  shard.restore();
  assertEquals(
    shard.outcomes(
      put("acme/a"),
      del("acme/b/c"),
      erase("acme"),
      put("acme/a"),
    ),
    ["TENANT_ERASED", "ok", "ok", "TENANT_ERASED"],
  );
  shard.compactAll();
  assertEquals(shard.outcomes(put("acme/a")), ["ok"]);
});

Deno.test("closed tenants: a schedule that an unfinished erase hasn't reached adds no job", () => {
  const shard = new Shard();
  const queues = ["acme/queue:z/", "globex/queue:z/"];
  const timing = { everyMs: 60_000, cron: "", timeZone: "", pileUp: false };
  for (const queue of queues) {
    shard.apply(
      transact({
        type: "schedule",
        name: "s",
        message: enqueue(queue),
        ...timing,
      }),
    );
  }
  shard.outcomes(...Array(1500).fill(enqueue("acme/queue:a/")), erase("acme"));
  shard.stamp = { ...shard.stamp, timeMs: 60_001, wallTimeMs: 60_001 };
  shard.apply(put("other"));
  assert([...shard.store.queues.names()].includes(queues[0]!));
  assertEquals(
    queues.map((queue) => !!shard.store.queues.message(queue, "s@60000")),
    [false, true],
  );
});

Deno.test("closed tenants: an undo of the erase is refused, but opened the name in cluster version 15", () => {
  const keys = [{ key: "acme/a", value: bytes("v"), lease: 0n }];
  for (
    const [rules, expected, left] of [
      [VERSION_16, "TENANT_ERASED", []],
      [VERSION_15, "ok", ["acme/a", "acme/b"]],
    ] as const
  ) {
    const shard = new Shard(rules);
    shard.apply(put("acme/a"));
    const undo = {
      type: "undo",
      revision: shard.store.revision + 1,
      keys,
    } as const;
    assertEquals(
      shard.outcomes(erase("acme"), put("acme/b"), undo, put("acme/b")),
      ["ok", "TENANT_ERASED", expected, expected],
    );
    assertEquals(shard.keys("acme/"), [...left]);
  }
});

Deno.test("closed tenants: keys, locks and queues that only have the tenant's name stay open", () => {
  const shard = new Shard();
  shard.outcomes(erase("acme"), erase("queue:mail"));
  const others = [
    put("acme"),
    put("x{acme}/a"),
    lock("acme"),
    enqueue("queue:mail/"),
  ];
  assertEquals(shard.outcomes(...others), Array(4).fill("ok"));
});

Deno.test("closed tenants: Deno KV's writes add no key, and its deletes go on", () => {
  const shard = new Shard();
  const mutations = [{ type: "delete", key: "k" }] as const;
  const deletion: Request = {
    type: "atomicWrite",
    database: "default",
    checks: [],
    mutations,
  };
  assertEquals(shard.outcomes(erase("denokv"), setUntil("k", 0), deletion), [
    "ok",
    "TENANT_ERASED",
    "ok",
  ]);
  assertEquals(shard.keys("denokv/"), []);
});

Deno.test("closed tenants: a mark takes no quota, keeps no restore out, and leaves no trace once it is reopened", () => {
  const shard = new Shard();
  shard.outcomes(put("acme/a"), erase("acme"));
  assertEquals(shard.store.usage.quotaKeys, 0);
  const { revision } = shard.store;
  shard.apply(erase("acme"));
  assertEquals(shard.store.revision, revision);
  shard.compactAll();
  shard.outcomes(reopen("acme"), put("other"));
  shard.compactAll();
  assertEquals([shard.rows.size, shard.store.usage.quotaKeys], [1, 1]);
  assert(!JSON.stringify(shard.store.state).includes("acme"));

  shard.outcomes(del("other"), erase("acme"));
  const [step] = restoreSteps(new Shard(), { id: "copy", revision: 100 });
  assertEquals(shard.outcomes({ type: "restore", step: step! }), ["ok"]);
  assertEquals(shard.store.usage.quotaKeys, 0);
});

Deno.test("closed tenants: full disks close and open names, and a compaction without room writes nothing", () => {
  assertEquals(spaceNeedOf(checkRequest(reopen("acme"), LIMITS)), "delete");
  const shard = new Shard(VERSION_15);
  shard.apply(put("acme/a"));
  shard.stamp = { ...shard.stamp, isFull: true, deleteBytesMax: 1 };
  assertEquals(shard.outcomes(erase("acme"), put("acme/a")), [
    "ok",
    "TENANT_ERASED",
  ]);
  shard.stamp = { ...shard.stamp, isExpiryPaused: true };
  const { position } = shard.store.state;
  shard.compactAll();
  assertEquals(shard.store.state.position, position);
  assertEquals(shard.outcomes(put("acme/a")), ["ok"]);
});

Deno.test("closed tenants: the erase in a log entry of cluster version 14 closes no name", () => {
  const shard = new Shard({});
  assertEquals(shard.outcomes(erase("acme"), put("acme/a")), ["ok", "ok"]);
  assertEquals(shard.keys(SEALS), []);
});
