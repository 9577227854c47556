import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { ReplicaCounts } from "../../../cluster/replicas/replica_counts.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";

/** A store that has one more key whenever it is counted. */
class FakeReplica {
  appliedIndex = 1;
  isPaused = false;
  state = EMPTY_STATE;
  readonly usage = this;
  historyBytes = 0;
  isHalted = false;
  isRoused = false;
  error: Error | null = null;
  readonly rows = {
    file: { damage: new DkvError("DATA_CORRUPT", "A page"), failure: null },
    searchTimeline: () => ({ before: null, after: null }),
  };
  readonly counts: ReplicaCounts = new ReplicaCounts({
    store: () => this,
    rows: this.rows,
    quotaBytes: () => 0,
    jobBytes: () => 0,
    oldestHold: () => undefined,
    isHalted: () => this.isHalted,
    rouse: () => this.isRoused = true,
  });
  #keys = 0;

  get contents() {
    if (this.error !== null) throw this.error;
    return { keys: ++this.#keys, messages: 0 };
  }

  largestShardKey(): never {
    throw this.error;
  }

  keysAt(appliedIndex: number): number {
    this.appliedIndex = appliedIndex;
    return this.counts.contents.keys;
  }
}

Deno.test("replica counts: read neither an unchanged nor a closed file", () => {
  const replica = new FakeReplica();
  assertEquals([1, 1, 2].map((index) => replica.keysAt(index)), [1, 1, 2]);
  replica.isHalted = true;
  assertEquals(replica.keysAt(3), 2);
});

Deno.test("replica counts: leave damage to the replica's tick, and hide no other error", () => {
  const replica = new FakeReplica();
  replica.keysAt(1);
  replica.error = replica.rows.file.damage;
  assertEquals([replica.keysAt(2), replica.isRoused], [1, true]);
  assertEquals(replica.counts.largestShardKey(), undefined);
  replica.error = new TypeError();
  assertThrows(() => replica.keysAt(3), TypeError);
});
