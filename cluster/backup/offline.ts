/**
 * `dkv backup --data` makes a backup from the data directories of stopped nodes: the newest copy of
 * each group, with a warning for everything that is or may be missing. The warnings stay in the
 * backup.
 *
 * `stopped_node.ts` opens a temporary _copy_ of each replica. The _replay_ of a copy applies the
 * log entries that its SQLite file lacks. A _placement_ is the catalogue's row for a group, with
 * the hosts of its replicas.
 *
 * @module
 */

import { encode } from "../../base/encoding/protobuf.ts";
import {
  type StoredPlacement,
  writeStoredDatabase,
} from "../../proto/generated/entry.ts";
import { DkvError } from "../../base/errors.ts";
import { RELEASE } from "../../base/version.ts";
import { formatTime } from "../../base/encoding/text.ts";
import { ORIGIN, type SettingRow } from "../disk/timeline_block.ts";
import type { Store } from "../../store.ts";
import {
  DEFAULT,
  type GroupId,
  UNLIMITED,
} from "../../store/catalogue/catalogue.ts";
import type { InitialShard } from "../../store/ownership.ts";
import {
  type BackupFrame,
  childName,
  describe,
  encodeBackup,
  formatFor,
  type GroupName,
  groupNames,
} from "./frame.ts";
import { findInheritance, hasSplitOff } from "./inheritance.ts";
import { databasesIn, placementsIn } from "./open.ts";
import { fullSection, type SectionSource, settingsFrames } from "./section.ts";
import {
  isNewer,
  replay,
  type SavedSettings,
  StoppedNode,
  type VerifiedCopy,
} from "./stopped_node.ts";
import { onFile } from "../../base/files/file_errors.ts";

const NO_COPY = "no directory has an intact copy";

/** The newest copy of a group, after its replay. */
interface Newest extends VerifiedCopy {
  readonly store: Store;
  /**
   * The hosts whose directories have an intact, current log of the group. Any write that these
   * hosts have acknowledged is in the newest copy.
   */
  readonly hostsWithLog: readonly string[];
}

/**
 * Yields the bytes of the backup. A damaged key index is rebuilt from the rows. A shard without an
 * intact copy gets its keys from a shard that had them before a split. Any other group without an
 * intact copy is saved as empty, and listed as missing. It needs as much memory as a node with
 * `default` and the largest other group.
 *
 * @param scratch An empty directory with space for those two groups, the larger one twice, or three
 *   times if its key index is damaged.
 * @throws {DkvError} CONFIG_INVALID if a directory doesn't belong to a stopped node;
 *   IDENTITY_MISMATCH if they are from different clusters; BACKUP_INCOMPLETE if they have no data;
 *   FORMAT_UNSUPPORTED
 */
export async function* offlineBackup(
  directories: readonly string[],
  scratch: string,
): AsyncGenerator<Uint8Array> {
  using cleanup = new DisposableStack();
  const warnings = new Set<string>();
  const nodes = directories.map((path) =>
    cleanup.use(
      new StoppedNode(path, {
        scratch: onFile(scratch, () => Deno.makeTempDirSync({ dir: scratch })),
        warn: (text) => warnings.add(text),
      }),
    )
  );
  if (nodes.every(({ groups }) => groups.length === 0)) {
    const text = `There is no data in ${directories.join(", ")}`;
    throw new DkvError("BACKUP_INCOMPLETE", text);
  }
  yield* new Salvage(nodes, warnings).bytes();
}

class Salvage {
  readonly #nodes: readonly StoppedNode[];
  /** The nodes whose directories are older than a state that another node has seen of them. */
  readonly #outdated: ReadonlySet<StoppedNode>;
  readonly #warnings: Set<string>;
  /** The groups to save besides `default`. A saved shard adds the shards that it has split off. */
  readonly #wanted = new Map<GroupId, GroupName>();
  /** For each group that was made by a split, the shard from which it was split off. */
  readonly #parents = new Map<GroupId, GroupName>();
  /** The new shards that have taken no writes, because their split hasn't reached the catalogue. */
  readonly #unborn = new Set<GroupId>();
  #placements: ReadonlyMap<GroupId, StoredPlacement> = new Map();

  constructor(nodes: readonly StoppedNode[], warnings: Set<string>) {
    this.#nodes = nodes;
    this.#outdated = new Set(
      nodes.filter((node) => nodes.some((other) => node.isOutdatedFor(other))),
    );
    this.#warnings = warnings;
  }

  async *bytes(): AsyncGenerator<Uint8Array> {
    using main = this.#newest(DEFAULT);
    const settings = this.#settingsOf(main);
    const groups = databasesIn(settings.rows).flatMap(groupNames);
    this.#placements = placementsIn(settings.rows);
    for (const name of groups) {
      if (name.group !== DEFAULT) this.#wanted.set(name.group, name);
      const parent = this.#placements.get(name.group)?.parent;
      if (parent) this.#parents.set(name.group, this.#wanted.get(parent)!);
    }
    yield* encodeBackup({
      format: Math.max(...this.#nodes.map(formatFor)),
      release: RELEASE,
      clusterId: settings.state.clusterId,
      wallTimeMs: Math.max(...this.#nodes.map(({ writtenMs }) => writtenMs)),
      groups: groups.length,
      isIncremental: false,
      round: 0,
      hasDigest: false,
    }, this.#frames(main, settings));
  }

  /**
   * `default` comes last, because its section has the catalogue. Only the other groups can tell
   * which files belong to no database, and so need an entry there.
   */
  *#frames(
    main: Newest | null,
    settings: SavedSettings,
  ): Generator<BackupFrame> {
    // The loop also visits the shards that it adds, which the catalogue doesn't list yet.
    for (const name of this.#wanted.values()) yield* this.#group(name);
    const rows = [...settings.rows];
    const orphans = this.#orphans(settings);
    for (const group of orphans) {
      const name = `recovered-${group}`;
      this.#warnings.add(
        `The name of the database or shard in ${group}.db is lost: it is saved as ${name}`,
      );
      rows.push(unshardedDatabase({ group, name }));
      for (const child of yield* this.#group({ group, name })) {
        orphans.add(child);
      }
    }
    const name = { group: DEFAULT, name: DEFAULT };
    yield* this.#newestSection(main, name, { ...settings, rows });
    for (const node of this.#nodes) node.checkUnchanged();
    for (const text of this.#warnings) yield describe("warning", text);
  }

  /** Saves a group other than `default`. Returns the unlisted groups that it has split off. */
  *#group(name: GroupName): Generator<BackupFrame, GroupId[]> {
    using newest = this.#newest(name.group);
    if (newest === null && (yield* this.#inheritedSection(name))) return [];
    yield* this.#newestSection(newest, name, null);
    const { splits = [], handover } = newest?.store.state.shard ?? {};
    const unlisted = splits.filter(({ group }) => !this.#wanted.has(group));
    for (const split of unlisted) {
      this.#wanted.set(split.group, childName(name, split));
      this.#parents.set(split.group, name);
      if (split.group === handover?.group) this.#unborn.add(split.group);
    }
    return unlisted.map(({ group }) => group);
  }

  /** Saves the newest copy of a group. Only `default` has `settings`. */
  *#newestSection(
    newest: Newest | null,
    name: GroupName,
    settings: SavedSettings | null,
  ): Generator<BackupFrame> {
    if (newest === null || newest.store.restore.isLoading) {
      const reason = newest === null ? NO_COPY : "its restore had not finished";
      return yield* this.#lost({ ...name, reason }, settings);
    }
    const { store, storage, node } = newest;
    const absent = this.#absentMajority(newest, name.group);
    if (absent !== null) {
      this.#warnings.add(
        `${mayLackWrites(name.name, store)}: ${node.path} ends there, ` +
          `and the logs of ${absent} are not available`,
      );
    }
    this.#reportWrongEntries(newest, name);
    yield* this.#reportRebuild(newest, name);
    yield* framesOf(
      { ...name, store, rows: storage.rows },
      settings?.rows ?? [],
    );
  }

  /**
   * Saves a shard that has no copy of its own, from a copy of a shard that had its keys before a
   * split. The section has the other keys of that copy, too, and a restore deletes them. Returns
   * false if no copy has any keys of the shard.
   */
  *#inheritedSection(name: GroupName): Generator<BackupFrame, boolean> {
    const search = { nodes: this.#nodes, parents: this.#parents };
    const found = findInheritance(name.group, search);
    if (found === null) return false;
    const { ancestor, heir, isComplete } = found;
    using copy = found.copy;
    const store = replay(
      copy,
      this.#initialShard(ancestor.group),
      (state) => hasSplitOff(state, heir),
    );
    // A copy that stopped in the middle of a restore has an unknown part of the keys.
    if (store.restore.isLoading) return false;
    const origin = `${ancestor.name} in ${copy.node.path}`;
    if (!isComplete) {
      const reason = `${NO_COPY}, and ${origin} has only a part of its keys`;
      this.#warnings.add(`Keys of ${name.name} are missing: ${reason}`);
      yield describe("missing", { ...name, isDeleted: false, reason });
    } else if (!this.#unborn.has(name.group)) {
      this.#warnings.add(
        `${
          mayLackWrites(name.name, store)
        }: ${NO_COPY}, so its keys come from ${origin}`,
      );
    }
    this.#reportWrongEntries(copy, name);
    yield* this.#reportRebuild(copy, name);
    const { rows } = copy.storage;
    yield* framesOf({ ...name, store: withoutSplits(store), rows }, []);
    return true;
  }

  /**
   * Opens and replays the newest copy of a group. Turns to the damaged files only if the intact
   * copies may lack an acknowledged write.
   */
  #newest(group: GroupId): Newest | null {
    const intact = this.#newestOf(group, (node) => node.open(group));
    const damaged = this.#nodes.filter((node) => node.isDamaged(group));
    if (damaged.length === 0) return intact;
    // An intact directory of a damaged host may be an older copy, so it proves nothing.
    const hostsWithLog =
      intact?.hostsWithLog.filter((host) =>
        damaged.every((node) => node.host !== host)
      ) ?? [];
    const isEnough = intact !== null &&
      this.#absentMajority({ storage: intact.storage, hostsWithLog }, group) ===
        null;
    if (isEnough) return intact;
    intact?.[Symbol.dispose]();
    return this.#newestOf(group, (node) => node.rescue(group));
  }

  #newestOf(
    group: GroupId,
    open: (node: StoppedNode) => VerifiedCopy | null,
  ): Newest | null {
    let best = null as VerifiedCopy | null;
    const hostsWithLog: string[] = [];
    for (const node of this.#nodes) {
      const copy = open(node);
      if (copy === null) continue;
      if (copy.hasLog && !this.#outdated.has(node)) {
        hostsWithLog.push(node.host);
      }
      const isBest = best === null || isNewer(copy, best);
      using older = isBest ? best : copy;
      if (isBest) best = copy;
      if (older !== null) checkSameCluster(older, best!);
    }
    if (best === null) return null;
    const store = replay(best, this.#initialShard(group));
    return Object.assign(best, { store, hostsWithLog });
  }

  #initialShard(group: GroupId): InitialShard | undefined {
    const { range, shardsMin = 0 } = this.#placements.get(group) ?? {};
    return range && { range, shardsMin };
  }

  #settingsOf(main: Newest | null): SavedSettings {
    if (main !== null) {
      const { rows } = main.storage;
      const { state } = main.store;
      return { rows: [...rows.users(), ...rows.catalogueRows()], state };
    }
    const [settings] = this.#nodes.map((node) => node.salvageSettings())
      .sort((a, b) => b.state.appliedIndex - a.state.appliedIndex);
    this.#warnings.add(
      settings!.rows.some(({ kind }) => kind === "user")
        ? "Users and roles come from a damaged file, and may lack their last changes"
        : "No users or roles were found",
    );
    return settings!;
  }

  /**
   * The groups that have a file, but were created after the state of the salvaged catalogue, and
   * that no saved shard has split off. Each gets a database of its own, so that its data isn't
   * lost. A group that is older and missing from the catalogue was deleted on purpose.
   */
  #orphans({ rows, state }: SavedSettings): Set<GroupId> {
    const splitting = databasesIn(rows).map(({ splitting }) =>
      splitting?.split?.group
    );
    // The id `default` yields NaN here, so that group is never included.
    const isLater = (id: GroupId) =>
      Number(id.slice(1)) > state.lastGroup || splitting.includes(id);
    const isKnown = (id: GroupId) =>
      this.#placements.has(id) || this.#wanted.has(id);
    const files = this.#nodes.flatMap(({ groups }) => groups);
    // A parent has a lower number than its children, and must be saved before them.
    return new Set(
      files.filter((id) => isLater(id) && !isKnown(id))
        .sort((a, b) => Number(a.slice(1)) - Number(b.slice(1))),
    );
  }

  /**
   * Yields a `missing` frame and an empty section for a group whose data is lost. Without the
   * section, the other shards of its database couldn't be restored. For `default`, the section
   * carries the users and the catalogue.
   */
  *#lost(
    { reason, ...name }: GroupName & { reason: string },
    settings: SavedSettings | null,
  ): Generator<BackupFrame> {
    this.#warnings.add(`All keys of ${name.name} are missing: ${reason}`);
    yield describe("missing", { ...name, isDeleted: false, reason });
    const end = { ...ORIGIN, revision: settings?.state.revision ?? 1 };
    yield describe("section", { ...name, sinceIndex: null, end, keys: 0 });
    if (settings !== null) yield* settingsFrames(settings.rows, settings.state);
    yield describe("sectionEnd", null);
  }

  #reportWrongEntries(
    { hasWrongEntries, node, storage }: VerifiedCopy,
    { name }: GroupName,
  ): void {
    if (!hasWrongEntries) return;
    this.#warnings.add(
      `An index of ${name} has wrong entries in ${node.path}. The records are saved, but the ` +
        `writes after revision ${storage.storeState.revision} may differ if they used these entries`,
    );
  }

  /** Says that a copy comes from the rows alone, and lists its group as missing if data may be. */
  *#reportRebuild(
    { rebuilt, node, storage, last }: VerifiedCopy,
    name: GroupName,
  ): Generator<BackupFrame> {
    if (rebuilt === undefined) return;
    const origin =
      `The keys of ${name.name} come from the rows in ${node.path}`;
    if (rebuilt.loss === null) {
      this.#warnings.add(`${origin}, with all renewals of their TTLs`);
      return;
    }
    // The replay of the log has begun with another state than the node had.
    const { appliedIndex, revision } = storage.storeState;
    const reason = last.index > appliedIndex
      ? `${rebuilt.loss}, so writes after revision ${revision} may be missing or different`
      : rebuilt.loss;
    this.#warnings.add(`${origin}: ${reason}`);
    yield describe("missing", { ...name, isDeleted: false, reason });
  }

  /**
   * Names the replicas whose logs aren't available, if they were a majority of the group; otherwise
   * null. They may have acknowledged writes that none of the available copies has.
   */
  #absentMajority(
    { storage, hostsWithLog }: Pick<Newest, "storage" | "hostsWithLog">,
    group: GroupId,
  ): string | null {
    const { configuration } = storage.configuration;
    const hosts = group === DEFAULT
      ? [configuration.voters, configuration.votersOutgoing]
      : hostsOf(this.#placements.get(group));
    const absent = new Set(hosts.flat()).difference(new Set(hostsWithLog));
    const [voters = []] = hosts;
    if (voters.length > 0 && 2 * absent.size <= voters.length) return null;
    return [...absent].sort().join(", ") || "other nodes";
  }
}

/**
 * Two lists from a group's placement: the hosts of its replicas, and the hosts of the replicas that
 * it is moving away from. Empty if the catalogue has no placement for the group.
 */
function hostsOf(placement: StoredPlacement | undefined): string[][] {
  if (placement === undefined) return [];
  const { replicas, former } = placement;
  return [replicas, former].map((some) => some.map(({ host }) => host));
}

/** The beginning of the warning about a group whose saved state may not be its last. */
function mayLackWrites(name: string, { state }: Store): string {
  const { revision, wallTimeMs } = state;
  const time = wallTimeMs === 0 ? "" : ` (${formatTime(wallTimeMs)})`;
  return `${name} may lack writes after revision ${revision}${time}`;
}

/** A replay applies whole entries, so the section never has to wait for a paused entry. */
function framesOf(
  source: SectionSource,
  settings: readonly SettingRow[],
): Iterable<BackupFrame> {
  return fullSection(source, settings).filter((frame) => frame !== null);
}

/** The data of a store for the section of another shard, which hasn't made that store's splits. */
function withoutSplits(store: Store): SectionSource["store"] {
  const { usage, isPaused, leases, renewals } = store;
  const { shard: _, ...state } = store.state;
  return { state, usage, isPaused, leases, renewals };
}

/** The catalogue's row for a database with one group. */
function unshardedDatabase({ group, name }: GroupName): SettingRow {
  const data = encode(writeStoredDatabase, {
    groups: [group],
    isSharded: false,
    replicas: 3,
    quota: UNLIMITED,
  });
  return { kind: "database", name, data };
}

function checkSameCluster(a: VerifiedCopy, b: VerifiedCopy): void {
  const [idOfA, idOfB] = [a, b].map(({ storage }) =>
    storage.storeState.clusterId
  );
  if (idOfA === idOfB || idOfA === "" || idOfB === "") return;
  const text = `${a.node.path} and ${b.node.path} are from different clusters`;
  throw new DkvError("IDENTITY_MISMATCH", text);
}
