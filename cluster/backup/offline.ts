/**
 * Makes a backup from the data directories of stopped nodes: the newest copy of each group, with a
 * warning for everything that is or may be missing. The warnings stay in the backup.
 *
 * @module
 */

import { encode } from "../../base/protobuf.ts";
import {
  type GroupPlacement,
  writeDatabase,
} from "../../proto/generated/entry.ts";
import { DkvError } from "../../base/errors.ts";
import { RELEASE } from "../../base/version.ts";
import { formatTime } from "../../base/text.ts";
import { ORIGIN, type SettingRow } from "../disk/timeline_block.ts";
import type { Store } from "../../store.ts";
import { DEFAULT, type GroupId, UNLIMITED } from "../../store/catalogue.ts";
import {
  childName,
  describe,
  encodeBackup,
  FORMAT,
  type Frame,
  type GroupName,
  groupNames,
} from "./frame.ts";
import { databasesIn, placementsIn } from "./open.ts";
import { fullSection, settingsFrames } from "./section.ts";
import {
  replay,
  type ReplicaCopy,
  type Settings,
  StoppedNode,
} from "./stopped_node.ts";

/** The newest copy of a group, after its replay. */
interface Newest extends ReplicaCopy {
  readonly store: Store;
  /**
   * The hosts whose directories have an intact, current log of the group. Any write that these
   * hosts have acknowledged is in the newest copy.
   */
  readonly witnesses: readonly string[];
}

/**
 * Yields the bytes of the backup. A group without an intact copy is saved as empty, and listed as
 * missing. It needs as much memory as a node with `default` and the largest other group.
 *
 * @param scratch An empty directory with space for those two groups, the larger one twice.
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
        scratch: Deno.makeTempDirSync({ dir: scratch }),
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
  readonly #outdated: ReadonlySet<StoppedNode>;
  readonly #warnings: Set<string>;

  constructor(nodes: readonly StoppedNode[], warnings: Set<string>) {
    this.#nodes = nodes;
    this.#outdated = new Set(
      nodes.filter((node) => nodes.some((other) => node.isOutdatedFor(other))),
    );
    this.#warnings = warnings;
  }

  async *bytes(): AsyncGenerator<Uint8Array> {
    using main = this.#newest(DEFAULT);
    const known = this.#settingsOf(main);
    const settings = {
      ...known,
      rows: [...known.rows, ...this.#orphans(known)],
    };
    const groups = databasesIn(settings.rows).flatMap(groupNames);
    yield* encodeBackup({
      format: FORMAT,
      release: RELEASE,
      clusterId: settings.state.clusterId,
      wallTimeMs: Math.max(...this.#nodes.map(({ writtenMs }) => writtenMs)),
      groups: groups.length,
      isIncremental: false,
      round: 0,
      hasDigest: false,
    }, this.#frames(groups, { main, settings }));
  }

  *#frames(
    groups: readonly GroupName[],
    { main, settings }: { main: Newest | null; settings: Settings },
  ): Generator<Frame> {
    const placements = placementsIn(settings.rows);
    const wanted = new Map(groups.map((name) => [name.group, name]));
    /** The shards whose keys the saved copy of their parent still has. */
    const held = new Set<GroupId>();
    // The loop also visits the shards that it adds, which the catalogue doesn't list yet.
    for (const name of wanted.values()) {
      const isMain = name.group === DEFAULT;
      const placement = placements.get(name.group);
      using other = isMain ? null : this.#newest(name.group, placement);
      const newest = isMain ? main : other;
      if (newest === null && held.has(name.group)) {
        // Without a section, the restore fills the shard from its parent's section.
        if (placement === undefined) continue;
        this.#warnings.add(
          `${name.name} may lack all writes since its split: no directory has an intact copy`,
        );
        continue;
      }
      if (newest === null || newest.store.isRestoring) {
        const reason = newest === null
          ? "no directory has an intact copy"
          : "its restore had not finished";
        yield* this.#lost({ ...name, reason }, isMain ? settings : null);
        continue;
      }
      const { store, storage } = newest;
      for (const split of store.state.shard?.splits ?? []) {
        wanted.getOrInsert(split.group, childName(name, split));
      }
      for (const child of heldChildren(name.group, { store, placements })) {
        held.add(child);
      }
      const { voters, votersOutgoing } = storage.configuration.configuration;
      const hosts = isMain ? [voters, votersOutgoing] : hostsOf(placement);
      this.#checkWitnesses(newest, { ...name, hosts });
      const source = { ...name, store, rows: storage.rows };
      // The replay has applied whole entries, so the section never has to wait for a paused entry.
      yield* fullSection(source, isMain ? settings.rows : [])
        .filter((frame) => frame !== null);
    }
    for (const node of this.#nodes) node.checkUnchanged();
    for (const text of this.#warnings) yield describe("warning", text);
  }

  #newest(group: GroupId, placement?: GroupPlacement): Newest | null {
    let best = null as ReplicaCopy | null;
    const witnesses: string[] = [];
    for (const node of this.#nodes) {
      const copy = node.open(group);
      if (copy === null) continue;
      if (copy.hasLog && !this.#outdated.has(node)) witnesses.push(node.host);
      const isNewer = best === null ||
        (copy.last.term - best.last.term || copy.last.index - best.last.index) >
          0;
      using older = isNewer ? best : copy;
      if (isNewer) best = copy;
      if (older !== null) checkSameCluster(older, best!);
    }
    if (best === null) return null;
    const { range, shardsMin = 0 } = placement ?? {};
    const store = replay(best, range && { range, shardsMin });
    return Object.assign(best, { store, witnesses });
  }

  #settingsOf(main: Newest | null): Settings {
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
   * Invents a database for each group that has a file, but was created after the state of the
   * salvaged catalogue, so that its data isn't lost. A group that is older and missing from the
   * catalogue was deleted on purpose, and is left out.
   */
  #orphans({ rows, state }: Settings): SettingRow[] {
    const unlisted = new Set(this.#nodes.flatMap(({ groups }) => groups));
    for (const { kind, name } of rows) {
      if (kind === "group") unlisted.delete(name);
    }
    // The id `default` yields NaN here, so that group is never included.
    return [...unlisted].filter((id) => Number(id.slice(1)) > state.lastGroup)
      .map((id) => {
        const name = `recovered-${id}`;
        this.#warnings.add(
          `The name of the database or shard in ${id}.db is lost: it is saved as ${name}`,
        );
        const data = encode(writeDatabase, {
          groups: [id],
          isSharded: false,
          replicas: 3,
          quota: UNLIMITED,
        });
        return { kind: "database", name, data };
      });
  }

  /**
   * Yields a `missing` frame and an empty section for a group whose data is lost. Without the
   * section, the other shards of its database couldn't be restored. For `default`, the section
   * carries the users and the catalogue.
   */
  *#lost(
    { reason, ...name }: GroupName & { reason: string },
    settings: Settings | null,
  ): Generator<Frame> {
    this.#warnings.add(`All keys of ${name.name} are missing: ${reason}`);
    yield describe("missing", { ...name, isDeleted: false, reason });
    const end = { ...ORIGIN, revision: settings?.state.revision ?? 1 };
    yield describe("section", { ...name, sinceIndex: null, end, keys: 0 });
    if (settings !== null) yield* settingsFrames(settings.rows, settings.state);
    yield describe("sectionEnd", null);
  }

  /**
   * Adds a warning if the replicas whose logs aren't available were a majority of the group. They
   * may have acknowledged writes that none of the available copies has.
   */
  #checkWitnesses(
    { store, node, witnesses }: Newest,
    { name, hosts }: GroupName & { hosts: readonly (readonly string[])[] },
  ): void {
    const absent = new Set(hosts.flat()).difference(new Set(witnesses));
    const [voters = []] = hosts;
    if (voters.length > 0 && 2 * absent.size <= voters.length) return;
    const { revision, wallTimeMs } = store.state;
    const time = wallTimeMs === 0 ? "" : ` (${formatTime(wallTimeMs)})`;
    const others = [...absent].sort().join(", ") || "other nodes";
    this.#warnings.add(
      `${name} may lack writes after revision ${revision}${time}: ${node.path} ends there, ` +
        `and the logs of ${others} are not available`,
    );
  }
}

/**
 * Two lists from a group's placement: the hosts of its replicas, and the hosts of the replicas that
 * it is moving away from. Empty if the catalogue has no placement for the group.
 */
function hostsOf(placement: GroupPlacement | undefined): string[][] {
  if (placement === undefined) return [];
  const { replicas, former } = placement;
  return [replicas, former].map((some) => some.map(({ host }) => host));
}

/**
 * The children of a shard whose keys its store has: the store is from before their split, or hasn't
 * begun to delete their keys.
 */
function heldChildren(
  group: GroupId,
  { store, placements }: {
    store: Store;
    placements: ReadonlyMap<GroupId, GroupPlacement>;
  },
): GroupId[] {
  const later = [...placements].filter(([, { parent, splitIndex = 0 }]) =>
    parent === group && splitIndex > store.appliedIndex
  ).map(([child]) => child);
  return later.concat(store.state.shard?.handover?.group ?? []);
}

function checkSameCluster(a: ReplicaCopy, b: ReplicaCopy): void {
  const [idOfA, idOfB] = [a, b].map(({ storage }) =>
    storage.storeState.clusterId
  );
  if (idOfA === idOfB || idOfA === "" || idOfB === "") return;
  const text = `${a.node.path} and ${b.node.path} are from different clusters`;
  throw new DkvError("IDENTITY_MISMATCH", text);
}
