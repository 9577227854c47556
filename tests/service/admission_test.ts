/**
 * Reads of keys that have expired and aren't deleted yet, on a single replica with a manual clock.
 */

import { assertEquals } from "@std/assert";
import { LIMITS } from "../../base/limits.ts";
import type { KeyValueService } from "../../service/key_value_service.ts";
import { TRUSTED } from "../../store/caller.ts";
import { rangeOf, readOf } from "../../store/range.ts";
import { ALL, enqueue, grant, put, transact } from "../store/requests.ts";
import { baseOf } from "../../store/queues/keys.ts";
import { queueStatus } from "../../store/queues/reads.ts";
import { QUEUE } from "../store/queues/queue_model.ts";
import { startSingle } from "./single.ts";
import { imported, needs } from "../harness/needs.ts";
import { runCycle } from "../cluster/group/cycle.ts";

const { KEY_VALUE } = await imported(() =>
  import("../../service/grpc/key_value.ts")
);

const CALL = { caller: TRUSTED, timeoutMs: null, revision: 0 };

/** A replica whose key `a/code` has just expired. No tick has deleted it. */
async function startExpired() {
  let wallMs = 1_000_000;
  const { service, group } = startSingle({}, undefined, () => wallMs);
  await service.write(put("a/user"), CALL);
  const code = { ...put("a/code"), ttlMs: 50 };
  const { revision } = await service.write(code, CALL);
  wallMs += 50;
  return { service, group, revision };
}

type Read = (
  service: KeyValueService,
  serializable: boolean,
) => Promise<number>;

/** Each returns how many keys it sees. */
const READS: Record<string, Read> = {
  count: (service, serializable) =>
    service.reads.count(ALL, { ...CALL, serializable }),

  async list(service, serializable) {
    const options = { range: ALL, limit: 0, keysOnly: false, reverse: false };
    const pages = service.reads.list({ ...CALL, ...options, serializable });
    return (await Array.fromAsync(pages)).flatMap((one) => one.entries).length;
  },

  async "several ranges"(service, serializable) {
    const reads = ["a/user", "a/code"].map((key) => readOf(rangeOf(key)));
    let count = 0;
    await service.reads.respond(reads, {
      ...CALL,
      serializable,
      // deno-lint-ignore require-yield
      *layout(at, ranges) {
        for (const operation of reads) {
          count += [...ranges.pages({ operation, at })].flat().length;
        }
        return [];
      },
    });
    return count;
  },

  async "a transaction of etcd"(service, serializable) {
    const compare = { key: "a/code", relation: "equal", version: 0 } as const;
    const request = { ...transact(readOf(ALL)), compares: [compare] };
    let count = 0;
    await service.execute(request, {
      ...CALL,
      serializable,
      *layout(result, ranges) {
        const [read] = result.type === "transact" ? result.results : [];
        if (read?.deferred) ({ count } = yield* ranges.select(read.deferred));
        return [];
      },
    });
    return count;
  },

  async browse(service, serializable) {
    const request = { prefix: "", start: "", search: "", serializable };
    const page = await Reflect.apply(KEY_VALUE.Browse, null, [
      request,
      { service },
      CALL,
    ]);
    return page.nodes[0].keys;
  },
};

for (const [name, read] of Object.entries(READS)) {
  needs(["env"], `admission: ${name} doesn't see an expired key`, async () => {
    const { service, group, revision } = await startExpired();
    assertEquals(await read(service, true), 1);
    assertEquals(group.store.revision, revision, "it needs no leader");
    assertEquals(await read(service, false), 1);
  });
}

Deno.test("admission: a past revision keeps a key that has expired since", async () => {
  const { service, revision } = await startExpired();
  const options = { ...CALL, revision, serializable: true };
  assertEquals(await service.reads.count(ALL, options), 2);
});

Deno.test("admission: a read doesn't see the keys of a lease that is over", async () => {
  const { service, group } = startSingle();
  const { tickMs } = service.settings;
  await service.write(grant(1n, 20 * tickMs), CALL);
  await service.write(put("held", "v", 1n), CALL);
  const options = { ...CALL, serializable: false };
  assertEquals((await service.reads.get("held", options))?.key, "held");
  // The read is confirmed in the cycle in which the leader only proposes the expiry.
  for (let tick = 0; tick < 20; tick++) group.tick();
  assertEquals(await service.reads.get("held", options), null);
});

Deno.test("admission: logins expire by the cluster's time, not by the clock of the node", () => {
  let wallMs = 1_000_000;
  const { admin, group } = startSingle({}, undefined, () => wallMs);
  assertEquals(admin.wallMs(), wallMs);
  wallMs += 50;
  group.tick();
  assertEquals(admin.wallMs(), wallMs);
});

Deno.test("admission: a serializable count waits for the leader if too many keys have expired", async () => {
  let wallMs = 1_000_000;
  const { service } = startSingle({}, undefined, () => wallMs);
  await service.write(put("kept"), CALL);
  for (let at = 0; at <= LIMITS.expiredKeysSkippedMax; at += 100) {
    const puts = Array.from(
      { length: 100 },
      (_, i) => ({ ...put(`${at + i}`), ttlMs: 50 }),
    );
    await service.write(transact(...puts), CALL);
  }
  wallMs += 50;
  assertEquals(
    await service.reads.count(ALL, { ...CALL, serializable: true }),
    1,
  );
});

Deno.test("admission: the occurrence of a schedule waits for room in the quota", async () => {
  let wallMs = 1_000_000;
  const { service, group } = startSingle({}, undefined, () => wallMs);
  const timing = { everyMs: 3_600_000, cron: "", timeZone: "", pileUp: true };
  const message = enqueue(QUEUE);
  await service.write(
    transact({ type: "schedule", name: "n", message, ...timing }),
    CALL,
  );
  const messagesAfter = async (passedMs: number, keys: number) => {
    const quota = { keys, bytes: 0, requestsPerSecond: 0 };
    const change = { type: "setQuota", name: "default", quota } as const;
    await service.write({ type: "changeCatalogue", change }, CALL);
    wallMs += passedMs;
    group.tick();
    runCycle(group);
    return queueStatus(group.store.ranges, baseOf(QUEUE), wallMs).ready;
  };
  assertEquals(await messagesAfter(timing.everyMs, 1), 0);
  assertEquals(await messagesAfter(60_000, 100), 1);
});
