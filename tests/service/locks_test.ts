import { assertEquals } from "@std/assert";
import { enter, type Place, waitUntilFirst } from "../../service/locks.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import { eventually } from "../harness/cluster.ts";
import { startSingle } from "./single.ts";

Deno.test("locks: fifty candidates get the lock in order, and a release wakes only the next one", async () => {
  const { service } = startSingle();
  const write = { caller: TRUSTED, timeoutMs: null, writeId: null };
  // A candidate lists the queue when it begins to wait, and whenever it is woken.
  let lists = 0;
  const list = service.reads.list.bind(service.reads);
  service.reads.list = (options) => (lists++, list(options));
  let watches = 0;
  const watch = service.watch.bind(service);
  service.watch = (options) => (watches++, watch(options));
  const client = { service, write };
  const places: Place[] = [];
  for (let lease = 1n; lease <= 50n; lease++) {
    await service.write({ type: "grant", lease, ttlMs: 600_000 }, write);
    const ticket = { prefix: "jobs/", key: `jobs/${lease}`, lease };
    const { revision } = await enter(client, ticket, {
      value: new Uint8Array(),
    });
    places.push({ ...ticket, createRevision: revision });
  }
  const { signal } = new AbortController();
  const ends: string[] = [];
  const waits = places.map(async (place) =>
    ends.push(`${place.lease} ${await waitUntilFirst(client, place, signal)}`)
  );
  const release = (lease: bigint) =>
    service.write({ type: "revoke", lease }, write);
  await eventually("each waiter watches two keys", () => watches === 2 * 49);

  // A further call of a waiter doesn't read the queue, unless it names a wrong key.
  const again = (ahead: string | undefined) =>
    waitUntilFirst(client, { ...places[9]!, ahead }, AbortSignal.abort());
  assertEquals([await again(places[9]!.ahead), lists], ["aborted", 50]);
  for (const wrong of ["jobs/11", "jobs/gone", "other"]) {
    assertEquals([await again(wrong), lists--], ["aborted", 51]);
  }

  // A candidate that gives up wakes itself and the next one, which continues to wait.
  await release(30n);
  await eventually("two candidates have woken", () => lists === 52);
  const others = places.filter(({ lease }) => lease !== 30n);
  for (const place of others) {
    await waits[places.indexOf(place)];
    await release(place.lease);
  }
  const firsts = others.map(({ lease }) => `${lease} first`);
  assertEquals(ends, firsts.toSpliced(1, 0, "30 lost"));
  assertEquals(lists, 52 + 48);
});
