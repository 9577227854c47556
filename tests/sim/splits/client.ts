/**
 * A client of the database that splits. It routes by the layout that it knows, and asks for a newer
 * one only when a shard refuses a call with WRONG_SHARD. Like the client library, it retries a
 * write under the same name, and sends a refused write to the new owner in another session.
 *
 * @module
 */

import { DkvError } from "../../../base/errors.ts";
import {
  currentName,
  formatShardName,
  ownerOf,
  type ShardLayout,
  type ShardName,
} from "../../../proto/formats/shard_layout.ts";
import type { WriteId } from "../../../proto/generated/kvstore.ts";
import { ANONYMOUS, type Caller } from "../../../store/caller.ts";
import type { Request } from "../../../store/command.ts";
import { type Key, rangeOf } from "../../../store/range.ts";
import { recordsAccess } from "../../../store/reads/index_query.ts";
import type { Result } from "../../../store/result.ts";
import { attemptAt, type Failure } from "../attempt.ts";
import type { Cluster } from "../cluster.ts";
import type { SimGroup } from "../group.ts";
import { SPLIT_DATABASE } from "../plan.ts";
import { Random } from "../random.ts";
import { must } from "../violation.ts";
import type { DatabaseModel, Write } from "./database_model.ts";
import { counterOf, DATA, indexOf, recordsOf, SHARD_KEYS } from "./keys.ts";
import { checkRead, type Read, readAt, type ReadReply } from "./reads.ts";
import { Requests } from "./requests.ts";
import { callerOf, type Directory, rangeOfName } from "./routing.ts";

/** A client gives up a write after this many attempts at one shard. */
const ATTEMPTS_MAX = 6;
/** How often a refused client looks for the layout that explains the refusal. */
const POLL_MS = 20;

export interface SplitClientOptions {
  readonly cluster: Cluster;
  readonly directory: Directory;
  readonly model: DatabaseModel;
  /** Differs between the clients of a database, and is at least 1. */
  readonly number: number;
}

/** A write that is under way. */
interface Pending {
  readonly request: Request;
  readonly sequence: number;
  readonly write: Write;
}

/** Where a write goes, and in whose name. */
interface Route {
  readonly group: SimGroup;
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
  readonly #name: string;
  readonly #random: Random;
  readonly #requests: Requests;
  #layout: ShardLayout;
  /** It stays the same for some calls, so that leases are used and messages are finished. */
  #shardKey: Key;
  #isStopped = false;

  constructor({ cluster, directory, model, number }: SplitClientOptions) {
    this.#cluster = cluster;
    this.#directory = directory;
    this.#model = model;
    this.#name = `s${number}`;
    this.#random = new Random(cluster.plan.seed, this.#name);
    this.#requests = new Requests(this.#random, number);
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
    if (random.chance(350)) return this.#read(shardKey);
    const { sequence, write } = this.#model.begin(shardKey);
    const { group } = this.#directory.shards[this.#nameOf(shardKey).number]!;
    const replica = random.pick(group.clientTargets());
    // Reading a damaged file would throw here, where no node can handle it.
    const store = group.isIntact(replica.member)
      ? replica.group?.store
      : undefined;
    const request = this.#requests.next(shardKey, sequence, store);
    const pending = { request, sequence, write };
    if (random.chance(100)) this.#misdirect(pending);
    else this.#write(pending);
  }

  #nameOf(shardKey: Key): ShardName {
    return currentName(this.#layout, ownerOf(shardKey, this.#layout));
  }

  // ---------------------------------------------------------------- writes

  #write(pending: Pending): void {
    const name = this.#nameOf(pending.write.anchor);
    const { group } = this.#directory.shards[name.number]!;
    const client = formatShardName(this.#name, name);
    const reroute = () => {
      this.#layout = this.#directory.layout;
      const next = this.#nameOf(pending.write.anchor);
      if (formatShardName(this.#name, next) !== client) this.#write(pending);
      else if (!this.#isStopped) this.#cluster.clock.after(POLL_MS, reroute);
    };
    this.#send(pending, { group, caller: callerOf(name), client }, reroute);
  }

  /** Sends a write to any shard, like a foreign client that states no number of shards. */
  #misdirect(pending: Pending): void {
    const { group } = this.#random.pick(this.#directory.shards);
    const client = `${this.#name} at ${group.id}`;
    const route = { group, caller: ANONYMOUS, client };
    this.#send(pending, route, () => this.#write(pending));
  }

  /** Sends a write to one shard until its outcome is known, or the attempts are used up. */
  #send(pending: Pending, route: Route, onRefused: () => void): void {
    const { clock, lateCopies, plan } = this.#cluster;
    const { sequence, write } = pending;
    const { client, group } = route;
    const since = group.oracle.index;
    const writeId = { client, sequence, doneBelow: sequence, since };
    this.#model.sent(writeId);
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
        const mayRetry = reply.type === "error" || code === "OVERLOADED";
        if (mayRetry && ++attempts < ATTEMPTS_MAX) {
          return clock.after(this.#random.between(5, 200), attempt);
        }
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
    { request, group, caller, writeId }: Pending & Route & { writeId: WriteId },
    done: (reply: WriteReply | Failure) => void,
  ): void {
    const replica = this.#random.pick(group.clientTargets());
    const { timeoutMs } = this.#cluster.plan.client;
    attemptAt<WriteReply>(replica, {
      random: this.#random,
      done,
      handle: ({ respond, fail }) =>
        replica.group!.propose(request, {
          caller,
          writeId,
          timeoutMs,
          settle: (result) =>
            result instanceof Error
              ? fail(result)
              : respond({ type: "result", result }),
        }),
    });
  }

  // ---------------------------------------------------------------- reads

  #read(shardKey: Key): void {
    const name = this.#nameOf(shardKey);
    const { group, oracle } = this.#directory.shards[name.number]!;
    const read = this.#drawRead(shardKey, oracle.revision);
    const known = {
      revisions: new Map(this.#model.revisions),
      indexed: new Set(this.#model.indexed),
    };
    const replica = this.#random.pick(group.clientTargets());
    const { timeoutMs } = this.#cluster.plan.client;
    const { revision, serializable, range } = read;
    const reader = {
      caller: callerOf(name),
      timeoutMs,
      revision,
      serializable,
    };
    attemptAt<ReadReply>(replica, {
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
            respond(readAt(gate, read, reader));
          } catch (error) {
            fail(error);
          }
        });
      },
      done: (reply) => {
        if (reply.type === "read") {
          const meant = rangeOfName(this.#directory.layout, name);
          checkRead({ read, reply, known }, { history: oracle.history, meant });
          this.#cluster.count("splits: reads");
        } else if (reply.error?.code === "WRONG_SHARD") {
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

  #drawRead(shardKey: Key, newest: number): Read {
    const random = this.#random;
    const current = { revision: 0, serializable: random.chance(300) };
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
    const revision = Math.max(1, newest - random.below(40));
    return { range, revision, serializable: false };
  }
}
