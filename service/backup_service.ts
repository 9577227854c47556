/**
 * Makes a backup of the whole running cluster, for `dkv backup` and `etcdctl snapshot save`.
 *
 * The client's pace drives every step, so a backup has only a few pages in memory.
 *
 * While a node applies more than 200 writes a second, it sends a full backup more slowly to leave
 * room for them (`replica_reader.ts`).
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import {
  type BackupFrame,
  childName,
  describe,
  encodeBackup,
  formatFor,
  type GroupName,
  groupNames,
  type SavedGroup,
  splitsIn,
} from "../cluster/backup/frame.ts";
import { type BackupRequest, cursorOf } from "../cluster/backup/request.ts";
import type { Cursor } from "../cluster/backup/section.ts";
import { Budget } from "../base/resources/budget.ts";
import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import type { MetricsText } from "../base/monitoring/metrics.ts";
import { RELEASE } from "../base/version.ts";
import { formatTime } from "../base/encoding/text.ts";
import { nodeOfMember } from "../cluster/peer/identity.ts";
import {
  type CatalogueReader,
  DEFAULT,
  type GroupId,
  type GroupPlacement,
  type HostId,
} from "../store/catalogue/catalogue.ts";
import type { AdminService } from "./admin_service.ts";
import type { CallOptions } from "./admission.ts";
import type { Credentials } from "./authentication.ts";
import type { ReplicaReader } from "./replica_reader.ts";

/** A full backup waits this long for a group, which is enough for an election. */
const GROUP_WAIT_MS = 10_000;
const RETRY_MS = 200;

/** Calls `Cluster.Backup` on another node, and yields the data of its responses. */
export type Relay = (
  call: Pick<Credentials, "token" | "user"> & {
    nodeId: string;
    address: string;
  },
  request: BackupRequest,
) => AsyncIterable<BackupFrame>;

export interface BackupCall extends CallOptions {
  readonly signal: AbortSignal;
  /** True if the handler appends a SHA-256 to the backup, as the clients of etcd expect. */
  readonly hasDigest?: boolean;
}

/**
 * One call of `read`, with its request. The backup is incremental if `cursors` isn't empty. The
 * field `reader` is the client's side of the call, and not the service's `ReplicaReader`.
 */
interface Job extends BackupRequest, BackupCall {
  /** The cursors of the request, and the cursors that new shards inherit from their parents. */
  readonly cursors: Map<GroupId, Cursor>;
  /** Set if an incremental backup couldn't read a group, whose changes the next backup must get. */
  hasMissingGroup?: boolean;
}

/** What this node knows about the cluster. Its replica of `default` may be behind the leader. */
export interface BackedUpCluster {
  /** Empty until the first leader has written the id. */
  id(): string;
  catalogue(): CatalogueReader;
  /** The cluster version. No data that has reached this node is of a newer version. */
  version(): number;
  /** The Unix time by the clocks of a majority. */
  wallMs(): number;
  /** True if the node of a member is running with that member's data directory. */
  isUp(host: HostId): boolean;
  /** The ids of the nodes whose replica of a group is down or far behind. */
  unavailableIn(group: GroupPlacement): readonly string[];
  addressOf(nodeId: string): string | undefined;
}

export interface BackupServiceOptions {
  /** The id of this node. */
  readonly nodeId: string;
  readonly cluster: BackedUpCluster;
  /** Checks and audits the caller. */
  readonly admin: AdminService;
  /** Reads the groups that have a replica on this node. */
  readonly reader: Pick<ReplicaReader, "catchUp" | "section">;
  /** Reads the other groups. */
  readonly relay: Relay;
}

export class BackupService {
  readonly #nodeId: string;
  readonly #cluster: BackedUpCluster;
  readonly #admin: AdminService;
  readonly #relay: Relay;
  readonly #reader: BackupServiceOptions["reader"];
  readonly #running = new Budget(LIMITS.backupsMax);
  /** For each connection, the user whose backup was last written to the audit log. */
  readonly #audited = new WeakMap<object, string>();

  /** When this node last sent a complete backup of each kind, by `performance.now()`. */
  readonly #sentMs = { full: -Infinity, follow: -Infinity };

  constructor(options: BackupServiceOptions) {
    this.#nodeId = options.nodeId;
    this.#cluster = options.cluster;
    this.#admin = options.admin;
    this.#relay = options.relay;
    this.#reader = options.reader;
  }

  writeMetrics(text: MetricsText): void {
    text.add({
      dkv_backup_age_seconds: [
        "The time since this node sent a complete backup; +Inf if it hasn't since its start.",
        Object.entries(this.#sentMs).map((
          [kind, sentMs],
        ) => [{ kind }, Math.floor((performance.now() - sentMs) / 1000)]),
      ],
    });
  }

  /**
   * The bytes of a backup; with `request.group`, the frames of that group's section.
   *
   * It serves three kinds of request. A _cursor_ says where a group's last section has ended.
   *
   * ```text
   *   request           sender                  response
   *   without cursors   any client              a full backup
   *   with cursors      `dkv backup --follow`   an incremental backup
   *   with a `group`    another node            only that group's section, from the replica here
   * ```
   *
   * @throws {DkvError} PERMISSION_DENIED; BACKUP_INCOMPLETE, naming the group;
   *   NO_LEADER; for an incremental backup also IDENTITY_MISMATCH
   */
  async *read(
    request: BackupRequest,
    call: BackupCall,
  ): AsyncGenerator<Uint8Array> {
    const job = { ...request, ...call, cursors: new Map(request.cursors) };
    await this.#admin.authorizeBackup(job);
    this.#running.check(1, "backups are being read");
    this.#running.charge(1);
    try {
      const chunks = job.group === ""
        ? this.#wholeBackup(job)
        : this.#reader.section(this.#nameOf(job.group), job);
      let isFirst = true;
      for await (const chunk of chunks) {
        if (isFirst) this.#audit(job);
        isFirst = false;
        yield chunk;
      }
    } finally {
      this.#running.release(1);
    }
  }

  /**
   * Writes a backup to the audit log. Call it before the first bytes leave, and no earlier: during
   * an outage, `dkv backup --follow` repeats calls that read nothing. That command also asks for an
   * incremental backup several times a second, so only the first of a connection gets a line.
   */
  #audit(job: Job): void {
    // All calls of a connection share one `output`. Without it, a call counts as a new connection.
    const connection = job.reader?.output ?? {};
    const user = job.caller.type === "user" ? job.caller.name : "";
    if (job.cursors.size > 0 && this.#audited.get(connection) === user) return;
    this.#audited.set(connection, user);
    this.#admin.auditBackup(job);
  }

  /**
   * 1. The node catches up with `default`, checks the cluster's id, and sends the header.
   * 2. It sends the section of `default`. The catalogue in that section names the other groups.
   * 3. It sends the section of each of these groups, after a linearizable read. The section comes
   *    from this node's replica (`replica_reader.ts`), or is _relayed_ from another node
   *    (`#group`).
   *
   * The two kinds of backup differ as follows. Only the first row also applies to `default`:
   *
   * ```text
   *                         full                       incremental
   *   a section has         the group's whole state    the changes, if the replica has them all
   *   no replica delivers   tries again, and fails     marks the group as missing, and goes on
   *   a shard has split     adds the child's section   the child may inherit the cursor
   * ```
   */
  async *#wholeBackup(job: Job): AsyncGenerator<Uint8Array> {
    const wallTimeMs = this.#cluster.wallMs();
    await this.#reader.catchUp(DEFAULT);
    const clusterId = this.#cluster.id();
    if (clusterId === "") {
      throw new DkvError("NO_LEADER", "The cluster is still starting");
    }
    if (job.clusterId !== "" && job.clusterId !== clusterId) {
      throw new DkvError(
        "IDENTITY_MISMATCH",
        `The backup is of another cluster than this one, ${clusterId}: use a new directory`,
      );
    }
    const isIncremental = job.cursors.size > 0;
    const format = this.#format;
    yield* encodeBackup({
      format,
      release: RELEASE,
      clusterId,
      wallTimeMs,
      groups: this.#groups().length + 1,
      isIncremental,
      round: job.round,
      hasDigest: job.hasDigest ?? false,
    }, this.#sectionsInFormat(format, job));
    if (job.hasMissingGroup) return;
    this.#sentMs[isIncremental ? "follow" : "full"] = performance.now();
  }

  get #format(): number {
    return formatFor({ clusterVersion: this.#cluster.version() });
  }

  /** The header is written first, so an upgrade during the backup could make its format wrong. */
  async *#sectionsInFormat(
    format: number,
    job: Job,
  ): AsyncGenerator<BackupFrame> {
    yield* this.#sections(job);
    if (this.#format === format) return;
    // After an error with this code, `dkv backup --follow` tries again.
    throw new DkvError(
      "NO_LEADER",
      "The cluster version rose during the backup, which must begin again",
      {
        advice: "repeat the backup",
      },
    );
  }

  /**
   * The sections of `default` and of all other groups. An incremental backup also reports as
   * deleted each group that has a cursor, but is neither listed nor being made by a split.
   */
  async *#sections(job: Job): AsyncGenerator<BackupFrame> {
    let groups: GroupName[] = [];
    let restoring: string[] = [];
    let unborn: GroupId[] = [];
    // The catalogue is in the section of `default`. Take the lists at the moment when that section
    // begins, so that the backup has all the groups of its own catalogue.
    const onBegin = () => {
      groups = this.#groups();
      unborn = this.#unbornGroups();
      if (job.cursors.size === 0) {
        restoring = this.#cluster.catalogue().restoring();
      }
    };
    yield* this.#reader.section(this.#nameOf(DEFAULT), { ...job, onBegin });
    for (const name of restoring) {
      const text = `Database ${name} was left out at ${
        formatTime(this.#cluster.wallMs())
      }: its restore had not finished`;
      yield describe("warning", text);
    }
    if (job.cursors.size === 0) return yield* this.#fullSections(groups, job);
    const known = new Set([DEFAULT, ...unborn]);
    for (const name of groups) {
      known.add(name.group);
      this.#inheritCursor(name.group, job);
      yield* this.#group(name, job);
    }
    for (const group of job.cursors.keys()) {
      if (!known.has(group)) yield deleted({ group, name: group });
    }
  }

  /**
   * The full sections of some groups, and of every shard that one of them has split off before its
   * section began. The parent may have deleted the keys of that shard already.
   */
  async *#fullSections(
    groups: readonly GroupName[],
    job: Job,
  ): AsyncGenerator<BackupFrame> {
    const listed = new Set(groups.map(({ group }) => group));
    const wanted = new Map(groups.map((name) => [name.group, name]));
    // The loop also visits the groups that it adds.
    for (const name of wanted.values()) {
      // To a catalogue that doesn't know the split yet, the new shard would look deleted.
      if (!listed.has(name.group)) await this.#reader.catchUp(DEFAULT);
      for await (const frame of this.#group(name, job)) {
        for (const split of splitsIn(frame)) {
          wanted.getOrInsert(split.group, childName(name, split));
        }
        yield frame;
      }
    }
  }

  /**
   * Lets a new shard continue where the saved data of its parent ends, if that is before the split.
   * Call it for a parent before its children, so that a cursor is handed down several splits.
   */
  #inheritCursor(group: GroupId, { cursors }: Job): void {
    const { parent } = this.#nameOf(group);
    if (parent === undefined) return;
    const cursor = cursors.get(parent.group);
    if (cursor === undefined || cursor.appliedIndex > parent.index) return;
    cursors.getOrInsert(group, cursor);
  }

  /**
   * The section of one group, from the first replica that can deliver it, beginning with this
   * node's. If none can, a full backup tries again for `GROUP_WAIT_MS`, and then fails. An
   * incremental backup marks the group as missing, and the next backup fetches its changes.
   *
   * If a replica fails in the middle of the section, its frames stay in the backup, and the next
   * replica begins the section again. Readers ignore a section without its last frame.
   */
  async *#group(name: GroupName, job: Job): AsyncGenerator<BackupFrame> {
    const nodeId = this.#nodeId;
    const isUp = (host: HostId) => this.#cluster.isUp(host);
    let deadlineMs: number | undefined;
    while (!job.signal.aborted) {
      const placement = this.#cluster.catalogue().group(name.group);
      if (placement === null && !this.#unbornGroups().includes(name.group)) {
        return yield deleted(name);
      }
      // `former` has the replicas that the group is moving away from, which may still be members.
      const { replicas = [], former = [] } = placement ?? {};
      const hosts = [...replicas, ...former].map(({ host }) => host);
      // A replica that is far behind comes last. It fails only after a timeout, which would delay
      // every round of `--follow` by seconds for each shard.
      const behind = placement ? this.#cluster.unavailableIn(placement) : [];
      const rank = (node: string) =>
        behind.includes(node) ? 2 : node === nodeId ? 0 : 1;
      const up = hosts.filter(isUp).map(nodeOfMember)
        .sort((a, b) => rank(a) - rank(b));
      const reasons = hosts.filter((host) => !isUp(host))
        .map((host) => `its replica on ${nodeOfMember(host)} is unreachable`);
      if (placement === null) reasons.push("its split has not finished");
      for (const node of up) {
        try {
          return yield* node === nodeId
            ? this.#reader.section(this.#nameOf(name.group), job)
            : this.#relayed(node, name, job);
        } catch (error) {
          if (!(error instanceof DkvError)) throw error;
          reasons.push(`${node}: ${error.message}`);
        }
      }
      const reason = reasons.join("; ");
      if (job.cursors.size > 0) {
        job.hasMissingGroup = true;
        return yield describe("missing", { ...name, isDeleted: false, reason });
      }
      deadlineMs ??= performance.now() + GROUP_WAIT_MS;
      if (performance.now() > deadlineMs) {
        const text = `Cannot back up ${name.name}: ${reason}`;
        throw new DkvError("BACKUP_INCOMPLETE", text);
      }
      await delay(RETRY_MS);
    }
    throw new DkvError("CANCELLED", "The client has cancelled the backup");
  }

  #relayed(nodeId: string, { group }: GroupName, job: Job) {
    const since = cursorOf(job, group);
    const cursors = new Map(since && [[group, since]]);
    const address = this.#cluster.addressOf(nodeId) ?? "";
    const login = this.#admin.authentication.credentialsOf(job.caller);
    return this.#relay(
      { ...login, nodeId, address },
      { ...job, group, cursors },
    );
  }

  /** All groups except `default` and the groups of unfinished restores. */
  #groups(): GroupName[] {
    return this.#cluster.catalogue().databases()
      .filter(({ name, isRestoring }) => name !== DEFAULT && !isRestoring)
      .flatMap(groupNames);
  }

  /** The groups that running splits are making. The catalogue places them only after the split. */
  #unbornGroups(): GroupId[] {
    return this.#cluster.catalogue().databases()
      .flatMap(({ splitting }) => splitting?.split?.group ?? []);
  }

  #nameOf(group: GroupId): SavedGroup {
    const catalogue = this.#cluster.catalogue();
    const { database = DEFAULT, parent, splitIndex = 0 } =
      catalogue.group(group) ?? {};
    const name = groupNames(catalogue.database(database)!)
      .find((shard) => shard.group === group) ?? { group, name: group };
    if (parent === undefined) return name;
    return { ...name, parent: { group: parent, index: splitIndex } };
  }
}

function deleted(name: GroupName): BackupFrame {
  const reason = "its database was deleted";
  return describe("missing", { ...name, isDeleted: true, reason });
}
