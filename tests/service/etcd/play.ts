/**
 * Plays a sequence of steps on one server and records every response.
 *
 * The outcome must depend on the sequence alone, not on timing. So a step that changes something
 * waits for all steps before it; only reads run concurrently. When watches deliver their events is
 * up to the server. Before a step whose outcome depends on that (a compaction, a cancellation, a
 * progress request, the end) the player therefore writes every key and waits until every watch has
 * delivered these changes.
 *
 * @module
 */

import type { EtcdClient, Outcome } from "./client.ts";
import {
  type Call,
  hasOtherKey,
  isRead,
  isUserCall,
  KEYS,
  type Request,
  resolve,
  type Revisions,
  type Step,
} from "./steps.ts";
import { ChunkClient, TrailerClient } from "./framing.ts";
import { Watches } from "./play_watches.ts";

/** A request and what came of it. */
export interface Exchange {
  /** The index of the step in the sequence; null for a request that the player added. */
  readonly step: number | null;
  readonly call: Call | "events" | "problems";
  readonly request: Request;
  readonly outcome: unknown;
  /** From the start of the sequence to the response. No lease is older. */
  readonly elapsedMs?: number;
}

/** The range of all keys. */
const EVERYTHING: Request = { key: "\0", range_end: "\0" };

/** One server under test. */
export class Player implements Disposable {
  readonly client: EtcdClient;
  readonly grpc: TrailerClient;
  readonly gateway: ChunkClient;
  readonly revisions: Revisions = { start: 0, current: 0, compacted: 0 };

  constructor(client: EtcdClient) {
    this.client = client;
    this.grpc = new TrailerClient(client);
    this.gateway = new ChunkClient(`http://${client.address}`);
  }

  /** Plays a sequence, then deletes all keys, leases, users and roles. */
  async play(steps: readonly Step[]): Promise<Exchange[]> {
    return await new Play(this).run(steps);
  }

  /** Updates the newest known revision from the header of a response. */
  observe(outcome: Outcome): void {
    if (!("response" in outcome)) return;
    const header = outcome.response["header"] as { revision?: string } | null;
    const revision = Number(header?.revision ?? 0);
    this.revisions.current = Math.max(this.revisions.current, revision);
  }

  [Symbol.dispose](): void {
    this.client[Symbol.dispose]();
    this.grpc[Symbol.dispose]();
  }
}

/** One sequence on one server. */
class Play {
  readonly #player: Player;
  readonly #startMs = performance.now();
  readonly #watches: Watches;
  readonly #exchanges: Promise<Exchange>[] = [];
  /** Whether some watch may not have delivered everything yet. */
  #isBehind = false;
  /** Whether there may be users and roles. */
  #hasUsers = false;
  /** Whether there have been other keys than `KEYS`. */
  #hasLargeHistory = false;

  constructor(player: Player) {
    this.#player = player;
    this.#watches = new Watches(player.client, player.gateway);
  }

  async run(steps: readonly Step[]): Promise<Exchange[]> {
    const { revisions } = this.#player;
    revisions.start = revisions.current;
    this.#hasUsers = steps.some(({ call }) => isUserCall(call));
    this.#hasLargeHistory = steps.some(({ request }) => hasOtherKey(request));
    for (const [at, step] of steps.entries()) {
      if (isRead(step)) this.#record(at, step, this.#unary(step));
      else await this.#change(at, step);
    }
    await this.#allDone();
    await this.#clean();
    const exchanges = await Promise.all(this.#exchanges);
    for (const [at, { id, events, start }] of this.#watches.all.entries()) {
      const request = { watch: at, watch_id: id, start_revision: start };
      exchanges.push({ step: null, call: "events", request, outcome: events });
    }
    const outcome = this.#watches.problems;
    return [...exchanges, {
      step: null,
      call: "problems",
      request: {},
      outcome,
    }];
  }

  /** Runs a step that may change something. */
  async #change(at: number, step: Step): Promise<void> {
    await this.#allDone();
    const { call, request } = step;
    switch (call) {
      case "Watch.create":
        return await this.#record(at, step, this.#create(step));
      case "Watch.cancel": {
        const id = String(request["watch_id"]);
        if (this.#watches.isOpen(id)) await this.#sync();
        return await this.#record(at, step, this.#watches.cancel(id));
      }
      case "Watch.progress": {
        await this.#sync();
        const { current } = this.#player.revisions;
        return await this.#record(at, step, this.#watches.progress(current));
      }
      case "Lease.LeaseKeepAlive":
        return await this.#record(at, step, this.#unary(step));
      case "KV.Compact": {
        await this.#sync();
        const { revision } = resolve(request, this.#player.revisions) as {
          revision: string;
        };
        const outcome = this.#unary(step);
        await this.#record(at, step, outcome);
        if ("response" in await outcome) {
          this.#player.revisions.compacted = Number(revision);
        }
        return;
      }
      case "Lease.LeaseGrant": {
        const outcome = this.#unary(step);
        await this.#record(at, step, outcome);
        return await this.#revokeChosen(request, await outcome);
      }
      default:
        this.#isBehind = true;
        return await this.#record(at, step, this.#unary(step));
    }
  }

  /** Revokes a lease whose id the server chose, because it would differ in lists of leases. */
  async #revokeChosen(request: Request, granted: Outcome): Promise<void> {
    if ((request["ID"] ?? "0") !== "0" || !("response" in granted)) return;
    await this.#call("Lease.LeaseRevoke", {
      ID: String(granted.response["ID"]),
    });
  }

  async #create({ request, isJson }: Step): Promise<unknown> {
    const { revisions } = this.#player;
    const resolved = resolve(request, revisions) as { start_revision?: string };
    const start = Number(resolved.start_revision ?? 0);
    if (start !== 0) this.#isBehind = true;
    return await this.#watches.create(resolved, {
      key: String(request["key"] ?? ""),
      rangeEnd: String(request["range_end"] ?? ""),
      filters: request["filters"] as string[] ?? [],
      start,
      compacted: revisions.compacted,
      isJson: isJson ?? false,
    });
  }

  /** Writes every key and waits until every watch has delivered the changes. */
  async #sync(): Promise<void> {
    if (!this.#isBehind) return;
    const puts = this.#watches.receiving("PUT");
    const isEnough = this.#watches.receiving("DELETE").every((watch) =>
      puts.includes(watch)
    );
    if (puts.length > 0 || !isEnough) await this.#putAll();
    if (!isEnough) await this.#deleteAll();
    this.#isBehind = false;
  }

  async #clean(): Promise<void> {
    await this.#putAll();
    await this.#deleteAll();
    this.#watches.end();
    const leases = await this.#call("Lease.LeaseLeases", {});
    if (!("response" in leases)) return;
    for (const { ID } of leases.response["leases"] as { ID: string }[]) {
      await this.#call("Lease.LeaseRevoke", { ID });
    }
    if (this.#hasLargeHistory) {
      // Later sequences read the history, and sort it on the assumption that it has few keys.
      const { revisions } = this.#player;
      await this.#call("KV.Compact", { revision: "current" });
      revisions.compacted = revisions.current;
    }
    if (!this.#hasUsers) return;
    const users = await this.#call("Auth.UserList", {});
    const roles = await this.#call("Auth.RoleList", {});
    if (!("response" in users && "response" in roles)) return;
    for (const name of users.response["users"] as string[]) {
      await this.#call("Auth.UserGet", { name });
      await this.#call("Auth.UserDelete", { name });
    }
    for (const role of roles.response["roles"] as string[]) {
      await this.#call("Auth.RoleGet", { role });
      await this.#call("Auth.RoleDelete", { role });
    }
  }

  /** Puts every key and waits until every watch for it has delivered the event. */
  async #putAll(): Promise<void> {
    await this.#call("KV.Txn", {
      success: KEYS.map((key) => ({ request_put: { key, value: "all" } })),
    });
    const { current } = this.#player.revisions;
    await this.#watches.delivered(this.#watches.receiving("PUT"), current);
  }

  /** Deletes every key and waits in the same way. All keys must exist. */
  async #deleteAll(): Promise<void> {
    await this.#call("KV.DeleteRange", EVERYTHING);
    const { current } = this.#player.revisions;
    await this.#watches.delivered(this.#watches.receiving("DELETE"), current);
  }

  /** Makes and records a call that is not part of the sequence. */
  async #call(call: Call, request: Request): Promise<Outcome> {
    const outcome = this.#unary({ call, request });
    await this.#record(null, { call, request }, outcome);
    return await outcome;
  }

  async #unary({ call, request, isJson }: Step): Promise<Outcome> {
    const { revisions } = this.#player;
    const client = isJson ? this.#player.gateway : this.#player.grpc;
    const outcome = await client.tryCall(call, resolve(request, revisions));
    this.#player.observe(outcome);
    return outcome;
  }

  async #record(
    step: number | null,
    { call, request }: Step,
    outcome: Promise<unknown>,
  ): Promise<void> {
    const exchange = outcome.then((outcome) => ({
      step,
      call,
      request,
      outcome,
      elapsedMs: performance.now() - this.#startMs,
    }));
    this.#exchanges.push(exchange);
    await exchange;
  }

  async #allDone(): Promise<void> {
    await Promise.all(this.#exchanges);
  }
}
