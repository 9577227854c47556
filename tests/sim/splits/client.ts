/**
 * A client of the database that splits. It routes by the layout that it knows, and asks for a newer
 * one only when a shard refuses a call with WRONG_SHARD. Like the client library, it retries a
 * write under the same name, and sends a refused write to the new owner in another session.
 *
 * @module
 */

import { DkvError } from "../../../base/errors.ts";
import type { ReadCaller, ReadGate } from "../../../cluster/group/read_gate.ts";
import {
  currentName,
  formatShardName,
  ownerOf,
  type ShardLayout,
  type ShardName,
} from "../../../proto/formats/shard_layout.ts";
import type { Entry, WriteId } from "../../../proto/generated/kvstore.ts";
import { revertRequest } from "../../../service/grpc/history.ts";
import type { Request } from "../../../store/command.ts";
import { type Key, rangeOf } from "../../../store/range.ts";
import { recordsAccess } from "../../../store/reads/index_query.ts";
import type { Result } from "../../../store/result.ts";
import { ANONYMOUS, type Caller } from "../../../store/users/caller.ts";
import { delBatch, nextBatch } from "../../store/requests.ts";
import { attemptAt, type Failure } from "../attempt.ts";
import type { Cluster } from "../cluster.ts";
import { SPLIT_DATABASE } from "../plan.ts";
import { hasBacklogs } from "../plan.ts";
import { Random } from "../random.ts";
import { must } from "../violation.ts";
import type { DatabaseModel, Write } from "./database_model.ts";
import {
  counterOf,
  DATA,
  indexOf,
  RECORDS,
  recordsOf,
  SHARD_KEYS,
} from "./keys.ts";
import { Locker } from "./locker.ts";
import type { Quotas } from "./quotas.ts";
import { checkRead, type Read, readAt, type ReadReply } from "./reads.ts";
import { Requests } from "./requests.ts";
import { checkDiff, diffAt, type DiffReply } from "./reverts.ts";
import {
  callerOf,
  type Directory,
  rangeOfName,
  type Shard,
} from "./routing.ts";

/** A client gives up a write after this many attempts at one shard. */
const ATTEMPTS_MAX = 6;
/** How often a refused client looks for the layout that explains the refusal. */
const POLL_MS = 20;
/** The longest delay of a write that arrives after its client has given up. */
const ABANDONED_MS_MAX = 1000;
/** How many revisions back a read of the past, or a revert, may go. */
const PAST_REVISIONS_MAX = 40;

export interface SplitClientOptions {
  readonly cluster: Cluster;
  readonly directory: Directory;
  readonly model: DatabaseModel;
  readonly quotas: Quotas;
  /** Differs between the clients of a database, and is at least 1. */
  readonly number: number;
}

/** A write that is under way. */
interface Pending {
  readonly request: Request;
  readonly sequence: number;
  readonly write: Write;
  /** Gets the result, unless the client gives up before. */
  readonly onResult?: (result: Result) => void;
}

/** Where a write goes, and in whose name. */
interface Route {
  readonly shard: Shard;
  readonly caller: Caller;
  /** The id of the client's session there. */
  readonly client: string;
}

type WriteReply = { readonly type: "result"; readonly result: Result };

export class SplitClient {
  /** The number of successful writes. */
  writes = 0;
  readonly #cluster: Cluster;
  readonly #directory: Directory;
  readonly #model: DatabaseModel;
  readonly #quotas: Quotas;
  readonly #name: string;
  readonly #random: Random;
  readonly #requests: Requests;
  readonly #locker: Locker;
  #layout: ShardLayout;
  /** It stays the same for some calls, so that leases are used and messages are finished. */
  #shardKey: Key;
  /** The next batch of the client's delete, and the shard key whose owner gets it. */
  #batch: { request: Request; shardKey: Key } | null = null;
  #isStopped = false;

  constructor(
    { cluster, directory, model, quotas, number }: SplitClientOptions,
  ) {
    this.#cluster = cluster;
    this.#directory = directory;
    this.#model = model;
    this.#quotas = quotas;
    this.#name = `s${number}`;
    this.#random = new Random(cluster.plan.seed, this.#name);
    this.#requests = new Requests(this.#random, number, {
      hasBacklogs: hasBacklogs(this.#cluster.plan),
    });
    this.#locker = new Locker(this.#random);
    this.#layout = directory.layout;
    this.#shardKey = this.#random.pick(SHARD_KEYS);
  }

  /** Begins the next call after a pause. */
  think(): void {
    const { clock, idleMs, lateCopies, plan } = this.#cluster;
    const waitMs = 1 + this.#random.below(plan.client.thinkMsMax);
    clock.after(idleMs + waitMs + lateCopies.pauseMs(), () => {
      if (!this.#isStopped) this.#call();
    });
  }

  /** Begins no further calls. The current one continues. */
  stop(): void {
    this.#isStopped = true;
  }

  #call(): void {
    const random = this.#random;
    // Like a program that starts with an old number of shards in its configuration.
    if (random.chance(50)) {
      const { base, cuts } = this.#layout;
      this.#layout = {
        base,
        cuts: cuts.slice(0, random.below(cuts.length + 1)),
      };
    }
    if (random.chance(150)) this.#shardKey = random.pick(SHARD_KEYS);
    const shardKey = this.#shardKey;
    // A client that has begun to take a lock must make its next calls before the lease expires.
    if (random.chance(this.#locker.hasLease ? 600 : 100)) {
      return this.#useLock();
    }
    const { deleteBatchVisitsMax } = this.#cluster.plan.limits;
    if (deleteBatchVisitsMax && random.chance(this.#batch ? 300 : 50)) {
      return this.#deleteBatch();
    }
    if (random.chance(50)) return this.#revert(shardKey);
    if (random.chance(350)) {
      return this.#read(shardKey, this.#drawRead(shardKey));
    }
    const { sequence, write } = this.#model.begin(this.#name, shardKey);
    const { group } = this.#shardOf(shardKey);
    const replica = random.pick(group.clientTargets());
    // Reading a damaged file would throw here, where no node can handle it.
    const store = group.isIntact(replica.member)
      ? replica.group?.store
      : undefined;
    const request = this.#requests.next(shardKey, sequence, store);
    const pending = { request, sequence, write };
    // Misdirected writes have sessions of their own. The plan may allow only one session for each
    // client, so these sessions would lock other clients out for good if they never became idle.
    if (random.chance(100) && !this.#cluster.isHealed) this.#misdirect(pending);
    else if (random.chance(100)) this.#abandon(pending);
    else this.#write(pending);
  }

  /** Deletes some records of a shard. After a split, the delete goes on in one of the halves. */
  #deleteBatch(): void {
    const { request = delBatch(RECORDS), shardKey = this.#shardKey } =
      this.#batch ?? {};
    const onResult = (result: Result) => {
      const request = nextBatch(RECORDS, result);
      this.#batch = request && { request, shardKey };
    };
    this.#write({
      ...this.#model.begin(this.#name, shardKey),
      request,
      onResult,
    });
  }

  #useLock(): void {
    const locker = this.#locker;
    const { shardKey, awaited: range } = locker;
    if (range !== null) {
      const read = { range, revision: 0, allowStale: false };
      return this.#read(shardKey, read, (queue) => locker.saw(queue));
    }
    const { sequence, write } = this.#model.begin(this.#name, shardKey);
    const request = locker.next(sequence);
    const onResult = (result: Result) => locker.learn(result);
    this.#write({ request, sequence, write, onResult });
  }

  /** Takes the records of a whole shard back to an earlier revision. */
  #revert(shardKey: Key): void {
    const name = this.#nameOf(shardKey);
    const { history } = this.#shardOf(shardKey).oracle;
    const fromRevision = this.#pastRevision(shardKey);
    const read = { range: RECORDS, revision: 0, allowStale: false };
    this.#readAtGate(name, read, {
      readAt: (gate, reader) => diffAt(gate, fromRevision, reader),
      onReply: (reply) => {
        const meant = rangeOfName(this.#directory.layout, name);
        checkDiff(reply, { history, meant });
        if (reply.differences.length === 0) return this.think();
        const request = revertRequest(reply.differences, reply.toRevision);
        const pending = { ...this.#model.begin(this.#name, shardKey), request };
        // After a split, the differences must be found again in each of the two shards.
        this.#send(pending, this.#routeOf(shardKey), () => this.think());
      },
    });
  }

  #shardOf(shardKey: Key): Shard {
    return this.#directory.shards[this.#nameOf(shardKey).number]!;
  }

  #nameOf(shardKey: Key): ShardName {
    return currentName(this.#layout, ownerOf(shardKey, this.#layout));
  }

  // ---------------------------------------------------------------- writes

  #routeOf(shardKey: Key): Route {
    const name = this.#nameOf(shardKey);
    const client = formatShardName(this.#name, name);
    return { shard: this.#shardOf(shardKey), caller: callerOf(name), client };
  }

  #write(pending: Pending): void {
    const { anchor } = pending.write;
    const route = this.#routeOf(anchor);
    const reroute = () => {
      this.#layout = this.#directory.layout;
      if (this.#routeOf(anchor).client !== route.client) this.#write(pending);
      else if (!this.#isStopped) this.#cluster.clock.after(POLL_MS, reroute);
    };
    this.#send(pending, route, reroute);
  }

  /** Sends a write to any shard, like a foreign client that states no number of shards. */
  #misdirect(pending: Pending): void {
    const shard = this.#random.pick(this.#directory.shards);
    const client = `${this.#name} at ${shard.group.id}`;
    const route = { shard, caller: ANONYMOUS, client };
    pending.write.isMisdirected = true;
    this.#send(pending, route, () => this.#write(pending));
  }

  /** Gives up a write that is delayed on its way, and goes on with the next call. */
  #abandon(pending: Pending): void {
    const route = this.#routeOf(pending.write.anchor);
    const writeId = this.#newWriteId(pending, route);
    this.#cluster.clock.after(
      this.#random.below(ABANDONED_MS_MAX),
      () => this.#propose({ ...pending, ...route, writeId }, () => {}),
    );
    this.think();
  }

  #newWriteId({ sequence }: Pending, { client, shard }: Route): WriteId {
    const since = shard.oracle.index;
    const writeId = { client, sequence, doneBelow: sequence, since };
    this.#model.sent(writeId);
    return writeId;
  }

  /** Sends a write to one shard until its outcome is known, or the attempts are used up. */
  #send(pending: Pending, route: Route, onRefused: () => void): void {
    const { clock, lateCopies, plan } = this.#cluster;
    const { sequence, write } = pending;
    const { client, shard: { group } } = route;
    const writeId = this.#newWriteId(pending, route);
    const sendCopy = () =>
      this.#propose({ ...pending, ...route, writeId }, () => {});
    lateCopies.hold(() => group.isDeleted || sendCopy());
    let attempts = 0;
    const attempt = () => {
      if (this.#random.chance(plan.client.doubledWrites)) sendCopy();
      this.#propose({ ...pending, ...route, writeId }, (reply) => {
        const code = reply.type === "error"
          ? reply.error?.code
          : reply.result.type === "error" && reply.result.code;
        if (code === "WRONG_SHARD") return onRefused();
        if (code === "QUOTA_EXCEEDED") return this.think();
        const mayRetry = reply.type === "error" || code === "OVERLOADED";
        if (mayRetry && ++attempts < ATTEMPTS_MAX) {
          return clock.after(this.#random.between(5, 200), attempt);
        }
        if (reply.type === "result") pending.onResult?.(reply.result);
        if (code === false) {
          must(
            write.effect?.client === client,
            "acknowledged writes are committed",
            () => `${client} got a result for ${sequence}, which no log has`,
          );
          this.writes++;
        }
        this.think();
      });
    };
    attempt();
  }

  #propose(
    { request, shard, caller, writeId }: Pending & Route & { writeId: WriteId },
    done: (reply: WriteReply | Failure) => void,
  ): void {
    const replica = this.#random.pick(shard.group.clientTargets());
    const { timeoutMs } = this.#cluster.plan.client;
    attemptAt<WriteReply>(replica, {
      random: this.#random,
      done,
      handle: ({ respond, fail }) => {
        if (
          request.type === "put" &&
          !this.#quotas.admits(request, { replica, shard })
        ) {
          throw new DkvError("QUOTA_EXCEEDED", "the shard has no room");
        }
        replica.group!.requests.propose(request, {
          caller,
          writeId,
          timeoutMs,
          settle: (result) =>
            result instanceof Error
              ? fail(result)
              : respond({ type: "result", result }),
        });
      },
    });
  }

  // ---------------------------------------------------------------- reads

  #read(
    shardKey: Key,
    read: Read,
    onEntries?: (entries: readonly Entry[]) => void,
  ): void {
    const name = this.#nameOf(shardKey);
    const { history } = this.#shardOf(shardKey).oracle;
    const known = {
      revisions: new Map(this.#model.revisions),
      indexed: new Set(this.#model.indexed),
    };
    this.#readAtGate(name, read, {
      readAt: (gate, reader) => readAt(gate, read, reader),
      onReply: (reply) => {
        const meant = rangeOfName(this.#directory.layout, name);
        checkRead({ read, reply, known }, { history, meant });
        this.#cluster.count("splits: reads");
        if (typeof reply.entries !== "string") onEntries?.(reply.entries);
        this.think();
      },
    });
  }

  /** Reads at some replica of a shard. After an error, the client goes on with its next call. */
  #readAtGate<Reply extends ReadReply | DiffReply>(
    name: ShardName,
    read: Read,
    { readAt, onReply }: {
      readAt: (gate: ReadGate, reader: ReadCaller) => Reply;
      onReply: (reply: Reply) => void;
    },
  ): void {
    const { group, oracle } = this.#directory.shards[name.number]!;
    const replica = this.#random.pick(group.clientTargets());
    const { timeoutMs } = this.#cluster.plan.client;
    const { revision, allowStale, range } = read;
    const reader = {
      caller: callerOf(name),
      timeoutMs,
      revision,
      allowStale,
    };
    attemptAt<Reply>(replica, {
      random: this.#random,
      handle: ({ respond, fail }) => {
        const { gate, catalogue } = replica;
        // As the router does, a node refuses a name with a split that its catalogue lacks.
        if (
          name.known > (catalogue.database(SPLIT_DATABASE)?.groups.length ?? 0)
        ) {
          throw new DkvError("NO_LEADER", "the node doesn't know the split");
        }
        gate.wait({ type: "read", range }, reader, (error) => {
          try {
            if (error !== null) throw error;
            respond(readAt(gate, reader));
          } catch (error) {
            fail(error);
          }
        });
      },
      done: (reply) => {
        if (reply.type !== "error") return onReply(reply);
        if (reply.error?.code === "WRONG_SHARD") {
          const lastRevision = oracle.lastRevisionFor(name.known);
          must(
            (revision || Infinity) > lastRevision,
            "lists go on after a split",
            () => `${JSON.stringify({ name, read })}: ${reply.error?.message}`,
          );
          this.#layout = this.#directory.layout;
        }
        this.think();
      },
    });
  }

  #drawRead(shardKey: Key): Read {
    const random = this.#random;
    const current = { revision: 0, allowStale: random.chance(300) };
    if (random.chance(200)) {
      const index = indexOf(shardKey);
      return { ...current, range: recordsAccess(index).range, index };
    }
    const range = random.pick([
      DATA,
      DATA,
      rangeOf(counterOf(shardKey)),
      rangeOf(recordsOf(shardKey) + random.below(3)),
    ]);
    if (random.chance(600)) return { ...current, range };
    return {
      range,
      revision: this.#pastRevision(shardKey),
      allowStale: false,
    };
  }

  #pastRevision(shardKey: Key): number {
    const { revision } = this.#shardOf(shardKey).oracle;
    return Math.max(1, revision - this.#random.below(PAST_REVISIONS_MAX));
  }
}
