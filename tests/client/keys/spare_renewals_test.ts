/** Each kind of lease, with the client's real retries, and with simulated nodes and time. */

import {
  assert,
  assertEquals,
  assertLess,
  assertLessOrEqual,
} from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { Reader } from "../../../base/encoding/protobuf.ts";
import { delay } from "../../../base/time/timer.ts";
import { Owner } from "../../../client/databases/shard_owner.ts";
import { Lease } from "../../../client/keys/lease.ts";
import { LeaseCalls } from "../../../client/keys/lease_calls.ts";
import type { Requests } from "../../../client/keys/requests.ts";
import { SPARES_MAX } from "../../../client/keys/spare_renewals.ts";
import { ListenerLease } from "../../../client/queues/listener_lease.ts";
import {
  type CallLimits,
  noResponse,
} from "../../../client/transport/channel.ts";
import { Connections } from "../../../client/transport/connections.ts";
import { JUMP_CHECK_MS } from "../../../client/transport/elapsed_time.ts";
import { Endpoints } from "../../../client/transport/endpoints.ts";
import type { Call } from "../../../client/transport/endpoint.ts";
import { ATTEMPT_MS } from "../../../client/transport/timeout.ts";
import {
  KEY_VALUE_KEEP_ALIVE,
  readStatusResponse,
  USERS_LOG_IN,
} from "../../../proto/generated/kvstore_client.ts";
import { nodeStatusOf } from "../../../proto/formats/node_status.ts";
import { FakeTime } from "../fake_time.ts";

const TTL_MS = 10_000;
const EMPTY_STATUS = nodeStatusOf(
  readStatusResponse(new Reader(new Uint8Array())),
);

/**
 * A client whose status queries all hang, so that no search for a node ever ends. `answerMs` tells
 * how long a renewal takes; Infinity if it hangs, too.
 */
function clientOf(
  addresses: string[],
  answerMs: (renewal: { address: string; count: number }) => number,
) {
  const connections = new Connections(addresses);
  const endpoints = new Endpoints(connections);
  const sentMs: number[] = [], renewedMs = [performance.now()];
  /** How long each renewal without an answer has waited. */
  const waitedMs: number[] = [];
  for (const endpoint of endpoints.all) {
    const { address } = endpoint;
    endpoint.call = async <Response>(
      { method }: Call<Response>,
      { timeoutMs = Infinity },
    ) => {
      const isRenewal = method.path === KEY_VALUE_KEEP_ALIVE.path;
      const ms = isRenewal
        ? answerMs({ address, count: sentMs.push(performance.now()) })
        : Infinity;
      await delay(Math.min(ms, timeoutMs));
      if (ms > timeoutMs) {
        if (isRenewal) waitedMs.push(timeoutMs);
        throw noResponse(address);
      }
      renewedMs.push(performance.now());
      return { error: null } as Response;
    };
  }
  const owner = ownerOf(endpoints);
  /** Makes a node the current node, as the response of a leader does. */
  const useFirstNode = () => {
    Object.assign(endpoints.all[0]!, { nodeId: "node1", serving: true });
    endpoints.follow("node1");
  };
  const close = () => connections.close();
  return {
    owner,
    sentMs,
    renewedMs,
    waitedMs,
    useFirstNode,
    [Symbol.dispose]: close,
  };
}

/** The calls of a client that must log in again. */
type Step = "status" | "login" | "renewal";

/**
 * A client with a password function, behind a proxy. `hangs` tells which calls get no answer.
 * `cluster` is what the nodes know, and `secret.password` is what the function returns.
 */
async function clientBehindProxy(hangs: (step: Step) => boolean) {
  const cluster = { id: "ours", password: "first" };
  const secret = { password: "first" };
  const login = { user: "app", password: () => secret.password };
  const connections = new Connections(["proxy:1"], { login });
  const endpoints = new Endpoints(connections), proxy = endpoints.all[0]!;
  const loginsMs: number[] = [], renewedMs = [0];
  /** The password with which the client has got its token. */
  let tokenOf = "";
  const reach = async (step: Step, { timeoutMs = Infinity }) => {
    const hasToken = step === "renewal" || !connections.mustLogIn;
    if (hangs(step)) {
      await delay(timeoutMs);
      throw noResponse(proxy.address);
    }
    if (hasToken && tokenOf !== cluster.password) {
      throw new DkvError("AUTH_TOKEN_INVALID", "The password has changed");
    }
  };
  proxy.status = async (limits) => {
    await reach("status", limits);
    const status = { clusterId: cluster.id, role: "leader", leader: "node1" };
    return { ...EMPTY_STATUS, ...status };
  };
  proxy.call = async <Response>(
    { method, request }: Call<Response>,
    limits: CallLimits,
  ) => {
    if (method.path !== USERS_LOG_IN.path) {
      await reach("renewal", limits);
      renewedMs.push(performance.now());
      return { error: null } as Response;
    }
    loginsMs.push(performance.now());
    await reach("login", limits);
    if (!new TextDecoder().decode(request).endsWith(cluster.password)) {
      throw new DkvError("AUTH_FAILED", "Wrong password");
    }
    tokenOf = cluster.password;
    return { token: "token" } as Response;
  };
  await endpoints.find();
  const owner = ownerOf(endpoints), close = () => connections.close();
  return {
    owner,
    cluster,
    secret,
    loginsMs,
    renewedMs,
    [Symbol.dispose]: close,
  };
}

function ownerOf(endpoints: Endpoints): Owner {
  return new Owner({
    find: () => endpoints,
    follow: (options, call) => call(endpoints, options),
  });
}

function leaseOf(owner: Owner): Lease {
  const requests = { home: "", ownerOf: () => owner } as unknown as Requests;
  const grant = { id: 1n, ttlMs: TTL_MS, sentMs: performance.now() };
  const { connections } = owner.endpoints;
  return new Lease(new LeaseCalls(requests), grant, connections);
}

/** Each function starts a lease, and returns the signal that tells its holder to stop. */
const KINDS: Record<string, (owner: Owner) => AbortSignal> = {
  "a plain lease": (owner) => leaseOf(owner).signal,
  "the lease of a lock or an election": (owner) => {
    const lease = leaseOf(owner);
    lease.useLocalDeadline();
    return lease.signal;
  },
  "the lease of a listener": (owner) => {
    const stop = new AbortController();
    new ListenerLease(owner, {
      id: 1n,
      leaseTtlMs: TTL_MS,
      since: performance.now(),
      onRenewed() {},
      onDoubt: (reason) => stop.abort(reason),
      onLost: (reason) => stop.abort(reason),
    });
    return stop.signal;
  },
};

/** Fails if the store could have let the lease expire. */
function assertKept(renewedMs: number[]): void {
  const untilMs = [...renewedMs.slice(1), performance.now()];
  const gapsMs = untilMs.map((ms, at) => ms - renewedMs[at]!);
  assertLessOrEqual(Math.max(...gapsMs), TTL_MS);
}

/** How many calls of each step get no answer after a change of the password. */
const LOSSES: Record<string, Partial<Record<Step, number>>> = {
  logins: { login: 4 },
  "status queries": { status: 4 },
  // Only a spare renewal learns in time that the token is refused.
  "the regular renewal and its search": { renewal: 1, status: 4 },
};

for (const [kind, start] of Object.entries(KINDS)) {
  Deno.test(`spare renewals: ${kind} lasts if a proxy loses nine of ten renewals`, async () => {
    using time = new FakeTime();
    using client = clientOf(
      ["proxy:1"],
      ({ count }) => count % 10 === 0 ? 5 : Infinity,
    );
    client.useFirstNode();
    const signal = start(client.owner);
    await time.advance(10 * TTL_MS);
    assertEquals(signal.reason, undefined);
    assertKept(client.renewedMs);
  });

  Deno.test(`spare renewals: ${kind} lasts if only one of the addresses answers`, async () => {
    using time = new FakeTime();
    using client = clientOf(
      ["node:1", "node:2", "node:3"],
      ({ address }) => address === "node:3" ? 5 : Infinity,
    );
    client.useFirstNode();
    const signal = start(client.owner);
    await time.advance(10 * TTL_MS);
    assertEquals(signal.reason, undefined);
    assertKept(client.renewedMs);
  });

  Deno.test(`spare renewals: ${kind} needs none if the store is near, and few if it is slow`, async () => {
    for (const [ms, sparesMax] of [[5, 0], [1200, 2]] as const) {
      using time = new FakeTime();
      // The regular renewals go to the first node.
      let spares = 0;
      using client = clientOf(["node:1", "node:2"], ({ address }) => {
        if (address === "node:2") spares++;
        return ms;
      });
      client.useFirstNode();
      start(client.owner);
      await time.advance(10 * TTL_MS);
      assertLessOrEqual(spares, sparesMax);
      assertKept(client.renewedMs);
    }
  });

  Deno.test(`spare renewals: ${kind} lasts if every answer suddenly takes seconds`, async () => {
    for (const slowMs of [1600, 2500, 3300, 4900]) {
      using time = new FakeTime();
      using client = clientOf(
        ["proxy:1"],
        ({ count }) => count <= 2 ? 5 : slowMs,
      );
      client.useFirstNode();
      const signal = start(client.owner);
      await time.advance(10 * TTL_MS);
      assertEquals(signal.reason, undefined, `${slowMs} ms`);
      assertKept(client.renewedMs);
    }
  });

  Deno.test(`spare renewals: ${kind} lasts if a busy proxy stalls for two seconds`, async () => {
    using time = new FakeTime();
    using stack = new DisposableStack();
    // The proxy serves each request in order, even if its client has given it up. At 25 ms per
    // request, the regular renewals keep the proxy busy for about half of the time.
    let freeMs = 0;
    const answerMs = () => {
      freeMs = Math.max(freeMs, performance.now()) + 25;
      return freeMs - performance.now();
    };
    const holders = [];
    for (let count = 0; count < 60; count++) {
      const client = stack.use(clientOf(["proxy:1"], answerMs));
      client.useFirstNode();
      holders.push({ client, signal: start(client.owner) });
      await time.advance(50);
    }
    await time.advance(TTL_MS);
    freeMs = performance.now() + 2000;
    await time.advance(5 * TTL_MS);
    for (const { client, signal } of holders) {
      assertEquals(signal.reason, undefined);
      assertKept(client.renewedMs);
    }
    assertLessOrEqual(freeMs - performance.now(), 500);
  });

  Deno.test(`spare renewals: ${kind} lasts if its shard splits while a node hangs`, async () => {
    using time = new FakeTime();
    const addresses = ["node:1", "node:2"];
    using old = clientOf(addresses, ({ address }) => {
      if (address === "node:1") return Infinity;
      throw new DkvError("WRONG_SHARD", "The shard has split");
    });
    using heir = clientOf(addresses, () => 5);
    for (const shard of [old, heir]) shard.useFirstNode();
    let { endpoints } = old.owner;
    const signal = start(
      new Owner({
        find: () => endpoints,
        follow: (options, call) =>
          call(endpoints, options).catch((error) => {
            if (error.code !== "WRONG_SHARD") throw error;
            return call(endpoints = heir.owner.endpoints, options);
          }),
      }),
    );
    await time.advance(2 * TTL_MS);
    assertEquals(signal.reason, undefined);
    assertKept(heir.renewedMs);
  });

  Deno.test(`spare renewals: ${kind} learns of its end while a node hangs`, async () => {
    using time = new FakeTime();
    using client = clientOf(["node:1", "node:2"], ({ address }) => {
      if (address === "node:1") return Infinity;
      throw new DkvError("LEASE_NOT_FOUND", "The lease has ended");
    });
    client.useFirstNode();
    const signal = start(client.owner);
    await time.advance(TTL_MS / 2);
    assertEquals(signal.reason?.message, "The lease has ended");
  });

  Deno.test(`spare renewals: ${kind} soon frees the few connections of a browser`, async () => {
    using time = new FakeTime();
    using client = clientOf(
      ["http://proxy:1"],
      ({ count }) => count % 3 === 0 ? 5 : Infinity,
    );
    client.useFirstNode();
    start(client.owner);
    await time.advance(3 * TTL_MS);
    assertEquals(new Set(client.waitedMs), new Set([ATTEMPT_MS]));
    assertKept(client.renewedMs);
  });

  Deno.test(`spare renewals: ${kind} soon gives up a silent connection after a suspension`, async () => {
    using time = new FakeTime();
    using client = clientOf(["node:1"], () => Infinity);
    client.useFirstNode();
    start(client.owner);
    time.jump(60 * TTL_MS);
    await time.advance(JUMP_CHECK_MS + ATTEMPT_MS);
    assertEquals(client.waitedMs, [ATTEMPT_MS]);
  });

  Deno.test(`spare renewals: ${kind} lasts while other calls wait in the client's line`, async () => {
    using time = new FakeTime();
    using client = clientOf(["node:1"], () => 5);
    client.useFirstNode();
    const end = Promise.withResolvers<void>();
    let started = 0;
    const calls = Array.from({ length: 1000 }, () =>
      client.owner.retry(() => {
        started++;
        return end.promise;
      }, { needsSlot: true, timeoutMs: Infinity }));
    const signal = start(client.owner);
    await time.advance(10 * TTL_MS);
    assertLess(started, calls.length);
    assertEquals(signal.reason, undefined);
    assertKept(client.renewedMs);
    end.resolve();
    await Promise.all(calls);
  });

  for (const [what, counts] of Object.entries(LOSSES)) {
    Deno.test(`spare renewals: ${kind} outlasts new passwords if a proxy loses ${what}`, async () => {
      using time = new FakeTime();
      const losses = { status: 0, login: 0, renewal: 0 };
      using client = await clientBehindProxy((step) => losses[step]-- > 0);
      const signal = start(client.owner);
      for (const password of ["second", "third", "fourth"]) {
        client.cluster.password = client.secret.password = password;
        Object.assign(losses, counts);
        await time.advance(3 * TTL_MS);
      }
      assertEquals(signal.reason, undefined);
      assertKept(client.renewedMs);
    });
  }

  Deno.test(`spare renewals: ${kind} sends a limited number in a long outage`, async () => {
    using time = new FakeTime();
    using client = clientOf(["proxy:1"], () => Infinity);
    const signal = start(client.owner);
    await time.advance(10 * TTL_MS);
    assert(client.sentMs.length > 0);
    assertLessOrEqual(client.sentMs.length, SPARES_MAX);
    assertEquals(signal.aborted, kind !== "a plain lease");
  });
}

Deno.test("spare renewals: many leases send few logins, whether those hang or are refused", async () => {
  for (const [isHung, perSecond] of [[true, 5], [false, 1]] as const) {
    using time = new FakeTime();
    let isRotated = false;
    using client = await clientBehindProxy((step) =>
      isRotated && isHung && step === "login"
    );
    client.cluster.password = "second";
    isRotated = true;
    for (let count = 0; count < 50; count++) {
      leaseOf(client.owner);
      await time.advance(10);
    }
    await time.advance(2 * TTL_MS);
    assertLessOrEqual(
      client.loginsMs.length,
      perSecond * 2 * TTL_MS / 1000 + 3,
    );
  }
});

Deno.test("spare renewals: another cluster at the same address gets no password", async () => {
  using time = new FakeTime();
  using client = await clientBehindProxy(() => false);
  Object.assign(client.cluster, { id: "theirs", password: "second" });
  leaseOf(client.owner);
  await time.advance(2 * TTL_MS);
  assertEquals(client.loginsMs, [0]);
});
