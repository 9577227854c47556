/** The heartbeats of calls, on real nodes of which one freezes. */

import { assertEquals, assertLess } from "@std/assert";
import { fetchBackup } from "../../../cli/backup.ts";
import { openStream } from "../../../client/admin/response_stream.ts";
import { type Client, connect } from "../../../client/client.ts";
import { rangeOf } from "../../../client/calls/keys.ts";
import { LowLevel } from "../../../client/low_level.ts";
import type { Channel } from "../../../client/transport/channel.ts";
import { NodeConnection } from "../../../client/transport/connections.ts";
import { callOf, Endpoint } from "../../../client/transport/endpoint.ts";
import { FULL_BACKUP } from "../../../cluster/backup/request.ts";
import { ORIGIN } from "../../../cluster/disk/timeline_block.ts";
import { shardOf } from "../../../proto/formats/shard_key.ts";
import {
  KEY_VALUE_LOCK,
  KEY_VALUE_WATCH,
  KEY_VALUE_WATCH_KEYS,
} from "../../../proto/generated/kvstore_client.ts";
import { clusterTest, eventually, PATIENT } from "../../harness/cluster.ts";
import { rejectsWith } from "../helpers.ts";

const timeoutMs = 60_000;

/** A load balancer that leaves running responses open when its target changes, as Caddy does. */
function balancerOf(target: () => string) {
  const options = { hostname: "127.0.0.1", port: 0, onListen() {} };
  const onError = () => new Response(null, { status: 502 });
  return Deno.serve({ ...options, onError }, async (request) => {
    const url = `http://${target()}${new URL(request.url).pathname}`;
    const { method, headers } = request;
    return await fetch(url, { method, headers, body: await request.bytes() });
  });
}

/** Opens a stream that gets no messages but heartbeats. Whatever else happens goes to `events`. */
function openQuietStream(
  channel: Channel,
  { database, events }: { database: string; events: unknown[] },
): void {
  const add = (event: unknown) => events.push(event);
  const handlers = { onMessage: add, onEnd: add };
  const call = channel.call(KEY_VALUE_WATCH, handlers, { database });
  // The request cancels a watch that doesn't exist, which the node ignores.
  call.queue((writer) => {
    KEY_VALUE_WATCH.writeRequest(writer, { type: "cancel", watchId: 1 });
  }, 0);
  channel.flush();
}

/**
 * Makes a unary call that waits for a lock until the returned function revokes its lease. That
 * function returns how the call has ended.
 */
async function waitForLock(kv: Client, connection: NodeConnection) {
  const { lease } = await new LowLevel(kv).grant({ ttlMs: 10 * timeoutMs });
  const call = callOf(KEY_VALUE_LOCK, {
    ...{ name: "taken", lease, holder: "", value: "" },
    ...{ ifFree: false, revision: 0 },
  });
  const ended = new Endpoint(connection).call(call, { timeoutMs: Infinity })
    .catch((error) => error.code);
  return async () => {
    await new LowLevel(kv).revoke(lease);
    return await ended;
  };
}

clusterTest(
  "heartbeats: behind a balancer, streams leave a frozen node, and quiet streams stay",
  { settings: PATIENT },
  async (cluster) => {
    const [frozen, healthy] = await cluster.followers() as [string, string];
    const leader = await cluster.leader();
    await using writer = await cluster.connectTo(leader, { timeoutMs });
    // At most one of the two running nodes has the replica, so a stream below is passed on.
    await writer.databases.create("single", { replicas: 1 });
    const { databases } = await writer.databases.list();
    const [owner] = databases.find(({ name }) => name === "single")!
      .shards[0]!.nodes;
    const running = [leader, owner === frozen ? frozen : healthy];
    const victim = running.includes(frozen) ? healthy : frozen;

    let target = cluster.address(victim);
    const balancer = balancerOf(() => target);
    const url = `http://127.0.0.1:${balancer.addr.port}`;
    const web = await connect(url, { timeoutMs });
    const connections = running.flatMap((id) =>
      [cluster.address(id), `http://${cluster.address(id)}`].map((address) =>
        new NodeConnection(address, { tls: null, token: "" })
      )
    );
    try {
      for (const id of running) {
        const options = { database: "single", timeoutMs };
        await using single = await cluster.connectTo(id, options);
        await single.get("opens the replica");
      }
      const events: unknown[] = [];
      for (const { channel } of connections) {
        openQuietStream(channel, { database: "single", events });
      }
      await using _lock = await writer.lock("taken", { ttlMs: timeoutMs });
      const waits = await Promise.all(
        connections.map((connection) => waitForLock(writer, connection)),
      );
      const watch = web.watch({ key: "price" });
      await watch.started();
      const jobs: string[] = [];
      await web.queue("mail").listen((job) => void jobs.push(job.text()), {
        leaseTtlMs: timeoutMs,
        onError() {},
      });

      target = cluster.address(leader);
      cluster.freeze(victim);
      await writer.atomic().put("price", "7").enqueue("mail", "job").commit();
      const signal = AbortSignal.timeout(timeoutMs);
      signal.onabort = () => void watch.return();
      assertEquals((await watch.next()).value?.entry?.text(), "7");
      await eventually("the job arrives", () => jobs.length > 0);
      // The quiet streams are older than the watch, and so have outlasted the limit of silence.
      assertEquals(events, []);
      for (const end of waits) assertEquals(await end(), "LEASE_NOT_FOUND");
    } finally {
      cluster.thaw(victim);
      for (const connection of connections) connection.close();
      await web.close();
      await cluster.killAll();
      await balancer.shutdown();
    }
  },
);

clusterTest(
  "heartbeats: a backup, the console and a proxied stream notice a frozen node",
  { settings: PATIENT },
  async (cluster) => {
    const victim = await cluster.leader();
    const [other = ""] = await cluster.followers();
    await using kv = await connect(cluster.addresses, { timeoutMs });
    await kv.databases.create("spread", { shards: 3, replicas: 1 });
    const { databases } = await kv.databases.list();
    const shard = databases.find(({ name }) => name === "spread")!.shards
      .findIndex(({ nodes }) => nodes.includes(victim));
    const key = [..."abcdefghijkl"].find((key) => shardOf(key, 3) === shard)!;
    /** Opens a watch as the console does, and waits until it has begun. */
    const watchAt = (id: string) => {
      const connection = new NodeConnection(`http://${cluster.address(id)}`, {
        tls: null,
        token: "",
      });
      const request = {
        range: rangeOf(key),
        ...{ watchId: 1, fromRevision: 0, skipEvents: 0, withPrevious: false },
        ...{ noPuts: false, noDeletes: false },
      } as const;
      return openStream(new Endpoint(connection, `spread#${shard}`), {
        ...callOf(KEY_VALUE_WATCH_KEYS, request),
        signal: AbortSignal.timeout(timeoutMs),
      });
    };
    const watches = [await watchAt(victim), await watchAt(other)];

    cluster.freeze(victim);
    try {
      // The client sends an incremental backup, as `backup --follow` asks for, to the leader.
      const cursors = new Map([["default", ORIGIN]]);
      const backup = fetchBackup(kv, { request: { ...FULL_BACKUP, cursors } });
      const startMs = performance.now();
      await Promise.all([
        ...watches.map((watch) =>
          rejectsWith("UNREACHABLE", Array.fromAsync(watch))
        ),
        backup.next().finally(() => backup.return(undefined)),
      ]);
      assertLess(performance.now() - startMs, timeoutMs / 2);
    } finally {
      await cluster.killAll();
    }
  },
);
