/**
 * The nodes of a cluster as a client sees them, and the choice of the node for the next request.
 *
 * ```text
 *             find(): query all nodes, prefer the leader
 *   no current ─────────────────────────────────▶ current ◀─┐ follow(): a response
 *       ▲                                            │  └───┘ names another leader
 *       └──── avoid(): unreachable, silent ──────────┘
 *             or without a leader
 * ```
 *
 * Writes go to the _current_ node, which is the leader if possible. Reads go to the other serving
 * nodes that are near, round-robin. A node is _serving_ if its last status named a leader, and no
 * request to it has failed since. The status of nodes that aren't serving is queried every two
 * seconds.
 *
 * After one node has gone silent, the other nodes are _in doubt_: their connections may be dead,
 * too, until they answer a status query. A node _has data_ if it is serving, isn't in doubt, and
 * has a replica of the database. A node without a replica would pass each read on to another node.
 *
 * @module
 */

import { DkvError, hasClass, hasCode } from "../../base/errors.ts";
import {
  clearInterval,
  clearTimeout,
  delay,
  performance,
  setInterval,
  setTimeout,
  type Timer,
} from "../../base/time/timer.ts";
import { isLimited, type NodeStatus } from "../../proto/formats/node_status.ts";
import type { CallLimits } from "./channel.ts";
import {
  closedError,
  type Connections,
  type NodeConnection,
} from "./connections.ts";
import type { CallOptions } from "../calls/arguments.ts";
import { Deadline } from "./deadline.ts";
import { KnownLayout } from "./known_layout.ts";
import { LogPositions } from "./log_positions.ts";
import type { NodeAffinity } from "./node_affinity.ts";
import { backoffMs, isTransient, LateLoginError } from "./retry.ts";
import { connectionFailure, unreachableError } from "./unreachable.ts";
import { keepRequestAlive, SHARED_WORK_MS_MAX } from "./worker_requests.ts";
import { inBackground } from "./runtime.ts";
import {
  type DatabasePin,
  Endpoint,
  logInCallOf,
  PROBE_MS,
  PROBE_MS_MAX,
} from "./endpoint.ts";

/** How long `find` waits for the leader to respond once another node has. */
const PREFER_LEADER_MS = 150;
/**
 * For this time after a node has failed, a search prefers all other nodes. It is also the interval
 * of the status queries to nodes that aren't serving, or that seem far away.
 */
const AVOID_MS = 2000;
/** A node counts as near if a round trip takes at most this time, as it does within a region. */
const NEAR_MS = 10;
/** How often a client asks one node for the members, even while the program makes no calls. */
const MEMBERS_MS = 5000;
/**
 * Timeout of the first attempt to log in; doubled with each attempt, up to the maximum. Checking a
 * password takes long on purpose, and a fixed timeout would keep clients away from a busy node.
 */
const LOGIN_MS = 5000;
const LOGIN_MS_MAX = 40_000;
/**
 * A search gives up after this many rounds if most addresses belong to another cluster. One round
 * proves too little: a load balancer may give the next connection to a node of the client's
 * cluster.
 */
const OUTNUMBERED_ROUNDS_MAX = 7;

/** Which nodes may get a read. */
export interface ReadRouting {
  readonly allowStale: boolean;
  /** Keeps the calls of one stale read, such as the pages of a list, at the same node. */
  readonly affinity?: NodeAffinity | undefined;
}

/** The nodes that a client can use, and the choice between them. */
export class NodeChoice {
  readonly #database: string;
  #all: readonly Endpoint[] = [];
  /** The connections from which `#all` was made. */
  #allOf: readonly NodeConnection[] = [];
  #cancelMembersQuery = () => {};
  #current: Endpoint | null = null;
  #finding: Promise<Endpoint> | null = null;
  /** Aborted to end the pause between two rounds of a search. */
  #searchPause: AbortController | undefined;
  /** The last error of a status query; null once a node with a leader was found. */
  #reason: DkvError | null = null;
  #isClosed = false;
  /** Position of the round-robin over `all`. */
  #readerAt = 0;
  /**
   * The timer that queries the nodes that aren't serving. It runs only while there are such nodes.
   */
  #recheck: Timer | undefined;

  readonly sharding: KnownLayout = new KnownLayout();
  readonly connections: Connections;
  /** The id of the client's database, which later calls carry. Empty until a node has told it. */
  readonly pin: DatabasePin;
  /** The newest index that the client has seen of each Raft log, which its writes must state. */
  readonly positions: LogPositions;

  constructor(
    connections: Connections,
    database = "",
    { pin = { id: "" } }: { pin?: DatabasePin } = {},
  ) {
    this.connections = connections;
    this.pin = pin;
    const { cluster } = connections;
    this.positions = new LogPositions({ cluster, database: pin });
    this.#database = database;
    connections.dependents.add(this);
  }

  /** One endpoint for each address that the client uses now (`members.ts`). */
  get all(): readonly Endpoint[] {
    if (this.#allOf === this.connections.all) return this.#all;
    this.#allOf = this.connections.all;
    return this.#all = this.#allOf.map((connection) =>
      this.#all.find((known) => known.connection === connection) ??
        new Endpoint(connection, this.#database, { pin: this.pin })
    );
  }

  /** The node that gets the writes, the leader if possible; null if none is known: call `find`. */
  get current(): Endpoint | null {
    return this.#current;
  }

  /**
   * Before the first search of a client with the option `lazy`: the node that the search must
   * choose, because the client has no other address. Otherwise null, and also if the client must
   * log in first.
   */
  get onlyCandidate(): Endpoint | null {
    const [only, other] = this.all;
    const isFirstSearch = this.pin.id === "" && this.#finding === null &&
      !only!.hasFailed;
    return isFirstSearch && !other && !this.connections.mustLogIn
      ? only!
      : null;
  }

  /**
   * The node for the next read; null if none is known. It goes round-robin over the near nodes that
   * have a replica. The current node is left out, because it handles all writes, unless there is no
   * other node.
   *
   * For a linearizable read, a follower has to ask the leader, so a far follower would only add a
   * detour: the follower must be near the client. A stale read needs no other node, so any
   * node will do that is about as near as the nearest node.
   */
  nextReader({ allowStale = false } = {}): Endpoint | null {
    // Every node would refuse the read, which needs the search for a node to log the client in.
    if (this.connections.mustLogIn) return this.#current;
    const limitMs = NEAR_MS + (allowStale ? this.#nearestMs : 0);
    for (let tries = 0; tries < this.all.length; tries++) {
      this.#readerAt = (this.#readerAt + 1) % this.all.length;
      const endpoint = this.all[this.#readerAt] as Endpoint;
      if (!endpoint.hasData || endpoint === this.#current) continue;
      if (endpoint.connection.roundTripMs <= limitMs) return endpoint;
      this.#measure(endpoint);
    }
    return this.#current;
  }

  /**
   * True if a parallel get (`parallel_get.ts`), at the current node and with `reader` as its
   * witness, is faster than an ordinary get at `reader`. For that, the current node must be near,
   * and must be the leader. Only followers offer to be a witness (`isWitness`).
   */
  prefersParallel(reader: Endpoint): boolean {
    const leader = this.#current;
    if (!reader.isWitness || leader === reader || !leader?.hasData) {
      return false;
    }
    const isNear = leader.connection.roundTripMs <= NEAR_MS;
    if (!isNear) this.#measure(leader);
    return isNear && !leader.isWitness;
  }

  get #nearestMs(): number {
    let ms = Infinity;
    for (const { hasData, connection } of this.all) {
      if (hasData) ms = Math.min(ms, connection.roundTripMs);
    }
    return ms;
  }

  /**
   * Measures the round trip to a node that seems far, at most once per `AVOID_MS`. The earlier time
   * may be too long: the first query includes connecting, and the node may have been busy.
   */
  #measure(endpoint: Endpoint): void {
    const nowMs = performance.now();
    if (nowMs < endpoint.connection.measureAtMs) return;
    endpoint.connection.measureAtMs = nowMs + AVOID_MS;
    this.#refresh(endpoint);
  }

  /**
   * The node for a read outside of the pipeline, such as a list or a count; null for the current
   * node. A stale read begins at the current node, unless another node is much nearer.
   */
  protected readerOf(read: ReadRouting, attempts: number): Endpoint | null {
    const own = attempts === 1 && read.affinity &&
      this.all.find(({ address }) => address === read.affinity?.address);
    if (own) return own;
    const currentMs = this.#current?.connection.roundTripMs ?? 0;
    const stays = read.allowStale && currentMs <= this.#nearestMs + NEAR_MS;
    return stays ? null : this.nextReader(read);
  }

  /** Sends writes to the leader that a response named, if that node is serving. */
  follow(leader: string): void {
    if (leader === "" || this.#current?.nodeId === leader) return;
    if (this.connections.mustLogIn) return;
    const endpoint = this.all.find(({ nodeId }) => nodeId === leader);
    if (!endpoint?.serving || endpoint.isInDoubt) return;
    this.#current = endpoint;
    endpoint.isWitness = false;
  }

  /** True if a search has failed, and no node has served since. It sends nothing. */
  get seemsDown(): boolean {
    return this.#reason !== null && this.all.every((node) => node.hasFailed);
  }

  /** Why no node was found. */
  get reason(): DkvError {
    const hasNode = this.all.some(({ serving }) => serving);
    const loginFailure = hasNode ? this.connections.loginFailure : null;
    return loginFailure ?? this.#reason ?? this.#unreachable();
  }

  /**
   * The _search_: queries all nodes until one responds, and makes it the current node. Concurrent
   * calls share one search.
   *
   * In a Cloudflare Worker, a search belongs to the request that has started it, and would silently
   * end with that request. `keepRequestAlive` and `SHARED_WORK_MS_MAX` (`worker_requests.ts`) deal
   * with that, and have no effect in other runtimes.
   *
   * @throws {DkvError} CANCELLED when the client is closed.
   */
  find(): Promise<Endpoint> {
    if (this.#current !== null) return Promise.resolve(this.#current);
    this.#finding ??= this.#find().finally(() => this.#finding = null);
    keepRequestAlive(this.#finding);
    return this.#finding;
  }

  /**
   * Stops using a node until its status names a leader again. After AUTH_TOKEN_INVALID, it also
   * forgets the current node, because the search for a node is what logs the client in again.
   */
  avoid(endpoint: Endpoint, error?: DkvError): void {
    const isLoginOver = hasCode(error, "AUTH_TOKEN_INVALID") &&
      this.connections.endLogin();
    if (isLoginOver) this.#current = null;
    if (this.#current === endpoint) this.#current = null;
    const wasTrusted = endpoint.serving && !endpoint.isInDoubt;
    if (wasTrusted && connectionFailure(error)?.kind === "silent") {
      // A NAT may have dropped all connections. The next search tries them all at once, whereas
      // the attempts of a call would wait for one after the other.
      for (const other of this.all) other.isInDoubt = true;
      this.#current = null;
    }
    endpoint.avoidedMs = performance.now();
    // The node may come back on another machine, so its distance must be measured again.
    if (hasCode(error, "UNREACHABLE")) {
      endpoint.connection.roundTripMs = Infinity;
    }
    this.#setServing(endpoint, { serving: false });
  }

  /**
   * Queries the status of one node. With authentication, a node hides most of its status from an
   * anonymous client. In that case, the client logs in and queries the node again.
   */
  async status(endpoint: Endpoint, limits: CallLimits): Promise<NodeStatus> {
    const { connections } = this;
    let isAnonymous = connections.mustLogIn;
    const status = await endpoint.status(limits).catch((error) => {
      if (!hasCode(error, "AUTH_TOKEN_INVALID")) throw error;
      this.avoid(endpoint, error);
      isAnonymous = connections.mustLogIn;
      return endpoint.status(limits);
    });
    if (!isAnonymous || !status.clusterId || !isLimited(status)) return status;
    // Log in through a search, which only uses nodes of the client's cluster. `endpoint` may belong
    // to another cluster, and must not get the password then.
    if (connections.mustLogIn) this.#current = null;
    const { timeoutMs } = connections, { signal } = limits;
    await this.findWithin({ timeoutMs, signal }).catch((error) => {
      if (signal?.aborted || hasCode(error, "AUTH_FAILED")) throw error;
      // A node that isn't ready may be unable to check a password, and its status says why.
      if (!connections.mustLogIn || status.notReady !== "") return;
      throw new LateLoginError(endpoint.address, error);
    });
    return connections.mustLogIn ? status : await endpoint.status(limits);
  }

  /**
   * Logs in at this node, without a search and without retries. The status comes first, because a
   * node of another cluster must not get the password.
   *
   * @throws {DkvError} the errors of the status query and of the login.
   */
  async logInAt(endpoint: Endpoint): Promise<void> {
    await this.#query(endpoint);
    const login = this.connections.logIn(logInCallOf(endpoint, LOGIN_MS));
    keepRequestAlive(login);
    await login;
  }

  /**
   * Queries all nodes, and returns true if the database is down for everyone: each node refuses
   * connections, or says that it has no leader. A silent node proves nothing, because this client
   * may be cut off. If a node has a leader, a search for a node goes on at once.
   */
  async isDown(): Promise<boolean> {
    const answers = await Promise.all(this.all.map(async (endpoint) => {
      try {
        if ((await this.#query(endpoint)).leader === "") return true;
        this.#searchPause?.abort();
        return false;
      } catch (error) {
        return connectionFailure(error)?.kind === "refused" ||
          hasCode(error, "NO_LEADER", "SHUTTING_DOWN");
      }
    }));
    // The nodes whose addresses the client doesn't have might form a majority.
    const knowsHalf = this.all.every(({ lastStatus }) =>
      (lastStatus?.members.length ?? 0) <= 2 * this.all.length
    );
    return knowsHalf && answers.every(Boolean);
  }

  /** Queries the status of all nodes in the background, which keeps `sharding` up to date. */
  refreshAll(): void {
    for (const endpoint of this.all) this.#refresh(endpoint);
  }

  /**
   * Asks for the members from time to time, until the client is closed. Without that, a client
   * whose calls all succeed would query no status, and wouldn't learn of the nodes that replace the
   * nodes that it knows.
   */
  followMembers(): void {
    if (this.#isClosed) return;
    this.#cancelMembersQuery = inBackground(MEMBERS_MS, () => {
      // After a final refusal, further queries would only add to the user's failed logins.
      this.#queryMembers().then(() => this.followMembers(), () => {});
    });
  }

  /** @throws {DkvError} AUTH_FAILED */
  async #queryMembers(): Promise<void> {
    const { cluster, members } = this.connections;
    if (!members.isFollowing) return;
    const endpoint = this.all.find(({ serving }) => serving);
    if (endpoint === undefined) return this.refreshAll();
    try {
      const status = await this.status(endpoint, { timeoutMs: MEMBERS_MS });
      const serves = status.clusterId === cluster.id && status.leader !== "";
      if (serves) return members.learn(status);
    } catch (error) {
      if (hasCode(error, "AUTH_FAILED") && !isTransient(error)) throw error;
    }
    // If the node fails this query, too, another node gets the next one.
    this.#refresh(endpoint);
  }

  close(): void {
    this.connections.dependents.delete(this);
    this.#isClosed = true;
    this.#searchPause?.abort();
    this.#current = null;
    this.#cancelMembersQuery();
    clearInterval(this.#recheck);
  }

  /** Like {@linkcode find}, but gives up at a timeout, with the reason why no node was found. */
  protected async findWithin(limits: CallOptions): Promise<Endpoint> {
    return await new Deadline(limits).wait(this.find()).catch((error) => {
      throw hasCode(error, "DEADLINE_EXCEEDED") ? this.reason : error;
    });
  }

  /**
   * The search. It repeats these steps, with a growing pause after each failed round:
   *
   * 1. `#probe` queries all nodes, and picks the best node that responds.
   * 2. If the client must log in, `#logIn` does so at that node, and step 1 follows again at once.
   *    The status was for an anonymous client, and the user may have another default database, with
   *    another leader.
   * 3. The node becomes the current node, even if it knows no leader.
   *
   * A caller's timeout doesn't end the search. The search fails only if the client is closed, if
   * `#probe` or `#logIn` throws, after `OUTNUMBERED_ROUNDS_MAX` rounds if most addresses belong to
   * another cluster, or after `SHARED_WORK_MS_MAX` in a Worker.
   */
  async #find(): Promise<Endpoint> {
    const endMs = performance.now() + SHARED_WORK_MS_MAX;
    let logins = 0;
    const nextLoginMs = () =>
      Math.min(
        LOGIN_MS * 2 ** logins++,
        LOGIN_MS_MAX,
        Math.max(LOGIN_MS, endMs - performance.now()),
      );
    for (let rounds = 1;; rounds++) {
      if (this.#isClosed) throw closedError();
      const isAnonymous = this.connections.mustLogIn;
      const found = await this.#probe();
      if (this.#isClosed) throw closedError();
      if (found !== null && await this.#logIn(found, nextLoginMs())) {
        if (isAnonymous) continue;
        if (found.serving) this.#reason = null;
        const status = found.lastStatus!;
        this.pin.id ||= status.databaseId;
        this.positions.learn(status);
        this.#current = found;
        found.isWitness = false;
        return found;
      }
      // The login has failed because of the password or its function, and not because of a slow
      // node, so the next login doesn't need a longer timeout.
      if (this.connections.loginFailure !== null) logins = 0;
      const isLast = rounds >= OUTNUMBERED_ROUNDS_MAX;
      if (isLast && this.connections.cluster.isOutnumbered) throw this.reason;
      if (performance.now() > endMs) throw this.reason;
      if (this.#isClosed) throw closedError();
      const pause = this.#searchPause = new AbortController();
      await delay(backoffMs(rounds, { random: Math.random() }), pause.signal);
    }
  }

  /**
   * Logs in at a node, if the client has to. Returns false if the login has failed, but may succeed
   * later or at another node.
   *
   * @throws {DkvError} AUTH_FAILED
   */
  async #logIn(endpoint: Endpoint, timeoutMs: number): Promise<boolean> {
    // The node has just told its status, so calls that time out now must not call it unreachable.
    if (this.connections.mustLogIn && hasCode(this.reason, "UNREACHABLE")) {
      const text = `The login at ${endpoint.address} did not end in time`;
      this.#reason = new DkvError("DEADLINE_EXCEEDED", text);
    }
    try {
      await this.connections.logIn(logInCallOf(endpoint, timeoutMs));
      return true;
    } catch (error) {
      if (!(error instanceof DkvError)) throw error;
      this.#reason = error;
      if (isTransient(error)) return false;
      throw error;
    }
  }

  /**
   * One round of a search: queries all nodes at once, and returns the responding node with the
   * highest rank; null if none responds. The leader has rank 2, a node that knows a leader 1, and
   * any other node 0. A node that was avoided within `AVOID_MS` loses 3, and so comes after all
   * others. The round ends at the first of these moments:
   *
   * - A node with rank 2 responds.
   * - `PREFER_LEADER_MS` have passed since the response of a node that wasn't avoided.
   * - An avoided node has responded, and the round has lasted `PROBE_MS`.
   * - No query is under way anymore.
   *
   * @throws {DkvError} CONFIG_INVALID if the program has no permission to connect to one of the
   *   nodes, because it would fail later, when it needs that node; or if no node responds, and one
   *   of the addresses is a port for HTTP. DATABASE_NOT_FOUND or DATABASE_INVALID if no node has
   *   the database. IDENTITY_MISMATCH if a restored cluster has replaced the client's cluster.
   *   WRONG_SHARD if a lazy client has guessed the name of a shard wrongly.
   */
  #probe(): Promise<Endpoint | null> {
    const { promise, resolve, reject } = Promise.withResolvers<
      Endpoint | null
    >();
    const now = performance.now();
    let best: { endpoint: Endpoint; rank: number } | null = null;
    /** An error that no retry can fix. */
    let final: DkvError | null = null;
    let open = 0;
    /**
     * The last error that a node itself has sent. If the search fails, such an error tells the
     * caller more than the silence of the other nodes.
     */
    let response: DkvError | undefined;
    let isFinished = false;
    const finish = () => {
      isFinished = true;
      for (const timer of timers) clearTimeout(timer);
      if (best === null && final !== null) reject(final);
      resolve(best?.endpoint ?? null);
    };
    const timers: Timer[] = [];
    const query = async (endpoint: Endpoint) => {
      try {
        const { role, leader, notReady } = await this.#query(endpoint);
        const serves = leader !== "";
        if (!serves) {
          const text = `${endpoint.nodeId}: ${
            notReady || "the database has no leader"
          }`;
          this.#reason = response = new DkvError("NO_LEADER", text);
        }
        const avoided = now - endpoint.avoidedMs < AVOID_MS;
        const rank = (role === "leader" ? 2 : serves ? 1 : 0) -
          (avoided ? 3 : 0);
        if (best === null || rank > best.rank) best = { endpoint, rank };
        if (rank === 2) return finish();
        const leftMs = Math.max(0, now + PROBE_MS - performance.now());
        timers.push(setTimeout(finish, avoided ? leftMs : PREFER_LEADER_MS));
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        this.avoid(endpoint, error);
        const isGiven = this.connections.members.given.includes(
          endpoint.address,
        );
        if (error.code === "CONFIG_INVALID" && isGiven) {
          // Only a missing permission has a cause. Without a cause, the error comes from a node.
          if (error.cause === undefined) final = error;
          else reject(this.#forbidden(error));
        } else if (!/^DATABASE_|^IDENTITY_|^WRONG_SHARD/.test(error.code)) {
          endpoint.connection.reset();
        } else final = error;
        if (error.code !== "UNREACHABLE") response = error;
        this.#reason = response ?? this.#unreachable(error);
        // Query this node again while the round still waits for a silent node. Otherwise, a node
        // that restarts would go unnoticed until the silent node has timed out.
        if (!isFinished && performance.now() - now < PROBE_MS_MAX) {
          timers.push(setTimeout(() => start(endpoint), PROBE_MS));
        }
      } finally {
        if (--open === 0) finish();
      }
    };
    const start = (endpoint: Endpoint) => {
      open++;
      void query(endpoint);
    };
    for (const endpoint of this.all) start(endpoint);
    return promise;
  }

  /** Adds to an error about a missing permission the flag of Deno that permits all nodes. */
  #forbidden(error: DkvError): DkvError {
    const { given } = this.connections.members;
    const text = `${error.message}: run it with --allow-net=${given}`;
    return new DkvError(error.code, text, { cause: error.cause });
  }

  /** Queries the status of a node and updates its endpoint. */
  async #query(endpoint: Endpoint): Promise<NodeStatus> {
    const { cluster, members } = this.connections;
    const status = await cluster.admit(endpoint.address, endpoint.probe())
      .catch((error) => {
        // The address has no running node of the client's cluster.
        const isGone = hasClass(error, "unavailable") ||
          hasCode(error, "CONFIG_INVALID");
        if (isGone) members.noteFailure();
        throw error;
      });
    members.learn(status);
    this.sharding.learn(status);
    endpoint.lastStatus = status;
    endpoint.nodeId = status.nodeId;
    endpoint.proxies = status.proxies;
    this.#setServing(endpoint, { serving: status.leader !== "" });
    return status;
  }

  #setServing(endpoint: Endpoint, { serving }: { serving: boolean }): void {
    endpoint.serving = serving;
    endpoint.isInDoubt = false;
    if (serving || this.#isClosed) return;
    this.#recheck ??= setInterval(() => this.#queryAvoided(), AVOID_MS);
  }

  /**
   * Queries the nodes that are not serving, and stops the timer when there are none. It also
   * queries the nodes without a replica, because the replica of a failed node may have moved to
   * them.
   */
  #queryAvoided(): void {
    if (this.all.every(({ serving }) => serving)) {
      clearInterval(this.#recheck);
      this.#recheck = undefined;
    }
    for (const endpoint of this.all) {
      if (!endpoint.hasData) this.#refresh(endpoint);
    }
  }

  #refresh(endpoint: Endpoint): void {
    if (endpoint.probes > 0) return;
    this.#query(endpoint).catch((error) => {
      // No node will ever accept this name of a shard, and the connection isn't to blame.
      if (hasCode(error, "WRONG_SHARD", "DATABASE_INVALID")) {
        return clearInterval(this.#recheck);
      }
      this.avoid(endpoint, error);
      endpoint.connection.reset();
    });
  }

  #unreachable(last?: DkvError): DkvError {
    if (last && this.all.length === 1) return last;
    const addresses = this.all.map(({ address }) => address);
    const text = `Cannot reach any of ${addresses.join(", ")}`;
    return unreachableError(
      last ? `${text}: ${last.message}` : text,
      connectionFailure(last),
    );
  }
}
