import { assertEquals, assertLess, assertMatch } from "@std/assert";
import { LIMITS, MIB } from "../../../base/limits.ts";
import { Logger } from "../../../base/monitoring/log.ts";
import { NodeResources } from "../../../base/resources/resources.ts";
import {
  keyIndexBytesMax,
  NodeMemory,
} from "../../../cluster/resources/node_memory.ts";
import { IndexMemory, MemoryShare } from "../../../store/lsm/memory.ts";
import { headBytes } from "../../../store/queues/head.ts";
import { needs } from "../../harness/needs.ts";

/** A process in a container of 512 MiB. */
class FakeProcess {
  readonly bytesMax = 512 * MIB;
  readonly heapBytesMax = 4096 * MIB;
  readonly keyIndexes: IndexMemory = new IndexMemory(keyIndexBytesMax(this));
  headBytes = 0;
  liveMib = 100;
  garbageMib = 0;
  /** Freed, but not returned to the kernel. */
  keptMib = 0;
  collections = 0;

  usage() {
    const heapUsed = (this.liveMib + this.garbageMib) * MIB;
    const external = this.keyIndexes.bytes + this.keyIndexes.values.bytes;
    return {
      rss: (100 + this.keptMib) * MIB + heapUsed + external,
      heapUsed,
      external,
    };
  }

  fillCache(): void {
    const share = new MemoryShare(this.keyIndexes);
    const page = new DataView(new ArrayBuffer(MIB));
    for (let id = 0; id < 200; id++) share.cache(id, page, { isUsed: true });
  }

  collectGarbage(): void {
    this.garbageMib = 0;
    this.collections++;
  }
}

function memoryOf(process: FakeProcess): NodeMemory {
  const logger = new Logger({ node: "n", level: "error", format: "text" });
  return new NodeMemory({
    headBytes: () => process.headBytes,
    replicaCount: () => 0,
    keyIndexes: process.keyIndexes,
    process,
    logger,
  });
}

/** Half a second of a node. */
function run(memory: NodeMemory): void {
  for (let count = 0; count < 10; count++) memory.tick();
  memory.measure();
}

Deno.test("node memory: the index and the budgets leave room in a small container", () => {
  const process = new FakeProcess();
  const { requestBytes, unsentBytes, sortedKeyBytes } = new NodeResources(
    undefined,
    process.bytesMax,
  );
  assertLess(
    process.keyIndexes.bytesMax + requestBytes.limit + unsentBytes.limit +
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

Deno.test("node memory: a little garbage causes no refusals, even just below the limit", () => {
  const process = Object.assign(new FakeProcess(), { liveMib: 335 });
  const memory = memoryOf(process);
  for (let count = 0; count < 100; count++) {
    process.garbageMib += 5;
    run(memory);
    assertEquals(memory.refusal, null);
  }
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
    process.liveMib += 5;
    assertLess(process.usage().rss, process.bytesMax);
    run(memory);
  }
  assertMatch(memory.refusal.text, new RegExp(`${process.bytesMax}`));
  assertEquals(memory.refusal.isMarginUsedUp, false);
  process.liveMib += LIMITS.listenerMarginBytes / MIB;
  run(memory);
  assertEquals(memory.refusal.isMarginUsedUp, true);
  process.liveMib -= 100;
  process.garbageMib += 100;
  for (let count = 0; count < 40; count++) run(memory);
  assertEquals(memory.refusal, null);
});

Deno.test("node memory: a full cache causes no refusals, and gives way to other data", () => {
  const process = new FakeProcess();
  const memory = memoryOf(process);
  const cacheWith = (use: { liveMib: number; keptMib: number }) => {
    Object.assign(process, use);
    for (let count = 0; count < 3; count++) {
      process.fillCache();
      run(memory);
      assertEquals(memory.refusal, null);
    }
    const { bytes, bytesMax } = memory.keyIndexes;
    return bytes > bytesMax / 2 ? "full" : "small";
  };
  assertEquals(cacheWith({ liveMib: 150, keptMib: 150 }), "full");
  assertEquals(cacheWith({ liveMib: 320, keptMib: 0 }), "small");
  assertEquals(cacheWith({ liveMib: 200, keptMib: 0 }), "full");
});

Deno.test("node memory: cached values cause no refusals, and give way at the first measurement", () => {
  const process = new FakeProcess();
  const memory = memoryOf(process);
  const { values } = process.keyIndexes;
  const file = values.forFile(), value = new Uint8Array(16_000);
  const valueMibWith = (use: { liveMib: number; keptMib: number }) => {
    Object.assign(process, use);
    return [0, 1].map(() => {
      for (let position = 0; position < 7000; position++) {
        file.add(position, value);
      }
      run(memory);
      assertEquals(memory.refusal, null);
      return Math.floor(values.bytes / MIB);
    });
  };
  // The values don't count as data that the node must keep.
  assertEquals(valueMibWith({ liveMib: 150, keptMib: 150 }), [80, 80]);
  assertEquals(valueMibWith({ liveMib: 330, keptMib: 0 }), [10, 10]);
  assertEquals(valueMibWith({ liveMib: 200, keptMib: 0 }), [10, 80]);
});

Deno.test("node memory: messages have a limit, with a headroom below it and a margin above it", () => {
  const process = new FakeProcess();
  const memory = memoryOf(process);
  const stateAt = (mib: number) => {
    process.headBytes = mib * MIB;
    run(memory);
    const { refusal, messageRefusal, hasHeadroom } = memory;
    assertEquals(refusal, null);
    if (messageRefusal === null) return hasHeadroom ? "free" : "headroom";
    return messageRefusal.isMarginUsedUp ? "full" : "margin";
  };
  assertEquals([71, 72, 79, 80, 91, 92, 0].map(stateAt), [
    "free",
    "headroom",
    "headroom",
    "margin",
    "margin",
    "full",
    "free",
  ]);
});

needs(["read"], "node memory: docs/limits.md has the right figures", () => {
  const page = Deno.readTextFileSync(
    new URL("../../../docs/limits.md", import.meta.url),
  ).replace(/\s+/g, " ");
  const processOf = (mib: number) =>
    Object.assign(new FakeProcess(), { bytesMax: mib * MIB });
  const cacheMibOf = (mib: number) => keyIndexBytesMax(processOf(mib)) / MIB;
  const messageBytes = (id: string) => headBytes({ id, orderingKey: "" });
  /** To two significant digits, for messages with UUIDs. */
  const messagesOf = (mib: number) => {
    const count = memoryOf(processOf(mib)).headBytesMax /
      messageBytes(crypto.randomUUID());
    return Number(count.toPrecision(2));
  };
  const statements = [
    `256 MiB, leaves only ${cacheMibOf(256)} MiB for the cache`,
    `a quarter of the memory above ${2048 - 4 * cacheMibOf(2048)} MiB`,
    `${messageBytes("")} bytes, its id and its ordering key`,
    `holds about ${messagesOf(512).toLocaleString("en")} messages`,
    `2 GiB about ${messagesOf(2048) / 1e6} million`,
    `${LIMITS.leasesMax.toLocaleString("en")} in a database or shard`,
    `up to ${LIMITS.groupCacheBytes / MIB} MiB of cache`,
    "seven eighths of its memory",
  ];
  assertEquals(statements.filter((text) => !page.includes(text)), []);
  const refusesAt = (rssMib: number) => {
    const memory = memoryOf(
      Object.assign(new FakeProcess(), { liveMib: rssMib - 100 }),
    );
    for (let count = 0; count < 3; count++) run(memory);
    return memory.refusal !== null;
  };
  assertEquals([7 / 8 * 512 - 1, 7 / 8 * 512].map(refusesAt), [false, true]);
});
