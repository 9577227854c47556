/**
 * The newest index that the client has seen of each Raft log that it writes to: its _position_ in
 * that log. Each write states this index as its `since`, by which the store tells a new write from
 * a copy of a write that it has forgotten (`store/sessions/sessions.ts`).
 *
 * Any index that the log has reached is safe. But the store refuses an index that is too old, and
 * if an earlier attempt was lost, that leaves the write's outcome unknown. So a client that has
 * been idle asks for the current index before it writes. The durations in this module only decide
 * when it asks, and can't make a write take effect twice.
 *
 * The question takes a round trip, and is due after 30 seconds without a write and two seconds
 * without a response. The client sends a refused write again, with a newer index, if no earlier
 * attempt can have been applied. Over `fetch`, it can never know that, because browsers repeat a
 * POST without telling.
 *
 * @module
 */

import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { type Method, restoresDefault } from "./channel.ts";
import { elapsedMs } from "./elapsed_time.ts";

/**
 * How long an index counts as fresh if the store may have no session of the client. The store
 * refuses the index once it has forgotten a later write. For that to happen within this time,
 * `endedSessionsMax` clients would have to close.
 */
const INDEX_FRESH_MS = 2000;
/**
 * How long an index counts as fresh after a write of the client has succeeded. The store keeps the
 * client's session for twice as long (`sessionIdleMsMin`), and accepts the same index meanwhile.
 */
const SESSION_FRESH_MS = 30_000;

/** The methods whose writes go to the log of `default`, whichever database the client uses. */
const CLUSTER_WRITE_REGEXP =
  /\.(Users\/|Databases\/|Cluster\/(?!TransferLeadership$))/;

/** The newest index of one log that the client has seen. */
export class LogPosition {
  index = 0;
  /** By `elapsedMs()`, because an index also gets old while the machine sleeps. */
  #freshUntilMs = -Infinity;

  /** False if the client should ask for the current index before it sends a new write. */
  get isFresh(): boolean {
    return elapsedMs() < this.#freshUntilMs;
  }

  /** Call with the applied index that a node has just reported. */
  learn(index: number): void {
    this.index = Math.max(this.index, index);
    this.#keepFresh(INDEX_FRESH_MS);
  }

  /** Call when a write to this log has succeeded. */
  confirm(): void {
    this.#keepFresh(SESSION_FRESH_MS);
  }

  /** Call when the store has refused a write because its index was too old. */
  expire(): void {
    this.#freshUntilMs = -Infinity;
  }

  #keepFresh(ms: number): void {
    this.#freshUntilMs = Math.max(this.#freshUntilMs, elapsedMs() + ms);
  }
}

/** The cluster and the database that a client belongs to. Each id is empty until it is known. */
interface Home {
  readonly cluster: { readonly id: string };
  readonly database: { readonly id: string };
}

type StatusQuery = (nodeId?: string) => Promise<NodeStatus>;

/** The positions for the writes of a client to one database or shard. */
export class LogPositions {
  /** In the log of the database or shard. */
  readonly own: LogPosition = new LogPosition();
  /** In the log of `default`, which has the users, the databases and the members. */
  readonly #default = new LogPosition();
  readonly #home: Home;
  /** The status queries in flight, by the position that they refresh. */
  readonly #refreshes = new Map<LogPosition, Promise<void>>();

  constructor(home: Home) {
    this.#home = home;
  }

  /** The position in the log that the writes of a method go to. */
  of({ path }: Method): LogPosition {
    // A restore of `default` changes the id of that database, after which `own` learns no more.
    const isOfDefault = restoresDefault(path, this.#home.database.id) ||
      CLUSTER_WRITE_REGEXP.test(path);
    return isOfDefault ? this.#default : this.own;
  }

  /** Takes the indexes from the status of a node, unless they belong to other logs. */
  learn(status: NodeStatus): void {
    const { cluster, database } = this.#home;
    if (status.clusterId !== cluster.id) return;
    this.#default.learn(status.defaultAppliedIndex);
    // A sharded database has no log of its own: each shard has one. And a node that `proxies`
    // passes the calls on to another node, and may have no replica of this log.
    const isOwnLog = status.databaseId === database.id && status.shards === 0;
    if (isOwnLog && !status.proxies) this.own.learn(status.appliedIndex);
  }

  /**
   * Makes a position fresh. `query` gets the status of the node that the write will go to, or
   * through that node the status of the node with the given id.
   * Concurrent calls share one query.
   *
   * @throws {DkvError} the error of the first node
   */
  refresh(position: LogPosition, query: StatusQuery): Promise<void> {
    let refreshed = this.#refreshes.get(position);
    if (refreshed === undefined) {
      refreshed = this.#refresh(position, query).finally(() =>
        this.#refreshes.delete(position)
      );
      this.#refreshes.set(position, refreshed);
    }
    return refreshed;
  }

  async #refresh(position: LogPosition, query: StatusQuery): Promise<void> {
    const status = await query();
    this.learn(status);
    // A node without a replica doesn't know the index, but names a node with a replica as leader.
    if (!position.isFresh && status.proxies && status.leader !== "") {
      await query(status.leader).then((other) => this.learn(other), () => {});
    }
    // If no node could tell the index, the write uses the old index: `learn(0)` keeps that index,
    // and marks it as fresh. The node's response then reports the actual error, for example that
    // the database was replaced.
    position.learn(0);
  }
}
