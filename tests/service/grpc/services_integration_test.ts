/**
 * Every method of `proto/kvstore.proto` and `proto/health.proto`, on real nodes, with a plain gRPC
 * client. `tests/store/` checks what the operations do against a model, and `tests/client/` through
 * the library.
 */

import {
  assert,
  assertEquals,
  assertGreater,
  assertGreaterOrEqual,
  assertLess,
  assertLessOrEqual,
} from "@std/assert";
import { connect } from "../../../client/client.ts";
import type { Buffer } from "node:buffer";
import { eventually } from "../../harness/cluster.ts";
import { bytes } from "../../harness/load.ts";
import { assertRefused, refused, type Rpc } from "../../harness/rpc.ts";
import { clusterSteps, type Steps } from "../../harness/steps.ts";
import { QUEUES } from "./queue_steps.ts";

interface Header {
  readonly revision: string;
  readonly nodeId: string;
}

interface WireEntry {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly createRevision: string;
  readonly modRevision: string;
  readonly version: string;
  readonly lease: string;
  readonly expiresAtMs: string;
}

interface PutResponse {
  readonly header: Header;
  readonly revision: string;
  readonly version: string;
  readonly previous: WireEntry | null;
}

interface GetResponse {
  readonly header: Header;
  readonly entry: WireEntry | null;
}

interface DeleteResponse {
  readonly header: Header;
  readonly revision: string;
  readonly deleted: string;
  readonly previous: WireEntry[];
}

interface ListResponse {
  readonly revision: string;
  readonly entries: WireEntry[];
  readonly more: boolean;
}

interface TransactResponse {
  readonly succeeded: boolean;
  readonly results: {
    readonly modify?: { readonly version: string; readonly value: Buffer };
    readonly range?: ListResponse;
    readonly transact?: TransactResponse;
  }[];
}

interface WatchResponse {
  readonly watchId: string;
  readonly created?: { readonly fromRevision: string };
  readonly events?: {
    readonly events: {
      readonly kind: "PUT" | "DELETE";
      readonly entry: WireEntry;
      readonly previous: WireEntry | null;
    }[];
  };
  readonly cancelled?: {
    readonly error: { readonly code: string; readonly message: string } | null;
    readonly compactRevision: string;
  };
}

interface PipelineResponse {
  readonly results: { readonly id: string; readonly error?: object }[];
}

interface LeaseResponse {
  readonly lease: string;
  readonly ttlMs: string;
  readonly error: { readonly code: string } | null;
}

interface TimeToLiveResponse {
  readonly lease: string;
  readonly grantedTtlMs: string;
  readonly remainingMs: string;
  readonly keys: Buffer[];
}

function text(value: Uint8Array | undefined): string {
  return new TextDecoder().decode(value);
}

function put(
  rpc: Rpc,
  key: string,
  options: { value?: string; [field: string]: unknown } = {},
): Promise<PutResponse> {
  const { value = "value", ...fields } = options;
  const request = { key: bytes(key), value: bytes(value), ...fields };
  return rpc.call<PutResponse>("KeyValue.Put", request);
}

function get(rpc: Rpc, key: string, fields: object = {}): Promise<GetResponse> {
  return rpc.call<GetResponse>("KeyValue.Get", { key: bytes(key), ...fields });
}

async function value(
  rpc: Rpc,
  key: string,
  fields: object = {},
): Promise<string | null> {
  const { entry } = await get(rpc, key, fields);
  return entry === null ? null : text(entry.value);
}

function range(
  start: string,
  end = "",
): { start: Uint8Array; end: Uint8Array } {
  return { start: bytes(start), end: bytes(end) };
}

function list(rpc: Rpc, fields: object): Promise<ListResponse[]> {
  return rpc.list<ListResponse>("KeyValue.List", fields).all();
}

function keysOf(pages: readonly ListResponse[]): string[] {
  return pages.flatMap(({ entries }) => entries.map(({ key }) => text(key)));
}

function transact(rpc: Rpc, fields: object): Promise<TransactResponse> {
  return rpc.call<TransactResponse>("KeyValue.Transact", fields);
}

function other(rpcs: readonly Rpc[], at: number): Rpc {
  return rpcs[at % rpcs.length]!;
}

const KEYS: Steps = {
  "each put increments the version of its key and the revision of the store, on every node":
    async (
      { rpcs, cluster },
    ) => {
      const revisions: number[] = [];
      for (const [at, rpc] of rpcs.entries()) {
        const response = await put(rpc, "versions", { value: `v${at}` });
        assertEquals(response.version, String(at + 1));
        assertEquals(response.header.nodeId, cluster.ids[at]);
        assertEquals(response.previous, null);
        revisions.push(Number(response.revision));
      }
      const [first = 0] = revisions;
      assertEquals(revisions, [first, first + 1, first + 2]);
      for (const rpc of rpcs) {
        const { entry } = await get(rpc, "versions");
        assertEquals(text(entry?.value), "v2");
        assertEquals(entry?.createRevision, String(first));
        assertEquals(entry?.modRevision, String(first + 2));
        assertEquals(entry?.version, "3");
        assertEquals(entry?.lease, "0");
      }
      const again = await put(rpcs[0], "versions", { returnPrevious: true });
      assertEquals(text(again.previous?.value), "v2");
      assertEquals(again.previous?.version, "3");
    },

  "a delete returns what it deleted, and advances the revision only if that was something":
    async ({ rpcs }) => {
      for (const key of ["del/a", "del/b", "del/c"]) await put(rpcs[0], key);
      const { revision } = await put(rpcs[1] ?? rpcs[0], "del/d");
      const response = await rpcs[0].call<DeleteResponse>("KeyValue.Delete", {
        range: range("del/a", "del/c"),
        returnPrevious: true,
      });
      assertEquals(response.deleted, "2");
      assertEquals(Number(response.revision), Number(revision) + 1);
      assertEquals(response.previous.map(({ key }) => text(key)), [
        "del/a",
        "del/b",
      ]);
      const nothing = await rpcs[0].call<DeleteResponse>("KeyValue.Delete", {
        key: bytes("del/a"),
      });
      assertEquals(nothing.deleted, "0");
      assertEquals(nothing.revision, response.revision);
      for (const rpc of rpcs) {
        assertEquals(
          keysOf(await list(rpc, { range: range("del/", "del0") })),
          [
            "del/c",
            "del/d",
          ],
        );
      }
    },

  "a write with a write id is applied once, even if it is sent to several nodes":
    async (
      { rpcs },
    ) => {
      const client = bytes("client-1");
      const writeId = { client, sequence: 1 };
      const first = await put(rpcs[0], "once", { value: "a", writeId });
      const second = await put(rpcs[1] ?? rpcs[0], "once", {
        value: "a",
        writeId,
      });
      assertEquals(second.revision, first.revision);
      assertEquals(second.version, "1");
      // To all nodes at the same time.
      const both = await Promise.all(
        rpcs.map((rpc) =>
          put(rpc, "once", { value: "b", writeId: { client, sequence: 2 } })
        ),
      );
      assertEquals(both.map(({ version }) => version), ["2", "2", "2"]);
      assertEquals((await get(rpcs[0], "once")).entry?.version, "2");
      // Results below `doneBelow` are no longer stored, so a retry is refused.
      await put(rpcs[0], "once", {
        writeId: { client, sequence: 3, doneBelow: 3 },
      });
      await assertRefused(put(rpcs[1] ?? rpcs[0], "once", { writeId }), {
        code: "SEQUENCE_STALE",
        includes: [1, 3],
      });
      // Reusing the sequence number for another kind of write is an error.
      await assertRefused(
        rpcs[0].call("KeyValue.Delete", {
          key: bytes("once"),
          writeId: { client, sequence: 3 },
        }),
        { code: "SEQUENCE_STALE" },
      );
    },
};

const TRANSACTIONS: Steps = {
  "a transaction can be nested, compare a range, and sort a range": async (
    { rpcs: [rpc] },
  ) => {
    for (const key of ["nest/b", "nest/a"]) await put(rpc, key);
    const sorted = {
      range: range("nest/", "nest0"),
      sortTarget: "MOD_REVISION",
    };
    const inner = {
      compares: [{
        key: bytes("nest/"),
        end: bytes("nest0"),
        relation: "LESS",
        version: 2,
      }],
      then: [
        { modify: { key: bytes("nest/b"), function: "TOUCH" } },
        { range: sorted },
      ],
    };
    const run = async () =>
      (await transact(rpc, { then: [{ transact: inner }] })).results[0]!
        .transact!;
    const [touched, found] = (await run()).results;
    assertEquals(
      [touched?.modify?.version, touched?.modify?.value.length],
      ["2", 0],
    );
    assertEquals(keysOf([found!.range!]), ["nest/a", "nest/b"]);
    assertEquals((await run()).succeeded, false);
  },
};

const LISTS: Steps = {
  "a list has a limit, a direction and a revision, and can leave out the values":
    async ({ rpcs: [rpc] }) => {
      for (const key of ["page/a", "page/b"]) await put(rpc, key);
      const { revision } = await put(rpc, "page/c");
      await put(rpc, "page/d");
      const all = { range: range("page/", "page0"), revision };
      const options = { limit: 2, reverse: true, keysOnly: true };
      const [page] = await list(rpc, { ...all, ...options });
      assertEquals(keysOf([page!]), ["page/c", "page/b"]);
      assertEquals([page!.revision, page!.more], [revision, true]);
      assertEquals(page!.entries[0]!.value.length, 0);
      // Without an end, the range extends to the last key.
      const rest = await list(rpc, { range: range("page/d"), limit: 1 });
      assertEquals(keysOf(rest), ["page/d"]);
    },

  "an empty list is one empty page": async ({ rpcs: [rpc] }) => {
    const pages = await list(rpc, { range: range("nothing/", "nothing0") });
    assertEquals(pages.length, 1);
    assertEquals(pages[0]?.entries, []);
    const allowStale = await list(rpc, {
      range: range("nothing/", "nothing0"),
      allowStale: true,
    });
    assertEquals(allowStale[0]?.more, false);
  },

  "the size of a page is limited in bytes too": async ({ rpcs: [rpc] }) => {
    const big = "x".repeat(300_000);
    for (const key of ["big/a", "big/b", "big/c"]) {
      await put(rpc, key, { value: big });
    }
    const pages = await list(rpc, { range: range("big/", "big0") });
    assertEquals(keysOf(pages), ["big/a", "big/b", "big/c"]);
    assertGreaterOrEqual(pages.length, 2);
    await rpc.call("KeyValue.Delete", { range: range("big/", "big0") });
  },
};

const WATCHES: Steps = {
  "watches can share a stream, filter by kind, include previous entries, and be canceled":
    async (
      { rpcs: [rpc] },
    ) => {
      const stream = rpc.duplex<WatchResponse>("KeyValue.Watch");
      const creates = [
        { watchId: 1, key: bytes("multi"), withPrevious: true },
        { watchId: 2, key: bytes("multi"), noPuts: true },
        { watchId: 3, key: bytes("multi"), noDeletes: true },
      ];
      for (const create of creates) stream.send({ create });
      for (const { watchId } of creates) {
        const response = await stream.expect();
        assertEquals(response.watchId, String(watchId));
        assert(response.created);
      }
      await put(rpc, "multi", { value: "1" });
      await put(rpc, "multi", { value: "2" });
      await rpc.call("KeyValue.Delete", { key: bytes("multi") });
      const seen = new Map<string, string[]>();
      while ([...seen.values()].flat().length < 6) {
        const { watchId, events } = await stream.expect();
        for (const { kind, previous } of events?.events ?? []) {
          const what = `${kind} ${
            previous === null ? "-" : text(previous.value)
          }`;
          seen.set(watchId, [...seen.get(watchId) ?? [], what]);
        }
      }
      assertEquals(seen.get("1"), ["PUT -", "PUT 1", "DELETE 2"]);
      assertEquals(seen.get("2"), ["DELETE -"]);
      assertEquals(seen.get("3"), ["PUT -", "PUT -"]);

      stream.send({ cancel: { watchId: 1 } });
      const cancelled = await stream.expect();
      assertEquals(cancelled.watchId, "1");
      assert(cancelled.cancelled);
      assertEquals(cancelled.cancelled.error, null);
      await put(rpc, "multi", { value: "3" });
      assertEquals((await stream.expect()).watchId, "3");
      stream.cancel();
    },

  "watches outlast the requests of their stream, which ends with its last watch":
    async ({ rpcs: [rpc] }) => {
      const stream = rpc.duplex<WatchResponse>("KeyValue.Watch");
      stream.send({ create: { watchId: 1, key: bytes("half") } });
      stream.send({ create: { watchId: 2, key: bytes("") } });
      stream.end();
      const opened = [await stream.expect(), await stream.expect()];
      assertEquals(opened.filter(({ created }) => created).length, 1);
      await put(rpc, "half");
      assertEquals((await stream.expect()).events?.events.length, 1);
      stream.cancel();

      const refusedWatch = { create: { watchId: 1, key: bytes("") } };
      const watch = { create: { watchId: 1, key: bytes("half") } };
      const cancel = { cancel: { watchId: 1 } };
      for (const requests of [[], [refusedWatch], [watch, cancel]]) {
        const ending = rpc.duplex<WatchResponse>("KeyValue.Watch");
        for (const request of requests) ending.send(request);
        ending.end();
        const cancelled = (await ending.all()).at(-1)?.cancelled;
        assertEquals(cancelled !== undefined, requests.length > 0);
      }
    },

  "the watches of a call without further requests stop when it is canceled":
    async ({ rpcs: [rpc], cluster }) => {
      const watchersAre = (count: number) =>
        eventually(
          `${count} watches`,
          async () => await cluster.metric("node1", "dkv_watchers") === count,
        );
      await watchersAre(0);
      const create = { key: bytes("single") };
      const halfClosed = rpc.duplex<WatchResponse>("KeyValue.Watch");
      halfClosed.send({ create });
      halfClosed.end();
      const streams = [
        halfClosed,
        rpc.list<WatchResponse>("KeyValue.WatchKeys", create),
      ];
      for (const stream of streams) assert((await stream.expect()).created);
      await put(rpc, "single");
      for (const stream of streams) {
        assertEquals((await stream.expect()).events?.events.length, 1);
      }
      await watchersAre(2);
      for (const stream of streams) stream.cancel();
      await watchersAre(0);
    },

  "a watch may start in the future, but not at a compacted revision": async (
    { rpcs: [rpc] },
  ) => {
    const { revision } = await put(rpc, "future");
    const stream = rpc.duplex<WatchResponse>("KeyValue.Watch");
    stream.send({
      create: {
        watchId: 1,
        key: bytes("future"),
        fromRevision: Number(revision) + 3,
      },
    });
    await stream.expect();
    for (let at = 1; at <= 3; at++) {
      await put(rpc, "future", { value: String(at) });
    }
    const { events } = await stream.expect();
    assertEquals(events?.events.map(({ entry }) => text(entry.value)), ["3"]);

    await rpc.call("KeyValue.Compact", { revision });
    await assertRefused(
      get(rpc, "future", { revision: Number(revision) - 1 }),
      {
        code: "REVISION_COMPACTED",
        includes: [revision],
      },
    );
    assertEquals(await value(rpc, "future", { revision }), "value");
    stream.send({
      create: { watchId: 2, key: bytes("future"), fromRevision: 1 },
    });
    const responses = [await stream.expect()];
    while (!responses.at(-1)?.cancelled) responses.push(await stream.expect());
    const cancelled = responses.at(-1)?.cancelled;
    assertEquals(cancelled?.error?.code, "REVISION_COMPACTED");
    assertEquals(cancelled?.compactRevision, revision);
    stream.cancel();

    const single = rpc.list("KeyValue.WatchKeys", {
      key: bytes("future"),
      fromRevision: 1,
    });
    await assertRefused(single.all(), { code: "REVISION_COMPACTED" });
  },
};

const PIPELINES: Steps = {
  // A parallel get that isn't confirmed is sent again, and would count twice.
  "a follower is no witness while the rate of requests is limited": async (
    { cluster, rpcs },
  ) => {
    const [follower] = await cluster.followers();
    const rpc = rpcs[cluster.ids.indexOf(follower!)]!;
    await using kv = await connect(cluster.addresses);
    const offers = [];
    for (const requestsPerSecond of [1000, 0]) {
      await kv.databases.setQuota("default", { requestsPerSecond });
      const stream = rpc.duplex<{ isWitness?: boolean }>("KeyValue.Pipeline");
      stream.send({ operations: [{ get: { key: bytes("pipe") } }] });
      offers.push((await stream.expect()).isWitness === true);
      stream.cancel();
    }
    assertEquals(offers, [false, true]);
  },

  "the name of a Deno KV database becomes part of its keys, in UTF-8": async (
    { rpcs: [rpc] },
  ) => {
    const stream = rpc.duplex<PipelineResponse>("KeyValue.Pipeline");
    const mutations = [{ key: bytes("k"), kind: "set", encoding: "bytes" }];
    stream.send({
      operations: [{ atomicWrite: { database: "東", mutations } }],
    });
    assertEquals((await stream.expect()).results[0]?.error, undefined);
    assert(await value(rpc, "denokv/東/k") !== null);
    stream.cancel();
  },

  "the id of an operation can use all 64 bits, and a pipeline ends with its requests":
    async ({ rpcs: [rpc] }) => {
      const stream = rpc.duplex<PipelineResponse>("KeyValue.Pipeline");
      const id = "9007199254740993";
      stream.send({ operations: [{ id, get: { key: bytes("pipe") } }] });
      stream.end();
      const results = (await stream.all()).flatMap(({ results }) => results);
      assertEquals(results.map((one) => [one.id, one.error]), [[
        id,
        undefined,
      ]]);
    },
};

const LEASES: Steps = {
  "a single call renews a lease, and fails once the lease has ended": async (
    { rpcs: [rpc] },
  ) => {
    const { lease } = await rpc.call<LeaseResponse>("KeyValue.Grant", {
      ttlMs: 60_000,
    });
    const renew = () =>
      rpc.call<LeaseResponse>("KeyValue.KeepAliveOnce", { lease });
    const renewed = await renew();
    assertEquals([renewed.lease, renewed.ttlMs], [lease, "60000"]);
    await rpc.call("KeyValue.Revoke", { lease });
    await assertRefused(renew(), { code: "LEASE_NOT_FOUND" });
  },

  "a TTL is `expires_at_ms` and no lease, in reads, writes and comparisons":
    async ({ rpcs: [rpc] }) => {
      const key = bytes("expiring");
      const expiry = async () => {
        const { entry } = await get(rpc, "expiring");
        return [entry?.lease, entry?.expiresAtMs];
      };
      const holds = async (target: object) =>
        (await rpc.call<{ succeeded: boolean }>("KeyValue.Transact", {
          compares: [{ key, ...target }],
        })).succeeded;
      const keep = (fields: object) =>
        rpc.call("KeyValue.Transact", {
          then: [{ modify: { key, function: "KEEP", ...fields } }],
        });
      const expiresAtMs = Date.now() + 3_600_000;
      await put(rpc, "expiring", { expiresAtMs });
      assertEquals(await expiry(), ["0", `${expiresAtMs}`]);
      assertEquals(await holds({ expiresAtMs }), true);
      assertEquals(await holds({ expiresAtMs: expiresAtMs + 1 }), false);
      assertEquals(await holds({ expiresAtMs: 0 }), false);
      assertEquals(await holds({ relation: "GREATER", expiresAtMs: 0 }), true);
      assertEquals(await holds({ relation: "LESS", expiresAtMs: 0 }), false);
      await keep({ expiresAtMs: expiresAtMs + 1 });
      assertEquals(await expiry(), ["0", `${expiresAtMs + 1}`]);
      await keep({ expiresAtMs: 0 });
      assertEquals(await expiry(), ["0", "0"]);
      assertEquals(await holds({ expiresAtMs: 0 }), true);
      assertEquals(await holds({ relation: "GREATER", expiresAtMs }), false);

      for (
        const fields of [
          { expiresAtMs, lease: 7 },
          { expiresAtMs, ttlMs: 5000 },
          { expiresAtMs: -1 },
          { expiresAtMs: 2 ** 44 },
        ]
      ) {
        await assertRefused(put(rpc, "expiring", fields), {
          code: "LEASE_INVALID",
          includes: [`${fields.expiresAtMs}`],
        });
      }
    },

  "a client may choose a lease id of 63 bits; the ids of the server are safe integers":
    async ({ rpcs }) => {
      const largest = "9223372036854775807";
      const given = await rpcs[0].call<LeaseResponse>("KeyValue.Grant", {
        lease: largest,
        ttlMs: 60_000,
      });
      assertEquals(given.lease, largest);
      await assertRefused(
        rpcs[1]!.call("KeyValue.Grant", { lease: largest, ttlMs: 60_000 }),
        { code: "LEASE_EXISTS", includes: [largest] },
      );
      const chosen = await rpcs[1]!.call<LeaseResponse>("KeyValue.Grant", {
        ttlMs: 60_000,
      });
      assertGreater(BigInt(chosen.lease), 0n);
      assertLess(BigInt(chosen.lease), 2n ** 53n);
      await put(rpcs[2]!, "leased/a", { lease: chosen.lease });
      await put(rpcs[0], "leased/b", { lease: largest });
      await put(rpcs[0], "leased/c", { lease: largest });
      assertEquals(
        (await get(rpcs[1]!, "leased/a")).entry?.lease,
        chosen.lease,
      );
      for (const rpc of rpcs) {
        const left = await rpc.call<TimeToLiveResponse>("KeyValue.TimeToLive", {
          lease: largest,
          withKeys: true,
        });
        assertEquals(left.lease, largest);
        assertEquals(left.grantedTtlMs, "60000");
        assertLessOrEqual(Number(left.remainingMs), 60_000);
        assertGreater(Number(left.remainingMs), 50_000);
        assertEquals(left.keys.map(text), ["leased/b", "leased/c"]);
      }
      // A put without a lease detaches the key.
      await put(rpcs[0], "leased/c");
      const revoked = await rpcs[1]!.call<{ deleted: string }>(
        "KeyValue.Revoke",
        { lease: largest },
      );
      assertEquals(revoked.deleted, "1");
      assertEquals(await value(rpcs[2]!, "leased/b"), null);
      assertEquals(await value(rpcs[2]!, "leased/c"), "value");
      await assertRefused(
        rpcs[0].call("KeyValue.TimeToLive", { lease: largest }),
        { code: "LEASE_NOT_FOUND", includes: [largest] },
      );
      await assertRefused(rpcs[0].call("KeyValue.Revoke", { lease: largest }), {
        code: "LEASE_NOT_FOUND",
        includes: [largest],
      });
      await rpcs[0].call("KeyValue.Revoke", { lease: chosen.lease });
    },

  "the keys of an expired lease are deleted together and not early; keep-alives prevent that":
    async ({ rpcs }) => {
      const ttlMs = 2000;
      const grantedMs = performance.now();
      await rpcs[0].call("KeyValue.Grant", { lease: "100", ttlMs });
      await rpcs[0].call("KeyValue.Grant", { lease: "101", ttlMs });
      for (const key of ["exp/a", "exp/b", "exp/c"]) {
        await put(rpcs[1]!, key, { lease: "100" });
      }
      await put(rpcs[0], "kept", { lease: "101" });
      const stream = rpcs[2]!.duplex<LeaseResponse>("KeyValue.KeepAlive");
      const watch = rpcs[1]!.duplex<WatchResponse>("KeyValue.Watch");
      watch.send({ create: { watchId: 1, range: range("exp/", "exp0") } });
      await watch.expect();
      const expired = watch.expect();
      let over = false;
      void expired.then(() => over = true);
      while (!over) {
        stream.send({ lease: "101" });
        const { lease, ttlMs: left, error } = await stream.expect();
        assertEquals([lease, left, error], ["101", String(ttlMs), null]);
        await new Promise((resolve) => setTimeout(resolve, 100));
      }
      assertGreaterOrEqual(performance.now() - grantedMs, ttlMs);
      assertLess(performance.now() - grantedMs, ttlMs + 3000);
      const { events } = await expired;
      assertEquals(
        events?.events.map(({ kind, entry }) => `${kind} ${text(entry.key)}`),
        ["DELETE exp/a", "DELETE exp/b", "DELETE exp/c"],
      );
      const revisions = events?.events.map(({ entry }) => entry.modRevision);
      assertEquals(new Set(revisions).size, 1);
      watch.cancel();

      // Renewing an expired lease returns an error in order, and does not end the stream.
      for (const lease of ["100", "101", "0"]) stream.send({ lease });
      const errors = [];
      for (let at = 0; at < 3; at++) {
        errors.push((await stream.expect()).error?.code);
      }
      assertEquals(errors, ["LEASE_NOT_FOUND", undefined, "LEASE_INVALID"]);
      assertEquals(await value(rpcs[0], "kept"), "value");
      stream.end();
      assertEquals(await stream.next(), null);
      await eventually(
        "the lease expires without keep-alives",
        async () => await value(rpcs[0], "kept") === null,
      );
    },

  "a change of leader neither ends a lease nor restarts its time": async (
    { rpcs, cluster },
  ) => {
    const ttlMs = 3000;
    const grantedMs = performance.now();
    await rpcs[0].call("KeyValue.Grant", { lease: "200", ttlMs });
    await put(rpcs[0], "survivor", { lease: "200" });
    while (performance.now() - grantedMs < ttlMs + 6000) {
      const present = await value(rpcs[0], "survivor") !== null;
      const ageMs = performance.now() - grantedMs;
      if (!present) {
        assertGreaterOrEqual(ageMs, ttlMs);
        return;
      }
      const before = await cluster.leader();
      await rpcs[1]!.call("Cluster.TransferLeadership", {});
      assert(await cluster.leader(before) !== before);
      await new Promise((resolve) => setTimeout(resolve, 400));
    }
    throw new Error("the lease did not expire: each leader restarts its time");
  },
};

const CLUSTER: Steps = {
  "status is consistent on all nodes": async ({ rpcs, cluster }) => {
    await put(rpcs[0], "status");
    const states = await cluster.agreed();
    const leader = await cluster.leader();
    assertEquals(new Set(states.map(({ term }) => term)).size, 1);
    assertEquals(new Set(states.map(({ keys }) => keys)).size, 1);
    for (const [at, rpc] of rpcs.entries()) {
      const status = await rpc.call<
        & Record<string, string>
        & { header: Header; members: Record<string, unknown>[] }
      >("Cluster.Status", {});
      assertEquals(status.header.nodeId, cluster.ids[at]);
      assertEquals(status["cluster"], "test");
      assertEquals(status["leader"], leader);
      const leads = leader === cluster.ids[at];
      assertEquals(status["role"], leads ? "leader" : "follower");
      assertEquals(status["commitIndex"], status["appliedIndex"]);
      assertGreater(Number(status["diskBytes"]), 4096);
      assertGreater(Number(status["uptimeMs"]), 0);
      assertEquals(status["writeRefusal"], "");
      assert(/^[0-9a-f]{8,16}$/.test(status["stateHash"] ?? ""));
      assert(/^\d+\.\d+\.\d+/.test(status["version"] ?? ""));
      assertEquals(status.members.map(({ nodeId }) => nodeId), [
        ...cluster.ids,
      ]);
      for (const member of status.members) {
        assertEquals(member["suffrage"], "voter");
        assertEquals(member["connected"], true);
        assertEquals(member["address"], cluster.address(`${member["nodeId"]}`));
        if (!leads) continue;
        assertGreater(Number(member["matchIndex"]), 0);
      }
    }
  },

  "any node can transfer leadership to a given node": async (
    { rpcs, cluster },
  ) => {
    for (const [at, id] of cluster.ids.entries()) {
      const { leader } = await other(rpcs, at + 1).call<{ leader: string }>(
        "Cluster.TransferLeadership",
        { nodeId: id },
      );
      assertEquals(leader, id);
      assertEquals(await cluster.leader(), id);
      await put(other(rpcs, at), "after-transfer");
    }
    await assertRefused(
      rpcs[0].call("Cluster.TransferLeadership", { nodeId: "node9" }),
      { code: "MEMBERSHIP_REFUSED", includes: ["node9"] },
    );
  },

  "the standard health service works": async ({ rpcs }) => {
    for (const rpc of rpcs) {
      for (const service of ["", "kvstore.v1.KeyValue", "kvstore.v1.Cluster"]) {
        const response = await rpc.call("Health.Check", { service });
        assertEquals(response, { status: "SERVING" });
      }
    }
    const unknown = await refused(
      rpcs[0].call("Health.Check", { service: "none" }),
    );
    assertEquals(unknown.status, 5);
    const watch = rpcs[0].list<{ status: string }>("Health.Watch", {});
    assertEquals((await watch.expect()).status, "SERVING");
    const missing = rpcs[0].list<{ status: string }>("Health.Watch", {
      service: "none",
    });
    assertEquals((await missing.expect()).status, "SERVICE_UNKNOWN");
    watch.cancel();
    missing.cancel();
  },

  "a node that stops reports this to health watches first": async (
    { rpcs, cluster },
  ) => {
    const watch = rpcs[2]!.list<{ status: string }>("Health.Watch", {});
    // After the change of leaders in an earlier step, the node may not be ready yet.
    while ((await watch.expect()).status !== "SERVING");
    const stopped = cluster.stop("node3");
    assertEquals((await watch.expect()).status, "NOT_SERVING");
    assertEquals((await stopped).code, 0);
    await put(rpcs[0], "without-node3");
    await cluster.restart("node3");
    await eventually(
      "the node serves again",
      async () => await value(rpcs[2]!, "without-node3") === "value",
    );
  },
};

clusterSteps("grpc/services: every method works on every node", {
  protos: ["kvstore.proto", "health.proto"],
  inProcess: true,
}, {
  ...KEYS,
  ...TRANSACTIONS,
  ...LISTS,
  ...WATCHES,
  ...PIPELINES,
  ...LEASES,
  ...QUEUES,
  ...CLUSTER,
});
