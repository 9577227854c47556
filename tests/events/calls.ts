/**
 * The streams and waiting calls for keys, in all three APIs. `events_e2e_test.ts` runs each across
 * every event.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import type { Client } from "../../client/client.ts";

import { lastLine, start } from "../service/denokv/process.ts";
import { GatewayClient } from "../service/etcd/gateway_client.ts";
import { untilCandidates } from "../client/helpers.ts";
import type { GrpcClient } from "../harness/grpc_client.ts";
import { bytes } from "../harness/load.ts";
import { Duplex, ResponseStream } from "../harness/rpc.ts";

// deno-lint-ignore no-explicit-any -- proto-loader decodes messages into untyped objects
export type Wire = any;

/** Longer than any event, for timeouts and leases. */
export const LONG_MS = 60_000;
/** The status of gRPC after which clients repeat a call on another node. */
export const UNAVAILABLE = 14;

/**
 * The clients of one database. All but `root` log in as an ordinary user, and know only one node.
 */
export interface Scene {
  /** For keys of this call only. They are all in one shard. */
  readonly name: string;
  readonly root: Client;
  /** Root's client of the one group with the keys. Default: `root`. */
  readonly shard?: Client;
  readonly kv: Client;
  readonly etcd: GrpcClient;
  /** The address of that node. */
  readonly address: string;
  /** For calls of `etcd`, with the latest token. */
  readonly metadata: () => Record<string, string>;
  /** Null in a sharded database. */
  readonly denoKv: { url: string; token: string } | null;
  readonly stack: AsyncDisposableStack;
}

/** A call that is open. */
export interface OpenCall {
  /**
   * Causes the change that the call waits for, and checks the response. Rejects with the call's
   * error.
   */
  finish(): Promise<void>;
  /**
   * Only without a client library: repeats the call, as libraries do after the status UNAVAILABLE.
   */
  resume?(): Promise<void>;
  /** Checks that a refused call has left nothing behind. */
  checkGone?(): Promise<unknown>;
}

type Open = (scene: Scene) => Promise<OpenCall | null>;

export const CALLS: Record<string, Open> = {
  "etcd Watch": (scene) =>
    watchInEtcd(scene, (request) => {
      const stream = new Duplex(
        scene.etcd.duplex<Wire>("Watch.Watch", scene.metadata()),
      );
      scene.stack.defer(() => stream.cancel());
      stream.send(request);
      return () => stream.expect();
    }),

  "etcd Watch over the gateway": (scene) =>
    watchInEtcd(scene, (request) => {
      const abort = scene.stack.adopt(
        new AbortController(),
        (one) => one.abort(),
      );
      const { token = "", ...others } = scene.metadata();
      const headers = { ...others, authorization: token };
      const outcomes = new GatewayClient(`http://${scene.address}`, { headers })
        .outcomes("Watch.Watch", request, abort);
      return async () => {
        // A broken connection has no status, and clients treat it like this status.
        const { value } = await outcomes.next().catch(() => ({
          value: { error: { code: `503 ${UNAVAILABLE}`, message: "broken" } },
        }));
        assert(value, "the stream has ended");
        if ("response" in value) {
          return value.response;
        }
        const code = Number(value.error.code.split(" ")[1]);
        throw Object.assign(new Error(value.error.message), { code });
      };
    }),

  async "etcd LeaseKeepAlive"(scene) {
    const { name, etcd, metadata } = scene;
    const ID = await grant(scene);
    await etcd.unary(
      "KV.Put",
      { key: bytes(name), lease: ID },
      { metadata: metadata() },
    );
    const open = () =>
      new Duplex(etcd.duplex<Wire>("Lease.LeaseKeepAlive", metadata()));
    const renew = async (stream: Duplex<Wire>) => {
      stream.send({ ID });
      assertEquals(Number((await stream.expect()).TTL), LONG_MS / 1000);
      return stream;
    };
    const first = await renew(open());
    return {
      finish: async () => (await renew(first)).cancel(),
      resume: async () => (await renew(open())).cancel(),
    };
  },

  "etcd Lock": (scene) => waitInEtcd("Lock.Lock", scene),
  "etcd Campaign": (scene) => waitInEtcd("Election.Campaign", scene),

  async "etcd Observe"({ name, root, etcd, metadata }) {
    const holder = await holdInEtcd(root, name);
    const open = () =>
      new ResponseStream(
        etcd.stream<Wire>(
          "Election.Observe",
          { name: bytes(name) },
          metadata(),
        ),
      );
    const check = async (stream: ResponseStream<Wire>) => {
      while (String((await stream.expect()).kv.value) !== "new");
      stream.cancel();
    };
    const first = open();
    await first.expect();
    return {
      finish: () => holder.proclaim("new").then(() => check(first)),
      resume: () => check(open()),
    };
  },

  async "dkv watch"({ name, root, kv, stack }) {
    const watch = stack.use(kv.watch({ key: name }));
    await watch.started();
    return {
      async finish() {
        await root.put(name, "new");
        assertEquals((await watch.next()).value?.entry?.text(), "new");
      },
    };
  },

  async "dkv list"({ name, kv }) {
    // Too large for one call.
    const value = new Uint8Array(530_000);
    await Promise.all(
      [1, 2, 3].map((at) => kv.put(`${name}/${at}`, at < 3 ? value : "")),
    );
    const entries = kv.list({ prefix: `${name}/` });
    await entries.next();
    return {
      finish: async () =>
        assertEquals((await Array.fromAsync(entries)).length, 2),
    };
  },

  async "dkv pipeline"({ name, kv }) {
    await kv.put(name, "old");
    return {
      finish: async () => assertEquals((await kv.put(name, "new")).version, 2),
    };
  },

  async "dkv held lock"({ name, kv }) {
    const lock = await kv.lock(name, { ttlMs: LONG_MS });
    return {
      async finish() {
        lock.signal.throwIfAborted();
        await lock.release();
      },
    };
  },

  async "dkv campaign"(scene) {
    const { name, root, kv } = scene;
    const holder = await root.lock(name, { ttlMs: LONG_MS });
    const waiting = kv.election(name).campaign("", { ttlMs: LONG_MS });
    waiting.catch(() => {});
    await queued(scene, 2);
    return {
      async finish() {
        await holder.release();
        await (await waiting).resign();
      },
    };
  },

  async "dkv observe"({ name, root, kv }) {
    const leaders = kv.election(name).observe();
    await leaders.next();
    return {
      async finish() {
        await using _ = await root.election(name).campaign("new", {
          ttlMs: LONG_MS,
        });
        assertEquals((await leaders.next()).value?.text(), "new");
        await leaders.return();
      },
    };
  },

  async "Deno KV watch"({ denoKv, stack }) {
    if (denoKv === null) return null;
    const program = stack.use(
      start("own_change.js", { args: [denoKv.url], token: denoKv.token }),
    );
    await program.printed("watching");
    return {
      async finish() {
        await program.end();
        assertEquals(lastLine(await program.output), "changed");
      },
    };
  },
};

/** Grants a lease through etcd's API. */
export async function grant(
  { etcd, metadata }: Pick<Scene, "etcd" | "metadata">,
): Promise<string> {
  return (await etcd.unary<Wire>(
    "Lease.LeaseGrant",
    { TTL: LONG_MS / 1000 },
    { metadata: metadata() },
  )).ID;
}

/** Waits until the queue of a lock has this length. */
export function queued(
  { name, root, shard = root }: Pick<Scene, "name" | "root" | "shard">,
  length: number,
): Promise<void> {
  return untilCandidates(shard, name, length);
}

/** Takes a free lock of etcd's API as etcd's clients do, with a key of its own. */
export async function holdInEtcd(root: Scene["root"], name: string) {
  const lease = await root.prefix(name, { partial: true }).lease({
    ttlMs: LONG_MS,
  });
  const proclaim = (value: string) =>
    root.put(`${name}/${lease.id.toString(16)}`, value, { lease: lease.id });
  await proclaim("old");
  return { proclaim, release: () => lease.revoke() };
}

/**
 * @param open Sends a request on a new stream, and returns a function that reads the next response.
 */
async function watchInEtcd(
  { name, root }: Scene,
  open: (request: object) => () => Promise<Wire>,
): Promise<OpenCall> {
  const from = async (start_revision: number) => {
    const next = open({ create_request: { key: bytes(name), start_revision } });
    const revision = Number((await next()).header.revision);
    const check = async () => {
      const { events, canceled, cancel_reason } = await next();
      assert(!canceled, cancel_reason);
      assertEquals(String(events[0].kv.value), "new");
    };
    return { revision, check };
  };
  const first = await from(0);
  return {
    finish: () => root.put(name, "new").then(first.check),
    resume: async () => (await from(first.revision + 1)).check(),
  };
}

async function waitInEtcd(method: string, scene: Scene): Promise<OpenCall> {
  const { name, root, etcd, metadata } = scene;
  const holder = await holdInEtcd(root, name);
  const request = { name: bytes(name), lease: await grant(scene) };
  const call = () =>
    etcd.unary<void>(method, request, {
      metadata: metadata(),
      timeoutMs: 1000 * LONG_MS,
    });
  let hasWon = false;
  const waiting = call();
  waiting.then(() => hasWon = true, () => {});
  await queued(scene, 2);
  return {
    async finish() {
      assert(!hasWon, "two hold the lock");
      await holder.release();
      await waiting;
    },
    resume: call,
    checkGone: () => queued(scene, 0),
  };
}
