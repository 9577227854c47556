import { assertEquals, assertLess, assertMatch } from "@std/assert";
import { defaultSettings } from "../harness/settings.ts";
import { LIMITS, MIB } from "../../base/limits.ts";
import { Logger } from "../../base/log.ts";
import { NodeResources } from "../../base/resources.ts";
import { NodeMemory } from "../../cluster/node_memory.ts";

/** A process in a container of 512 MiB. */
class FakeProcess {
  readonly bytesMax = 512 * MIB;
  readonly heapBytesMax = 4096 * MIB;
  liveMib = 100;
  garbageMib = 0;
  /** Freed, but not returned to the kernel. */
  keptMib = 0;
  collections = 0;

  usage() {
    const heapUsed = (this.liveMib + this.garbageMib) * MIB;
    return {
      rss: (100 + this.keptMib) * MIB + heapUsed,
      heapUsed,
      external: 0,
    };
  }

  collectGarbage(): void {
    this.garbageMib = 0;
    this.collections++;
  }
}

function memoryOf(process: FakeProcess): NodeMemory {
  const logger = new Logger({ node: "n", level: "error", format: "text" });
  return new NodeMemory({ settings: defaultSettings(), process, logger });
}

/** Half a second of a node. */
function run(memory: NodeMemory): void {
  for (let count = 0; count < 10; count++) memory.tick();
  memory.measure([]);
}

Deno.test("node memory: the index and the budgets leave room in a small container", () => {
  const process = new FakeProcess();
  const { requestBytes, unsentBytes, sortedKeyBytes } = new NodeResources(
    undefined,
    process.bytesMax,
  );
  assertLess(
    memoryOf(process).indexBytesMax + requestBytes.limit + unsentBytes.limit +
      sortedKeyBytes.limit,
    process.bytesMax / 2,
  );
  assertLess(
    LIMITS.commandBytesMax,
    new NodeResources(undefined, 1).requestBytes.limit,
  );
});

Deno.test("node memory: garbage is collected, and causes no refusals", () => {
  const process = new FakeProcess();
  const memory = memoryOf(process);
  for (let count = 0; count < 100; count++) {
    process.garbageMib += 20;
    run(memory);
    assertEquals(memory.refusal, null);
    assertLess(process.usage().rss, process.bytesMax);
  }
  assertLess(process.collections, 20);
});

Deno.test("node memory: memory that the C library keeps for reuse causes no refusals", () => {
  const process = Object.assign(new FakeProcess(), { keptMib: 280 });
  const memory = memoryOf(process);
  run(memory);
  assertEquals(memory.refusal, null);
});

Deno.test("node memory: a node refuses writes before it is killed, until memory is free again", () => {
  const process = new FakeProcess();
  const memory = memoryOf(process);
  while (memory.refusal === null) {
    process.liveMib += 10;
    assertLess(process.usage().rss, process.bytesMax);
    run(memory);
  }
  assertMatch(memory.refusal, new RegExp(`${process.bytesMax}`));
  assertEquals(memory.isMarginUsedUp, false);
  process.liveMib += LIMITS.listenerMarginBytes / MIB;
  run(memory);
  assertEquals(memory.isMarginUsedUp, true);
  process.liveMib -= 100;
  process.garbageMib += 100;
  for (let count = 0; count < 40; count++) run(memory);
  assertEquals(memory.refusal, null);
});

Deno.test("node memory: listeners have a margin beyond the limit of the indexes", () => {
  const memory = memoryOf(new FakeProcess());
  const isUsedUpBy = (excessBytes: number) => {
    const indexBytes = memory.indexBytesMax + excessBytes;
    memory.measure([{
      indexBytes,
      indexWork: { isUnfinished: false, dropBytes: 0 },
      removeRowsFrom() {},
    }]);
    return memory.isMarginUsedUp;
  };
  const margin = LIMITS.listenerMarginBytes;
  assertEquals([margin - 1, margin, -1].map(isUsedUpBy), [false, true, false]);
});

Deno.test("node memory: the headroom has room for a step of each replica that builds an index, and for its drop", () => {
  const memory = memoryOf(new FakeProcess());
  assertEquals(memory.indexBytesMax, 80 * MIB);
  const hasHeadroom = (builds: number, mib: number) =>
    memory.hasHeadroom(
      Array(builds).fill({
        indexBytes: 0.75 * mib * MIB / builds,
        indexWork: { isUnfinished: true, dropBytes: 0.25 * mib * MIB / builds },
      }),
    );
  for (const [builds, mib] of [[1, 72], [16, 64], [256, 40]] as const) {
    assertEquals([hasHeadroom(builds, mib - 1), hasHeadroom(builds, mib)], [
      true,
      false,
    ]);
  }
});
