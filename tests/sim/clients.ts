/**
 * The clients of a simulated cluster. A client sends one request at a time to one replica. After an
 * error it moves to another replica, and retries a write with the same sequence number until the
 * outcome is known. Watches move between replicas too.
 *
 * @module
 */

import { trueWallMs } from "./clock.ts";
import { type Caller, TRUSTED } from "../../store/users/caller.ts";
import type { Request } from "../../store/command.ts";
import { isOneKey, rangeAfter } from "../../store/range.ts";
import type { Entry, Range } from "../../proto/generated/kvstore.ts";
import type { ReadCaller } from "../../cluster/group/read_gate.ts";
import { DkvError } from "../../base/errors.ts";
import { allSteps } from "../../base/resources/scheduler.ts";
import type { Group } from "../../cluster/group/group.ts";
import { ownStatement } from "../../cluster/group/parallel_read.ts";
import type { Result } from "../../store/result.ts";
import type { Watch } from "../../store/watches/watch.ts";
import { attemptAt, type Failure, type Responder } from "./attempt.ts";
import { textOf } from "./checks/states.ts";
import { WatchCheck } from "./checks/watches.ts";
import type { SimGroup } from "./group.ts";
import { GUEST, WEB } from "../store/users/permission_model.ts";
import {
  COUNTER,
  type Operation,
  type Query,
  type QueryResponse,
} from "./history.ts";
import { anyWrite, COUNT_KEY, countUp } from "./denokv_writes.ts";
import { Random } from "./random.ts";
import type { SimReplica } from "./replica.ts";
import { following, must } from "./violation.ts";
import type { Store } from "../../store.ts";
import { QueueWorker } from "../store/queues/queue_worker.ts";
import { answerOf } from "../store/indexes/index_model.ts";
import { IndexWorker } from "../store/indexes/index_worker.ts";
import { recordsAccess } from "../../store/reads/index_query.ts";
import {
  CURRENT,
  delBatch,
  type ModifyOperation,
  nextBatch,
  type PutOperation,
} from "../store/requests.ts";
import { pieceOfJournal } from "./directory.ts";

/** The behavior of the clients. */
export interface ClientPlan {
  readonly thinkMsMax: number;
  readonly keys: number;
  /** Of 1,000 responses, how many are lost. */
  readonly lostResponses: number;
  /** Of 1,000 writes, how many are sent to two replicas at once. */
  readonly doubledWrites: number;
  readonly timeoutMs: number;
  /** Before 1,000 calls, how often a client moves to another replica. */
  readonly moves: number;
  /** Before 1,000 calls, how often a client closes and continues as a new one. */
  readonly renewals: number;
}

type Transaction = Request & { type: "transact" };

/** The result of one attempt. */
type Reply =
  | { readonly type: "result"; readonly result: Result }
  | { readonly type: "query"; readonly response: QueryResponse }
  | Failure;

/** One attempt, as it arrives at a replica. */
interface Call extends Responder<Reply> {
  readonly operation: Operation;
}

/** Most lists of a run need several such pages. */
const SMALL_PAGE = {
  limit: 8,
  keysOnly: false,
  reverse: false,
  bytesMax: Infinity,
};
/** A client gives up after this many attempts. */
const ATTEMPTS_MAX = 6;
/** How many results a client leaves unconfirmed in a run with late copies. */
const UNCONFIRMED_MAX = 50;
const LEASE_TTL_MS = [1000, 2000, 4000] as const;
/** The largest difference between the wall clocks of nodes that receive Deno KV writes. */
const WALL_CLOCK_MS = 500;

/** One client. */
export class Client {
  readonly name: string;
  readonly #host: SimGroup;
  readonly #plan: ClientPlan;
  readonly #random: Random;
  #replica: SimReplica;
  /** Its id in the store. */
  #id: string;
  #renewals = 0;
  #sequence = 0;
  /** True if a write got no response: a copy may still be on its way. */
  #hasLostWrites = false;
  /** The highest applied index that the client has seen, for the `since` of its writes. */
  #index = 0;
  /** The sequence number of the last write that ended without a result. */
  #lastGivenUp = 0;
  #isStopped = false;
  /** The number of successful writes. */
  writes = 0;
  /** The last value read of each key. */
  readonly #seen = new Map<string, string>();
  #lease = 0n;
  #leases = 0;
  readonly #usesDenoKv: boolean;
  readonly #caller: Caller;
  #counts = 0;
  /** The next batch of the client's delete, if one is under way. */
  #batch: ReturnType<typeof nextBatch> = null;
  readonly #worker: QueueWorker | null;
  readonly #indexWorker: IndexWorker | null;

  /** A client whose name starts with `d` sends only the atomic writes and reads of Deno KV. */
  constructor(name: string, host: SimGroup) {
    const { plan } = host.cluster;
    this.name = this.#id = name;
    this.#usesDenoKv = name.startsWith("d");
    // Every other client is a user whose permissions the administrator changes.
    const isUser = plan.hasAdministrator && host.id === "default" &&
      Number(name.slice(1)) % 2 === 1;
    this.#caller = !isUser ? TRUSTED : this.#usesDenoKv ? WEB : GUEST;
    this.#plan = plan.client;
    this.#random = new Random(plan.seed, `${host.id} ${name}`);
    this.#worker = plan.hasQueues
      ? new QueueWorker(this.#random, Number(name.slice(1)))
      : null;
    this.#indexWorker = plan.hasIndexes ? new IndexWorker(this.#random) : null;
    this.#host = host;
    this.#replica = this.#random.pick(host.replicas);
  }

  start(): void {
    this.#think();
  }

  /** Sends no further requests. The current one continues. */
  stop(): void {
    this.#isStopped = true;
  }

  #think(): void {
    if (this.#isStopped) return;
    const waitMs = 1 + this.#random.below(this.#plan.thinkMsMax) +
      this.#host.cluster.lateCopies.pauseMs();
    this.#host.clock.after(this.#host.cluster.idleMs + waitMs, () => {
      if (!this.#isStopped) this.#request();
    });
  }

  #requestDenoKv(): void {
    const random = this.#random;
    const nowMs = trueWallMs(this.#host.clock) + random.below(WALL_CLOCK_MS);
    const kind = random.below(8) >> 1;
    if (kind === 3) return this.#write(anyWrite(random, nowMs));
    if (kind === 2) {
      const isLinearizable = random.chance(500);
      return this.#read({ start: "denokv", end: null }, { isLinearizable });
    }
    this.#readNewest(
      COUNT_KEY,
      (entry) => this.#write(countUp(entry, `${this.name}.${++this.#counts}`)),
    );
  }

  /** Ends its session, if that is safe, and continues under another id. */
  #renew(): void {
    const id = this.#id;
    const replica = this.#replica;
    if (!this.#hasLostWrites && replica.isUp) {
      replica.whenAvailable((group) => group.requests.endSession(id));
    }
    this.#id = `${this.name}#${++this.#renewals}`;
    this.#hasLostWrites = false;
  }

  #request(): void {
    if (this.#usesDenoKv) return this.#requestDenoKv();
    const random = this.#random;
    const { renewals } = this.#plan;
    if (renewals > 0 && random.chance(renewals)) this.#renew();
    if (this.#worker) {
      return this.#write(this.#worker.next(this.#readableStore));
    }
    const { deleteBatchVisitsMax } = this.#host.cluster.plan.limits;
    if (deleteBatchVisitsMax && random.chance(300)) return this.#useBatches();
    if (this.#indexWorker && random.chance(700)) {
      return this.#useIndexes(this.#indexWorker);
    }
    const key = `k${random.below(this.#plan.keys)}.${
      // Change the keys over time: checking linearizability is fast only with few operations per
      // key.
      Math.floor(this.#host.clock.nowMs / 10_000)
    }`;
    switch (random.below(16)) {
      case 0:
      case 1:
      case 2:
        return this.#write(this.#put(key));
      case 3:
      case 4:
      case 5:
        return this.#read(only(key), { isLinearizable: true });
      case 6:
        return this.#read(
          { start: "", end: null },
          { isLinearizable: random.chance(500) },
        );
      case 7:
        return this.#read(only(key), { isLinearizable: false, past: true });
      case 8: // The range also has the key that only transactions write.
        return this.#write({
          type: "delete",
          range: this.#sequence % 4
            ? { start: key, end: `${key}/` }
            : only(key),
          returnPrevious: random.chance(500),
        });
      case 9:
      case 10:
        return this.#compareAndSet(key);
      case 11:
        return this.#transact([
          this.#put(key),
          this.#put(`k${random.below(this.#plan.keys)}.both`),
          this.#putFile(),
          { type: "get", key, ...CURRENT },
        ]);
      case 12:
        return random.chance(300) ? this.#count() : this.#modify();
      case 13:
      case 14:
        return this.#useLease();
      default:
        return random.chance(150) ? this.#compact() : this.#count();
    }
  }

  /** Fills a range, or deletes one batch of that range. */
  #useBatches(): void {
    const random = this.#random;
    if (random.chance(400)) {
      const puts = [..."01234567"].filter(() => random.chance(500)).map((
        digit,
      ) => this.#put(`m${digit}`));
      return this.#transact([...puts, { ...this.#put("m3.ttl"), ttlMs: 1000 }]);
    }
    const range = { start: "m", end: "n" };
    if (this.#batch !== null) {
      this.#host.cluster.count("later batches of deletes");
    }
    this.#write(
      this.#batch ?? delBatch(range),
      (result) => this.#batch = nextBatch(range, result),
    );
  }

  #useIndexes(worker: IndexWorker): void {
    const random = this.#random;
    const { model } = this.#host.oracle;
    if (random.chance(700)) {
      return this.#write(worker.nextWrite(model.now, this.#lease));
    }
    const ofIndex = worker.nextQuery();
    const { range } = recordsAccess(ofIndex.range.index);
    const isPast = random.chance(200);
    const revision = isPast
      ? Math.max(0, model.revision - random.below(60))
      : 0;
    const isLinearizable = !isPast && random.chance(700);
    this.#query({ range, revision, isLinearizable, ofIndex }, ({ answer }) => {
      worker.answered(ofIndex, answer!);
      this.#think();
    });
  }

  /** Reading a damaged file would throw here, where no node can handle it. */
  get #readableStore(): Store | undefined {
    const { group, member } = this.#replica;
    return this.#host.isIntact(member) ? group?.store : undefined;
  }

  #put(key: string, lease = 0n): PutOperation {
    return {
      type: "put",
      key,
      value: bytesOf(`${this.name}.${this.#sequence + 1}`),
      lease,
      returnPrevious: false,
    };
  }

  /** Stores a piece of a node's own files, which must never pass as a part of that file. */
  #putFile(): PutOperation {
    const { directory, diskRandom } = this.#replica.machine;
    return {
      ...this.#put("file"),
      value: pieceOfJournal(directory, diskRandom),
    };
  }

  #compareAndSet(key: string): void {
    const seen = this.#seen.get(key);
    if (seen === undefined || seen === "") {
      return this.#read(only(key), { isLinearizable: true });
    }
    this.#seen.delete(key);
    const target = { value: bytesOf(seen) };
    this.#transact([this.#put(key)], {
      compares: [{ key, relation: "equal", ...target }],
      else: [{ type: "get", key, ...CURRENT }],
    });
  }

  /** Increments a counter shared by all clients, with a read and a conditional write. */
  #count(): void {
    this.#readNewest("c", (entry) => {
      const count = Number(entry === undefined ? 0 : textOf(entry.value));
      const put = { ...this.#put("c"), value: bytesOf(String(count + 1)) };
      const target = { modRevision: entry?.modRevision ?? 0 };
      this.#transact([put], {
        compares: [{ key: "c", relation: "equal", ...target }],
      });
    });
  }

  /** Increments a counter in the store and appends to a list. Each must happen exactly once. */
  #modify(): void {
    const random = this.#random;
    const common = {
      type: "modify",
      encoding: "decimal",
      returnPrevious: random.chance(300),
    } as const;
    const add: ModifyOperation = {
      ...common,
      key: COUNTER,
      function: "add",
      operand: bytesOf("1"),
    };
    const append: ModifyOperation = {
      ...common,
      // Change the keys over time: the model has no limit on the results of sessions.
      key: `w${Math.floor(this.#host.clock.nowMs / 1000)}`,
      function: "append",
      operand: bytesOf(`${this.name}.${this.#sequence + 1} `),
    };
    this.#transact(random.chance(500) ? [add, append] : [add]);
  }

  #useLease(): void {
    const random = this.#random;
    if (random.chance(200)) {
      const put = this.#put(`l${random.below(3)}`);
      return this.#write({ ...put, ttlMs: random.pick(LEASE_TTL_MS) });
    }
    if (this.#lease === 0n) {
      this.#leases++;
      const number = Number(this.name.slice(1)) * 1_000_000 + this.#leases;
      const lease = BigInt(number);
      return this.#write(
        { type: "grant", lease, ttlMs: random.pick(LEASE_TTL_MS) },
        () => this.#lease = lease,
      );
    }
    const lease = this.#lease;
    const forget = (result: Result) => {
      if (result.type === "error") this.#lease = 0n;
    };
    switch (random.below(4)) {
      case 0:
        return this.#write(this.#put(`l${this.name}`, lease), forget);
      case 1:
        if (random.chance(300)) {
          this.#lease = 0n;
          return this.#write({ type: "revoke", lease });
        }
        return this.#write(this.#put(`l${random.below(3)}`, lease), forget);
      default:
        return this.#write({ type: "keepAlive", lease }, forget);
    }
  }

  #compact(): void {
    const { revision } = this.#host.oracle.model;
    const behind = this.#random.below(40);
    if (revision <= behind) return this.#think();
    this.#write({ type: "compact", revision: revision - behind, raise: false });
  }

  #read(
    range: Range,
    { isLinearizable, past = false }: {
      isLinearizable: boolean;
      past?: boolean;
    },
  ): void {
    const { revision } = this.#host.oracle.model;
    const at = past ? Math.max(0, revision - this.#random.below(60)) : 0;
    this.#query({ range, revision: at, isLinearizable }, (response) => {
      if (range.end === range.start + "\0" && !past) {
        const [entry] = response.entries;
        const value = entry === undefined ? "" : textOf(entry.value);
        this.#seen.set(range.start, value);
      }
      this.#think();
    });
  }

  // Calls.

  #readNewest(
    key: string,
    then: (entry: Entry | undefined) => void,
  ): void {
    const query = { range: only(key), revision: 0, isLinearizable: true };
    this.#query(query, ({ entries }) => then(entries[0]));
  }

  #transact(then: Transaction["then"], rest: Partial<Transaction> = {}): void {
    this.#write({ type: "transact", compares: [], then, else: [], ...rest });
  }

  #query(query: Query, then: (response: QueryResponse) => void): void {
    const operation = this.#begin(null, query);
    this.#run(operation, (reply) => {
      if (reply.type === "query") then(reply.response);
      else this.#think();
    });
  }

  #write(request: Request, then: (result: Result) => void = () => {}): void {
    const operation = this.#begin(request, null);
    this.#run(operation, (reply) => {
      if (reply.type === "result") {
        this.writes++;
        then(reply.result);
      }
      this.#think();
    });
  }

  #begin(request: Request | null, query: Query | null): Operation {
    const { history, leaseTimes } = this.#host;
    let writeId = null;
    // A write without an id is never retried, so its outcome may stay unknown.
    const isPlain = request?.type === "put" || request?.type === "delete" ||
      request?.type === "transact";
    const isBare = request?.type === "atomicWrite" ||
      (isPlain && this.#random.chance(100));
    if (request !== null && !isBare) {
      const sequence = ++this.#sequence;
      writeId = {
        client: this.#id,
        sequence,
        doneBelow: this.#doneBelow(),
        since: this.#since(),
      };
      leaseTimes.called(this.#id, sequence);
    }
    return history.begin({ client: this.name, request, query, writeId });
  }

  /**
   * With late copies, a client confirms its results late, as if an older write were still in
   * flight. Otherwise, `doneBelow` alone would refuse every late copy while the client has a
   * session.
   */
  #doneBelow(): number {
    if (this.#host.cluster.plan.lateCopies === null) return this.#sequence;
    return Math.max(this.#sequence - UNCONFIRMED_MAX, this.#lastGivenUp + 1);
  }

  /** Asks the client's replica for its applied index. The replica may be far behind. */
  #since(): number {
    const index = this.#replica.group?.store.appliedIndex ?? 0;
    return this.#index = Math.max(this.#index, index);
  }

  /** Perhaps holds a copy of a write back, and returns true if so. The client gets no response. */
  #holdCopy(operation: Operation): boolean {
    const { cluster } = this.#host;
    return operation.writeId !== null && cluster.lateCopies.hold(() => {
      if (this.#host.isDeleted) return;
      cluster.count("late copies");
      this.#call(
        this.#random.pick(this.#host.clientTargets()),
        operation,
        () => {},
      );
    });
  }

  #run(operation: Operation, done: (reply: Reply) => void): void {
    const { history } = this.#host;
    if (this.#random.chance(this.#plan.moves)) {
      this.#replica = this.#random.pick(this.#host.clientTargets());
    }
    let attempts = 0;
    // A proxy may have made the copy, so the client still ends its session when it closes.
    let isUncertain = this.#holdCopy(operation);
    /** The operation with the `since` that its attempts state now. */
    let sent = operation;
    const uncertain = () => {
      isUncertain = true;
      if (operation.writeId !== null) this.#hasLostWrites = true;
    };
    const attempt = () => {
      attempts++;
      const { doubledWrites } = this.#plan;
      if (operation.writeId !== null && this.#random.chance(doubledWrites)) {
        const other = this.#random.pick(this.#host.clientTargets());
        if (other !== this.#replica) {
          uncertain();
          this.#call(other, sent, () => {});
        }
      }
      this.#call(this.#replica, sent, (reply) => {
        if (reply.type === "result") {
          this.#checkSequence(operation, reply.result);
        }
        if (reply.type !== "error") {
          history.succeeded(operation, reply);
          return done(reply);
        }
        if (!(reply.error?.noEffect ?? false)) uncertain();
        // As in the client library, a write gets a newer index only if it can't have been applied.
        const isExpired = reply.error?.code === "SESSION_EXPIRED";
        if (isExpired && !isUncertain) {
          this.#host.cluster.count("writes sent with a newer index");
          sent = {
            ...sent,
            writeId: { ...sent.writeId!, since: this.#since() },
          };
        }
        this.#replica = this.#random.pick(this.#host.clientTargets());
        const isFinal = (isExpired && isUncertain) ||
          reply.error?.code.startsWith("REVISION_") ||
          reply.error?.code === "PERMISSION_DENIED" ||
          reply.error?.code === "QUOTA_EXCEEDED" ||
          (operation.request !== null && operation.writeId === null);
        if (isFinal || attempts >= ATTEMPTS_MAX) {
          this.#lastGivenUp = operation.writeId?.sequence ?? this.#lastGivenUp;
          history.gaveUp(operation, isUncertain ? "unknown" : "failed");
          return done(reply);
        }
        this.#host.clock.after(this.#random.between(5, 200), attempt);
      });
    };
    attempt();
  }

  #checkSequence(operation: Operation, result: Result): void {
    must(
      result.type !== "error" || result.code !== "SEQUENCE_STALE",
      "retries are recognized",
      () =>
        `${this.name} got SEQUENCE_STALE for ${operation.writeId?.sequence}, which is still pending`,
    );
  }

  /** Makes one attempt at one replica. Calls `done` exactly once. */
  #call(
    replica: SimReplica,
    operation: Operation,
    done: (reply: Reply) => void,
  ): void {
    attemptAt<Reply>(replica, {
      random: this.#random,
      done,
      handle: (responder) => {
        const call = { operation, ...responder };
        if (operation.query === null) this.#propose(replica, call);
        else this.#readThroughGate(replica, call);
      },
    });
  }

  /**
   * Asks any replica, even one that can't be a witness. A replica that is down has no statement.
   */
  #askWitness(done: (statement: string) => void): void {
    const witness = this.#random.pick(this.#host.clientTargets());
    if (!witness.isUp) return done("");
    witness.whenAvailable((group) => done(ownStatement(group)));
  }

  /** Asks the replica's quota. Returns a function to call when the write has ended. */
  #admit({ quota, member }: SimReplica, request: Request): () => void {
    // Reading a damaged file would throw here, where no node can handle it.
    if (quota === null || !this.#host.isIntact(member)) return () => {};
    const rule = "quotas follow their model";
    const release = following(rule, member, () => quota.admit(request));
    if (release === null) throw new DkvError("QUOTA_EXCEEDED", "no room");
    return release;
  }

  #propose(replica: SimReplica, { operation, respond, fail }: Call): void {
    const releaseQuota = this.#admit(replica, operation.request!);
    try {
      replica.group!.requests.propose(operation.request!, {
        caller: this.#caller,
        writeId: operation.writeId,
        timeoutMs: this.#plan.timeoutMs,
        settle: (outcome) => {
          releaseQuota();
          if (outcome instanceof Error) fail(outcome);
          else if (isRefusal(outcome)) {
            if (outcome.code === "SESSION_EXPIRED") {
              this.#host.cluster.count("forgotten writes refused");
            }
            fail(new DkvError(outcome.code, outcome.message));
          } else respond({ type: "result", result: outcome });
        },
      });
    } catch (error) {
      releaseQuota();
      throw error;
    }
  }

  /** Reads as the handlers of a node do: a key like the pipeline, and a range like a list. */
  #readThroughGate(
    replica: SimReplica,
    { operation, respond, fail }: Call,
  ): void {
    const { gate } = replica;
    const query = operation.query!;
    const { range, revision, isLinearizable } = query;
    const { timeoutMs } = this.#plan;
    const allowStale = !isLinearizable;
    // The guest is often refused, which would leave too few linearizable reads to check.
    const caller = allowStale && this.#caller === GUEST ? GUEST : TRUSTED;
    const reader = { caller, timeoutMs, allowStale, revision };
    const access = { type: "read", range } as const;
    const statements = isLinearizable && revision === 0
      ? gate.confirmingStatements(access, caller)
      : [];
    if (statements.length > 0 && this.#random.chance(400)) {
      const response = readAfterWait(replica, query, reader);
      return this.#askWitness((statement) => {
        const isConfirmed = statements.includes(statement);
        this.#host.cluster.count(
          `parallel reads ${isConfirmed ? "confirmed" : "refuted"}`,
        );
        if (isConfirmed) respond({ type: "query", response });
        else fail(new DkvError("NO_LEADER", "not confirmed"));
      });
    }
    const read = (error: DkvError | null) => {
      if (error !== null) return fail(error);
      try {
        const response = readAfterWait(replica, query, reader);
        if (replica.group!.store.expiry.isBehind) {
          this.#host.cluster.count("expiry: reads in a backlog");
        }
        respond({ type: "query", response });
      } catch (error) {
        fail(error);
      }
    };
    if (!isOneKey(range)) return gate.wait(access, reader, read);
    const get = { target: range.start, request: { allowStale }, timeoutMs };
    gate.waitForBatch([get], caller, (_, error) => read(error));
  }
}

/** True if the sessions have refused a write. The store doesn't remember this result. */
function isRefusal(result: Result): result is Result & { type: "error" } {
  return result.type === "error" &&
    (result.code === "OVERLOADED" || result.code === "SESSION_EXPIRED");
}

function readAfterWait(
  { gate, group }: SimReplica,
  { range, ofIndex }: Query,
  reader: ReadCaller,
): QueryResponse {
  const { store: { revision, expiry }, clock: { wallMs } } = group!;
  const untilMs = Math.max(expiry.untilMs, reader.allowStale ? wallMs : 0);
  const state = { revision, hiddenUntilMs: reader.revision ? 0 : untilMs };
  const access = { type: "read", range } as const;
  if (isOneKey(range)) {
    const entry = gate.get(access, reader);
    return { ...state, entries: entry === null ? [] : [entry] };
  }
  using views = gate.open(access, reader);
  if (ofIndex !== undefined) {
    return { ...state, entries: [], answer: answerOf(ofIndex, views.keys) };
  }
  const entries: Entry[] = [];
  for (let rest = range;;) {
    const page = allSteps(views.keys.page(rest, SMALL_PAGE));
    entries.push(...page.entries);
    if (!page.more) return { ...state, entries };
    rest = rangeAfter(rest, { entries, reverse: false });
  }
}

/** A watch that lasts for the whole run. */
export class WatchClient {
  readonly #host: SimGroup;
  readonly #random: Random;
  readonly #name: string;
  readonly #range: Range;
  /** Of 1,000 deliveries, how many find the client's buffer full. */
  readonly #fullPerMille: number;
  readonly #withPrevious: boolean;
  #check: WatchCheck | null = null;
  #replica: SimReplica | null = null;
  #watch: Watch | null = null;
  #generation = 0;
  /** Checks of the events delivered since the last Ready cycle. */
  #pending: (() => void)[] = [];
  #isStable = false;
  /** Identifies the current watch, so that the callbacks of earlier watches have no effect. */
  #session: object = {};

  constructor(name: string, host: SimGroup) {
    const random = new Random(host.cluster.plan.seed, `${host.id} ${name}`);
    this.#name = name;
    this.#range = random.pick([
      { start: "", end: null },
      { start: "k", end: "l" },
      { start: "l", end: null },
      only("c"),
    ]);
    this.#random = random;
    this.#fullPerMille = random.pick([0, 100, 600, 950]);
    this.#withPrevious = random.chance(500);
    this.#host = host;
  }

  /** From now on the buffer is never full, and the watch stays at its replica. */
  stabilize(): void {
    this.#isStable = true;
  }

  /** Starts to check the connection from time to time. */
  start(): void {
    this.#host.clock.after(this.#random.between(20, 300), () => {
      this.#checkConnection();
      this.start();
    });
  }

  /** Checks the delivered events, once the oracle contains what the cycle committed. */
  afterCycle(replica: SimReplica): void {
    if (replica !== this.#replica) return;
    const pending = this.#pending;
    this.#pending = [];
    for (const check of pending) check();
  }

  complete(revision: number): void {
    this.#check?.complete(revision);
  }

  #checkConnection(): void {
    const replica = this.#replica;
    if (replica !== null) this.afterCycle(replica);
    const choice = this.#host.clientTargets().filter(({ isUp }) => isUp);
    if (
      replica !== null && replica.generation === this.#generation &&
      choice.includes(replica)
    ) {
      if (this.#watch === null) return this.#connect(replica);
      if (this.#isStable || !this.#random.chance(30)) return;
    }
    this.#watch?.stop();
    this.#replica = null;
    this.#watch = null;
    if (choice.length > 0) this.#connect(this.#random.pick(choice));
  }

  #connect(replica: SimReplica): void {
    this.#replica = replica;
    this.#generation = replica.generation;
    this.#pending = [];
    replica.whenAvailable((group) => {
      if (this.#replica !== replica || this.#watch !== null) return;
      this.#watch = this.#add(group, replica);
      this.#check ??= new WatchCheck(this.#host.oracle, {
        name: this.#name,
        range: this.#range,
        fromRevision: this.#watch.fromRevision,
      });
    });
  }

  #add(group: Group, replica: SimReplica): Watch {
    const random = this.#random;
    const isFull = () => !this.#isStable && random.chance(this.#fullPerMille);
    const session = {};
    this.#session = session;
    return group.watchers.add({
      caller: TRUSTED,
      range: this.#range,
      fromRevision: this.#check?.nextRevision ?? random.below(2),
      skip: this.#check?.skip ?? 0,
      withPrevious: this.#withPrevious,
      noPuts: false,
      noDeletes: false,
      hasRoom: () => !isFull(),
      deliver: (events, throughRevision) => {
        if (isFull()) return false;
        if (session === this.#session) {
          this.#pending.push(() =>
            this.#check!.delivered(events, throughRevision)
          );
        }
        return true;
      },
      progressed: (throughRevision) => {
        if (session !== this.#session) return;
        this.#pending.push(() => this.#check!.delivered([], throughRevision));
      },
      cancel: (error, compactRevision) => {
        if (session !== this.#session) return;
        // The node deletes the replica, or stops it.
        if (error.code === "SHUTTING_DOWN" || replica.disk.rows.file.damage) {
          return;
        }
        const isDeleted = replica.catalogue.group(group.id) === null;
        if (error.code === "DATABASE_NOT_FOUND" && isDeleted) return;
        const isAlone = error.code === "NO_LEADER" &&
          (replica.machine.host?.peers.isSuspended ||
            group.core.leader === null || replica.disk.exhausted ||
            group.divergence !== null || group.detours.isInUse);
        must(
          isAlone || error.code === "REVISION_COMPACTED",
          "watches end only for a known reason",
          () => `${this.#name} ended with: ${error.message}`,
        );
        if (isAlone) {
          // The next check of the connection starts the watch again.
          this.#pending.push(() => this.#watch = null);
          return;
        }
        this.#pending.push(() => {
          this.#check!.compacted(compactRevision);
          this.#watch = null;
        });
      },
    });
  }
}

function only(key: string): Range {
  return { start: key, end: key + "\0" };
}

function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}
