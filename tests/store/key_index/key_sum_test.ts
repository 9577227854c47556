import { assertEquals, assertGreater, assertMatch } from "@std/assert";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { bookkeepingKey } from "../../../proto/formats/bookkeeping.ts";
import { leaseOfDeadline } from "../../../proto/formats/deadline.ts";
import { KINDS } from "../../../store/key_index/derived_keys.ts";
import { KeyIndex } from "../../../store/key_index/key_index.ts";
import { FILTER_OFFSETS } from "../../../store/lsm/branch.ts";
import { PageBatch } from "../../../store/lsm/page_file.ts";
import { SegmentWriter } from "../../../store/lsm/segment_writer.ts";
import type { NewItem } from "../../../store/lsm/stored_item.ts";
import { isPut } from "../../../store/lsm/version.ts";
import { plantMergeDefect } from "../../harness/merge_defect.ts";
import { Random } from "../../sim/random.ts";
import { FakePageRows } from "../fake_page_rows.ts";

const ENTRY = bookkeepingKey("indexEntry", "id");
const KEYS = Array.from(
  { length: 120 },
  (_, at) => at % 2 === 0 ? `key${at}` : `${ENTRY}value${at}\0key${at}`,
);
const LEASES = [0n, 7n, leaseOfDeadline(1000)];

/** A key index that gets random puts, deletes and renewals. */
class Scene {
  readonly rows = new FakePageRows();
  index = allSteps(KeyIndex.open(this.rows));
  readonly #random = new Random(1);
  #revision = 0;

  write(count: number, keys = KEYS): void {
    const random = this.#random;
    for (let done = 0; done < count; done++) {
      const key = random.pick(keys);
      const old = this.index.get(key);
      const revision = ++this.#revision;
      const exists = old !== undefined && isPut(old);
      const isDelete = exists && random.below(3) === 0;
      if (old?.lease === LEASES[2] && random.below(2) === 0) {
        this.index.renew(old!, leaseOfDeadline(1000 + revision));
      } else {
        this.index.append({
          key,
          modRevision: revision,
          position: revision,
          version: isDelete ? 0 : 1,
          createRevision: isDelete ? 0 : revision,
          valueBytes: 0,
          lease: isDelete ? 0n : random.pick(LEASES),
        }, old);
      }
      while (this.index.mergeIfBehind());
    }
  }

  /** Merges the memtables into runs. */
  flush(): void {
    this.index.flushMemtables();
    while (this.index.mergeAhead());
  }

  restart(): void {
    this.rows.share.release();
    this.index = allSteps(KeyIndex.open(this.rows));
  }

  check(): string | null {
    allSteps(this.index.check());
    return this.index.fault;
  }
}

Deno.test("key sum: a sound index passes, while writes, merges and other checks go on", () => {
  const scene = new Scene();
  for (let round = 0; round < 2; round++) {
    scene.write(300);
    scene.restart();
    let steps = 0;
    for (const _step of scene.index.check()) {
      scene.write(2);
      if (++steps === 10) assertEquals(scene.check(), null);
    }
    assertGreater(steps, 10);
    assertEquals(scene.index.fault, null);
  }
});

Deno.test("key sum: a restore that removes all keys during a check doesn't fail the check", () => {
  const scene = new Scene();
  scene.write(300);
  const steps = scene.index.check();
  steps.next();
  scene.rows.clear();
  scene.index.clear();
  scene.write(50);
  allSteps(steps);
  assertEquals([scene.index.fault, scene.check()], [null, null]);
});

/** Drops the first existing key with this prefix. */
const lose = (prefix: string) => (item: NewItem) => {
  const newest = item.versions[0]!;
  return isPut(newest) && newest.key.startsWith(prefix) ? null : item;
};

const DEFECTS: Record<string, (item: NewItem) => NewItem | null> = {
  "loses a key": lose("key"),
  "loses an index entry": lose(ENTRY),
  "loses a deadline": lose(KINDS.deadline),
  "loses the minute of a deadline": lose(KINDS.minute),
  "loses a key of a lease": lose(KINDS.leased),
  "loses a renewal": lose(KINDS.renewal),
  "brings a deleted key back": (item) => {
    const [newest] = item.versions;
    return item.existed && !isPut(newest!) && newest!.position > 0
      ? null
      : item;
  },
  "points to another row": (item) => {
    const [newest, ...older] = item.versions;
    if (!isPut(newest!) || newest!.position === 0) return item;
    const moved = { ...newest!, position: newest!.position + 1 };
    return { ...item, versions: [moved, ...older] };
  },
  "leaves a key out of the counts": (item) =>
    item.existed ? item : { ...item, existed: true },
};

for (const [what, change] of Object.entries(DEFECTS)) {
  Deno.test(`key sum: finds a merge that ${what}, and remembers the fault`, () => {
    const scene = new Scene();
    scene.write(200);
    assertEquals(scene.check(), null);
    using defect = plantMergeDefect(change);
    for (let round = 0; round < 100 && defect.strikes === 0; round++) {
      scene.write(5);
      scene.flush();
    }
    assertEquals(defect.strikes, 1);
    const fault = scene.check();
    assertMatch(fault ?? "", /./);
    scene.restart();
    assertEquals(scene.index.fault, fault);
  });
}

Deno.test("key sum: a lost key still shows after a write has created that key again", () => {
  const scene = new Scene();
  scene.write(1, ["lost"]);
  using _defect = plantMergeDefect(lose("lost"));
  scene.write(100);
  scene.flush();
  assertEquals(scene.index.get("lost"), undefined);
  scene.write(1, ["lost"]);
  assertMatch(scene.check() ?? "", /other keys/);
});

Deno.test("key sum: a slow check doesn't clear a fault that a later check has found", () => {
  const scene = new Scene();
  scene.write(200);
  scene.write(1, ["\xff".repeat(30)]);
  const slow = scene.index.check();
  slow.next();
  using defect = plantMergeDefect(lose("\xff".repeat(30)));
  scene.write(200);
  scene.flush();
  assertEquals(defect.strikes, 1);
  const fault = scene.check();
  allSteps(slow);
  assertMatch(fault ?? "", /./);
  assertEquals(scene.index.fault, fault);
});

Deno.test("key sum: a check ends although a log grows faster than the check reads", () => {
  const scene = new Scene();
  let lines = 0;
  const append = () => scene.write(1, [`log/${1e6 + lines++}`]);
  while (lines < 50) append();
  for (const _step of scene.index.check()) {
    for (let count = 0; count < 10; count++) append();
    // Each list of derived keys grows while the check reads the lists after it.
    assertGreater(10_000, lines);
  }
  assertEquals(scene.index.fault, null);
});

for (const [name, offset] of Object.entries(FILTER_OFFSETS)) {
  Deno.test(`key sum: finds a Bloom filter that lacks its ${name}`, () => {
    const { finish } = SegmentWriter.prototype;
    const { add } = PageBatch.prototype;
    const pages = new Map<number, Uint8Array>();
    using stack = new DisposableStack();
    stack.defer(() => {
      SegmentWriter.prototype.finish = finish;
      PageBatch.prototype.add = add;
    });
    PageBatch.prototype.add = function (data) {
      const id = add.call(this, data);
      pages.set(id, data);
      return id;
    };
    SegmentWriter.prototype.finish = function () {
      const segment = finish.call(this);
      if (segment !== null) pages.get(segment.child.page + offset)!.fill(0);
      return segment;
    };
    const scene = new Scene();
    for (const key of KEYS) scene.write(1, [key]);
    scene.flush();
    assertMatch(scene.check() ?? "", /lookup/);
  });
}
