/**
 * A chain is a full state of a group and the changes that follow it without a gap. Replaying it up
 * to a time or a revision gives the group's state at that point.
 *
 * @module
 */

import { isLease } from "../../proto/formats/deadline.ts";
import { Reader } from "../../base/protobuf.ts";
import { findMoment, type Period } from "./moment.ts";
import {
  decodeEvents,
  ORIGIN,
  type Point,
  type SettingRow,
  type TimelineEvent,
} from "../disk/timeline_block.ts";
import type { Boundary } from "../disk/timeline_table.ts";
import { Block, packedBlocks } from "../disk/version_block.ts";
import { isQueueKey } from "../../store/queues/keys.ts";
import type { LeaseRow, VersionRow } from "../../store/rows.ts";
import type { ArchivedSection } from "./archive.ts";
import { FrameReader } from "./frame.ts";
import type { DataType } from "./scan.ts";

const PAGE_LEASES = 4096;

/** The end of a replay. */
export interface Stop extends Point {
  /** True if `revision` is not the last one of the entry at `appliedIndex`. */
  readonly isInsideEntry?: boolean;
}

/** The chains in the sections of one group, oldest first. Each runs as far as it can. */
export function chainsOf(sections: readonly ArchivedSection[]): Chain[] {
  return sections.filter(({ sinceIndex }) => !sinceIndex)
    .map((first) => new Chain(first, sections))
    .sort((a, b) => a.start.appliedIndex - b.start.appliedIndex);
}

/**
 * The last entry of a group at a Unix time; null if no chain has the time.
 *
 * @throws {DkvError} TIME_AMBIGUOUS
 */
export async function stopAtTime(
  chains: readonly Chain[],
  { atMs, ...period }: { atMs: number } & Pick<Period, "name" | "isAsStamped">,
): Promise<{ chain: Chain; stop: Stop } | null> {
  const last = chains.at(-1);
  if (last === undefined) return null;
  const { end, throughMs: wallTimeMs } = last;
  // The follower has seen the group run until then.
  const timeMs = end.timeMs + wallTimeMs - end.wallTimeMs;
  const now = { ...end, wallTimeMs, timeMs };
  const search = findMoment(atMs, { ...period, first: chains[0]!.start, now });
  let step = search.next();
  while (!step.done) {
    const isReached = step.value;
    const at = chains.findLastIndex(({ start }) => !isReached(start));
    const { before = null, after } = await chains[at]?.search(isReached) ?? {};
    step = search.next({
      before,
      after: after ?? chains[at + 1]?.start ?? null,
    });
  }
  const { before: stop } = step.value;
  if (stop === null) return null;
  const chain = chains.findLast(({ start }) =>
    start.appliedIndex <= stop.appliedIndex
  )!;
  const isEarly = stop.wallTimeMs === 0 && atMs < chain.fromMs;
  const isLate = stop.appliedIndex === chain.end.appliedIndex &&
    atMs > chain.throughMs;
  return isEarly || isLate ? null : { chain, stop };
}

export class Chain {
  readonly start: Point;
  /** The chain has the state at every Unix time from `fromMs` to `throughMs`. */
  readonly fromMs: number;
  readonly throughMs: number;
  readonly #sections: ArchivedSection[];

  constructor(first: ArchivedSection, all: readonly ArchivedSection[]) {
    const isFull = first.sinceIndex === null;
    this.start = isFull ? first.end : ORIGIN;
    // Entries from before `dkv upgrade finalize` have no time.
    this.fromMs = isFull ? first.end.wallTimeMs || first.beganMs : 0;
    this.#sections = [first];
    let throughMs = 0;
    for (const section of all) {
      const { appliedIndex } = this.end;
      if (section.end.appliedIndex > appliedIndex) {
        if ((section.sinceIndex ?? Infinity) > appliedIndex) continue;
        this.#sections.push(section);
        throughMs = 0; // Earlier sections may have the times of other clocks.
      }
      if (section.end.appliedIndex < appliedIndex) continue;
      throughMs = Math.max(throughMs, section.confirmedMs);
    }
    this.throughMs = Math.max(throughMs, this.end.wallTimeMs);
  }

  get end(): Point {
    return this.#sections.at(-1)!.end;
  }

  /** Like `TimelineTable.search`. The condition must not hold for the start. */
  async search(isReached: (point: Point) => boolean): Promise<Boundary> {
    const at = this.#sections.findIndex(({ end }) => isReached(end));
    if (at < 0) return { before: this.end, after: null };
    const section = this.#sections[at]!;
    let before = this.#sections[at - 1]?.end ?? this.start;
    for await (const point of pointsOf([section])) {
      if (point.appliedIndex <= before.appliedIndex) continue;
      if (isReached(point)) return { before, after: point };
      before = point;
    }
    return { before, after: section.end };
  }

  /** The moment in which the group reached a revision. */
  async stopAtRevision(revision: number): Promise<Stop> {
    if (revision === this.start.revision) return this.start;
    const section = this.#sections.find(({ end }) => end.revision >= revision);
    let entry = this.end;
    for await (const point of pointsOf(section ? [section] : [])) {
      if (point.revision < revision) continue;
      entry = point;
      break;
    }
    return { ...entry, revision, isInsideEntry: entry.revision > revision };
  }

  /** The section in which a replay ends. */
  sectionOf(stop: Stop): ArchivedSection {
    return this.#through(stop).at(-1)!;
  }

  /**
   * The versions up to `stop`, in pages. A block is decoded only if the replay may need just a part
   * of it.
   */
  async *blocks(stop: Stop): AsyncGenerator<Block[]> {
    let last = 0;
    let isOver = false;
    const isWanted = ({ position, revision, key }: VersionRow) => {
      // Sections overlap where blocks do, and where a base was written meanwhile.
      if (position <= last || position > stop.position) return false;
      last = position;
      // The changes of queues that follow a revision in its entry may complete it.
      isOver ||= revision > stop.revision && !isQueueKey(key);
      return !isOver;
    };
    for await (const body of bodies(this.#through(stop), "versions")) {
      const page: Block[] = [];
      for (const columns of packedBlocks(body)) {
        const block = new Block(columns, "The backup");
        const isInside = block.position > last && block.last <= stop.position;
        if (isInside && !stop.isInsideEntry) {
          last = block.last;
          page.push(block);
          continue;
        }
        const rows = block.versions().filter(isWanted);
        if (rows.length > 0) page.push(block.with(rows));
      }
      if (page.length > 0) yield page;
    }
  }

  /** Users, roles and the catalogue. */
  async settings(
    stop: Stop,
  ): Promise<{ isAuthEnabled: boolean; rows: SettingRow[] }> {
    const rows = new Map<string, SettingRow>();
    let isAuthEnabled = false;
    const apply = (event: TimelineEvent) => {
      if (event.type === "auth") isAuthEnabled = event.isEnabled;
      if (event.type !== "putRow" && event.type !== "removeRow") return;
      const id = `${event.row.kind} ${event.row.name}`;
      if (event.type === "putRow") rows.set(id, event.row);
      else rows.delete(id);
    };
    for await (const body of bodies(this.#sections, "settings")) {
      eventsOf(body).forEach(apply);
    }
    await this.#replay(stop, apply);
    return { isAuthEnabled, rows: [...rows.values()] };
  }

  /** Streams the leases and renewals of a full state. A replay keeps them in memory. */
  async *leases(stop: Stop): AsyncGenerator<LeaseRow[]> {
    if (stop.appliedIndex === this.start.appliedIndex) {
      return yield* this.#firstLeases();
    }
    const leases = new Map<bigint, LeaseRow>();
    for await (const page of this.#firstLeases()) {
      for (const row of page) leases.set(row.lease, row);
    }
    // The timeline doesn't say when in an entry a lease began or ended, but its keys do.
    const uncertain = new Set<bigint>();
    await this.#replay(stop, (event, index) => {
      const isDivided = stop.isInsideEntry && index === stop.appliedIndex;
      if (event.type === "putLease") {
        const { lease } = event.row;
        const isNew = isLease(lease) && !leases.has(lease);
        if (isDivided && isNew) uncertain.add(lease);
        leases.set(lease, event.row);
      } else if (event.type === "removeLease") {
        // A renewal whose version was replaced does no harm.
        if (!isDivided) leases.delete(event.lease);
        else if (isLease(event.lease)) uncertain.add(event.lease);
      }
    });
    for (const id of await this.#withoutKeys(uncertain, stop)) {
      leases.delete(id);
    }
    const rows = [...leases.values()];
    while (rows.length > 0) yield rows.splice(-PAGE_LEASES);
  }

  async *#firstLeases(): AsyncGenerator<LeaseRow[]> {
    for await (const body of bodies(this.#sections, "leases")) {
      yield eventsOf(body).filter((event) => event.type === "putLease")
        .map(({ row }) => row).toArray();
    }
  }

  async #withoutKeys(leases: Set<bigint>, stop: Stop): Promise<Set<bigint>> {
    if (leases.size === 0) return leases;
    const attached = new Map<string, bigint>();
    for await (const page of versionsIn(this.blocks(stop))) {
      for (const { key, lease } of page) {
        if (leases.has(lease)) attached.set(key, lease);
        else attached.delete(key);
      }
    }
    return leases.difference(new Set(attached.values()));
  }

  /**
   * Calls `apply` once for each effect of the entries after the start, with the index of its entry.
   */
  async #replay(
    stop: Stop,
    apply: (event: TimelineEvent, index: number) => void,
  ): Promise<void> {
    let last = this.start.appliedIndex;
    let effects: TimelineEvent[] = [];
    for await (const body of bodies(this.#through(stop), "timeline")) {
      for (const event of eventsOf(body)) {
        if (event.type !== "entry") {
          effects.push(event);
          continue;
        }
        const index = event.point.appliedIndex;
        if (index > stop.appliedIndex) return;
        if (index > last) effects.forEach((effect) => apply(effect, index));
        last = Math.max(last, index);
        effects = [];
      }
    }
  }

  #through({ appliedIndex }: Stop): ArchivedSection[] {
    const at = this.#sections.findIndex(({ end }) =>
      end.appliedIndex >= appliedIndex
    );
    return this.#sections.slice(0, at + 1);
  }
}

/** Decodes pages of blocks. */
export async function* versionsIn(
  pages: AsyncIterable<readonly Block[]>,
): AsyncGenerator<VersionRow[]> {
  for await (const page of pages) {
    yield page.flatMap((block) => block.versions());
  }
}

/** The points after the entries of some sections. Sections may overlap. */
async function* pointsOf(
  sections: readonly ArchivedSection[],
): AsyncGenerator<Point> {
  for await (const body of bodies(sections, "timeline")) {
    for (const event of eventsOf(body)) {
      if (event.type === "entry") yield event.point;
    }
  }
}

/** The bodies of the frames of one type, verified again. */
async function* bodies(
  sections: readonly ArchivedSection[],
  wanted: DataType,
): AsyncGenerator<Uint8Array> {
  for (const { path, extents: { [wanted]: bounds = [] } } of sections) {
    for (let at = 0; at < bounds.length; at += 2) {
      const extent = { start: bounds[at]!, end: bounds[at + 1]! };
      await using reader = FrameReader.open(path, extent);
      while (reader.offset < extent.end) {
        const { type, body } = await reader.frame();
        if (type === wanted) yield body;
      }
    }
  }
}

function eventsOf(body: Uint8Array): Generator<TimelineEvent> {
  return decodeEvents(new Reader(body, "The backup", "BACKUP_INVALID"));
}
