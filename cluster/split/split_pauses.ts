/**
 * Tells when the pause is over that a split causes for the shard's clients.
 *
 * A client that the shard has refused asks the nodes for the new list of shards. At that moment,
 * the catalogue may not list the new shard yet, or the new shard has no leader. The client would
 * have to ask again and again, and would learn of the end only at its next attempt. So a node holds
 * its answer until the new shard has a leader.
 *
 * @module
 */

import type {
  CatalogueReader,
  GroupId,
} from "../../store/catalogue/catalogue.ts";

/**
 * A node holds answers only for this long after it has learned that a split is decided. Clients
 * give up on a node that is silent for a second, and can use the other shards meanwhile.
 */
const HOLD_MS_MAX = 500;

export interface SplitPausesOptions {
  /** The group `default`. */
  readonly main: {
    readonly catalogue: Pick<
      CatalogueReader,
      "database" | "splittingDatabases" | "splittingOf"
    >;
    readonly ticks: number;
  };
  /** True if this node has a replica of the group, and that replica knows its leader. */
  readonly knowsLeader: (group: GroupId) => boolean;
  readonly tickMs: number;
}

interface Pause extends PromiseWithResolvers<void> {
  /** At this tick, the node stops waiting for the new shard's leader. */
  readonly endTick: number;
}

export class SplitPauses {
  readonly #options: SplitPausesOptions;
  /** The splits that are decided and not finished, by the group of the new shard. */
  readonly #pauses = new Map<GroupId, Pause>();

  constructor(options: SplitPausesOptions) {
    this.#options = options;
  }

  /** Resolves when no split pauses a shard of the database, or after half a second at most. */
  ended(database: string): Promise<void> {
    const { splitting } = this.#options.main.catalogue.database(database) ?? {};
    const pause = splitting && this.#pauses.get(splitting.split.group);
    return pause?.promise ?? Promise.resolve();
  }

  /** Call on every tick, and when the catalogue or the leader of a group has changed. */
  update(): void {
    const { main: { catalogue, ticks }, knowsLeader, tickMs } = this.#options;
    for (const { splitting } of catalogue.splittingDatabases()) {
      const { isDecided, split: { group } } = splitting;
      if (!isDecided || this.#pauses.has(group)) continue;
      const endTick = ticks + Math.floor(HOLD_MS_MAX / tickMs);
      this.#pauses.set(group, { ...Promise.withResolvers(), endTick });
    }
    for (const [group, { resolve, endTick }] of this.#pauses) {
      const isFinished = catalogue.splittingOf(group) === null;
      if (isFinished || knowsLeader(group) || ticks >= endTick) resolve();
      if (isFinished) this.#pauses.delete(group);
    }
  }

  /** Ends all waits, because the node stops. */
  close(): void {
    for (const { resolve } of this.#pauses.values()) resolve();
  }
}
