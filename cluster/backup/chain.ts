/**
 * A chain is a full state of a group and the changes that follow it without a gap. Replaying it up
 * to a time or a revision gives the group's state at that point. `open.ts` uses chains to give a
 * restore that state.
 *
 * Each section ends at a point (`../disk/timeline_block.ts`). A section of changes holds the
 * changes after the entry `sinceIndex`, and may overlap the section before it. There is a _gap_ if
 * `sinceIndex` is beyond the end of the chain so far.
 *
 * @module
 */

import { joinBytes } from "../../base/encoding/bytes.ts";
import { isLease } from "../../proto/formats/deadline.ts";
import { Reader } from "../../base/encoding/protobuf.ts";
import {
  type MessageChange,
  type MessageRow,
  readMessageChanges,
  readMessagePage,
} from "../../proto/generated/entry.ts";
import { replayMessages } from "./message_replay.ts";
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
import type { LeaseRow, VersionRow } from "../../store/rows.ts";
import type { ArchivedSection } from "./archive.ts";
import { BackupFrameReader } from "./frame.ts";
import type { DataType } from "./scan.ts";

const PAGE_LEASES = 4096;

/** The point at which the replay of a chain ends. */
export interface Stop extends Point {
  /**
   * True if the replay ends in the middle of the log entry `appliedIndex`: that entry made further
   * revisions after `revision`.
   */
  readonly isInsideEntry?: boolean;
}

/**
 * Builds the chains of one group, oldest first. A chain begins at each full section, or at the
 * creation of the group, and includes all later sections until the first gap. It reads no file.
 */
export function chainsOf(sections: readonly ArchivedSection[]): Chain[] {
  // `sinceIndex` is null in a full section, and 0 in the changes since the group's creation.
  return sections.filter(({ sinceIndex }) => !sinceIndex)
    .map((first) => new Chain(first, sections))
    .sort((a, b) => a.start.appliedIndex - b.start.appliedIndex);
}

/**
 * Finds the last log entry that a group had applied at the Unix time `atMs`, and the chain that has
 * this entry. Returns null if no chain covers that time.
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
  // `dkv backup --follow` has seen the group running, without new entries, until `throughMs`. So
  // advance the log time of the last entry to that moment, too.
  const timeMs = end.timeMs + wallTimeMs - end.wallTimeMs;
  const now = { ...end, wallTimeMs, timeMs };
  const search = findMoment(atMs, { ...period, first: chains[0]!.start, now });
  // The search reads no timeline itself. It yields a condition, and gets back the two adjacent
  // entries between which that condition becomes true.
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
  // The search also finds an entry for a time that the chain doesn't cover: before a start that has
  // no Unix time, or after the end.
  const isEarly = stop.wallTimeMs === 0 && atMs < chain.fromMs;
  const isLate = stop.appliedIndex === chain.end.appliedIndex &&
    atMs > chain.throughMs;
  return isEarly || isLate ? null : { chain, stop };
}

/**
 * Reads each part of the state at a {@linkcode Stop}. The methods are independent of each other,
 * and each reads the frames that it needs (`frame.ts`) from the files:
 *
 * ```text
 *   method     begins with the full section's   and then applies, up to the stop
 *   blocks     versions                         the versions of the later sections
 *   messages   messages of queues               the message log
 *   settings   users, roles and catalogue       the events of the timeline
 *   leases     leases                           the events of the timeline
 * ```
 *
 * A chain that begins at the creation of its group has no full section, and begins empty. Because
 * of the overlaps, each method skips what it has passed already: versions by their positions, and
 * all other changes by their log indexes.
 */
export class Chain {
  readonly start: Point;
  /** The chain has the state at every Unix time from `fromMs` to `throughMs`. */
  readonly fromMs: number;
  readonly throughMs: number;
  readonly #sections: ArchivedSection[];

  constructor(first: ArchivedSection, all: readonly ArchivedSection[]) {
    const isFull = first.sinceIndex === null;
    this.start = isFull ? first.end : ORIGIN;
    // Entries from before `dkv upgrade finalize` have no Unix time. The time at which the backup
    // began then takes its place.
    this.fromMs = isFull ? first.end.wallTimeMs || first.beganMs : 0;
    this.#sections = [first];
    let throughMs = 0;
    // Add each section that continues the chain without a gap. A section that ends at the same
    // entry as the chain only shows for how long that state lasted: until its `confirmedMs`.
    for (const section of all) {
      const { appliedIndex } = this.end;
      if (section.end.appliedIndex > appliedIndex) {
        if ((section.sinceIndex ?? Infinity) > appliedIndex) continue;
        this.#sections.push(section);
        // If the clocks were set back since an earlier section, that section's time is too high.
        throughMs = 0;
      }
      if (section.end.appliedIndex < appliedIndex) continue;
      throughMs = Math.max(throughMs, section.confirmedMs);
    }
    this.throughMs = Math.max(throughMs, this.end.wallTimeMs);
  }

  get end(): Point {
    return this.#sections.at(-1)!.end;
  }

  /**
   * Finds the first entry of the chain for which `isReached` is true, and the entry before it, like
   * `TimelineTable.search`. `isReached` must be false for the start of the chain.
   */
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

  /** Finds the point at which the group reached a revision, which may be inside a log entry. */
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
   * Yields the blocks with the versions up to `stop`, in pages. Most blocks pass unchanged. A block
   * is only decoded if some of its versions may be after `stop`, or may have been yielded already.
   */
  async *blocks(stop: Stop): AsyncGenerator<Block[]> {
    let last = 0;
    let isOver = false;
    const isWanted = ({ position, revision }: VersionRow) => {
      // Skip versions that were yielded already. Sections overlap, because they consist of whole
      // blocks, and because a base is written while the incremental backups go on.
      if (position <= last || position > stop.position) return false;
      last = position;
      isOver ||= revision > stop.revision;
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

  /**
   * Yields the messages that exist at `stop`, in pages. They result from the _scan_, in which a
   * full section has copied the messages one by one, and from the changes since the scan began.
   */
  messages(stop: Stop): AsyncGenerator<MessageRow[]> {
    const first = this.#sections[0]!;
    return replayMessages({
      path: first.path,
      lastNumber: first.messageScan?.lastNumber ?? 0,
      async *scanned() {
        for await (const body of bodies([first], "messages")) {
          yield readMessagePage(readerOf(body)).rows;
        }
      },
      changes: () => this.#messageChanges(stop),
    });
  }

  /**
   * Yields each change of a message once, from the beginning of the first section's scan up to
   * `stop`. Blocks of the message log overlap if different replicas wrote them, but each block has
   * whole log entries.
   */
  async *#messageChanges(stop: Stop): AsyncGenerator<MessageChange[]> {
    let lastIndex = this.#sections[0]!.messageScan?.afterIndex ?? 0;
    const isWanted = ({ index, revision }: MessageChange) =>
      index > lastIndex && index <= stop.appliedIndex &&
      (!stop.isInsideEntry || revision <= stop.revision);
    const pieces: Uint8Array[] = [];
    for await (const body of bodies(this.#through(stop), "messageLog")) {
      pieces.push(body);
      // A block can be larger than a frame, so it comes in pieces, and an empty frame ends it.
      if (body.length > 0) continue;
      const block = joinBytes(pieces.splice(0));
      const changes = readMessageChanges(readerOf(block)).changes.filter(
        isWanted,
      );
      lastIndex = changes.at(-1)?.index ?? lastIndex;
      yield changes;
    }
  }

  /** Replays the users, the roles and the catalogue up to `stop`. */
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

  /**
   * Yields the leases that exist at `stop`, and the renewals that replace or follow the
   * {@linkcode scannedRenewals}, in pages. A renewal has the form of a lease's row
   * (`proto/formats/deadline.ts`). If `stop` is the start of the chain, the rows are streamed from
   * the file. Otherwise, all of them are held in memory while their changes are replayed.
   */
  async *leases(stop: Stop): AsyncGenerator<LeaseRow[]> {
    if (stop.appliedIndex === this.start.appliedIndex) {
      return yield* this.#leaseRows("leases");
    }
    const leases = new Map<bigint, LeaseRow>();
    for await (const page of this.#leaseRows("leases")) {
      for (const row of page) leases.set(row.lease, row);
    }
    // The replay may stop inside an entry that grants or ends leases, and the timeline doesn't say
    // whether that happened before or after the stop. Such a lease is kept only if a key is
    // attached to it at the stop.
    const uncertain = new Set<bigint>();
    await this.#replay(stop, (event, index) => {
      const isDivided = stop.isInsideEntry && index === stop.appliedIndex;
      if (event.type === "putLease") {
        const { lease } = event.row;
        const isNew = isLease(lease) && !leases.has(lease);
        if (isDivided && isNew) uncertain.add(lease);
        // A negative deadline marks a lease that has begun to end, and whose keys take several
        // revisions to delete. That beginning may come after the stop.
        if (!isDivided || event.row.deadlineMs >= 0) {
          leases.set(lease, event.row);
        }
      } else if (event.type === "removeLease") {
        // If the replay stops inside this entry, a removed renewal can simply stay: it has no
        // effect once its version is replaced.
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

  /** Yields the renewals of TTLs that the full section has scanned, by position and in pages. */
  scannedRenewals(): AsyncGenerator<LeaseRow[]> {
    return this.#leaseRows("renewals");
  }

  async *#leaseRows(type: "leases" | "renewals"): AsyncGenerator<LeaseRow[]> {
    for await (const body of bodies(this.#sections, type)) {
      yield eventsOf(body).filter((event) => event.type === "putLease")
        .map(({ row }) => row).toArray();
    }
  }

  /** Returns the given leases to which no key is attached at `stop`. */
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
   * Replays the timeline from the start of the chain to `stop`. Calls `apply` once for each change
   * of a lease, a user or the catalogue, with the index of the log entry that made the change.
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

/**
 * Reads the frames of one type from the files of these sections, verifies their checksums again,
 * and yields their bodies.
 */
async function* bodies(
  sections: readonly ArchivedSection[],
  wanted: DataType,
): AsyncGenerator<Uint8Array> {
  for (const { path, extents: { [wanted]: bounds = [] } } of sections) {
    for (let at = 0; at < bounds.length; at += 2) {
      const extent = { start: bounds[at]!, end: bounds[at + 1]! };
      await using reader = BackupFrameReader.open(path, extent);
      while (reader.offset < extent.end) {
        const { type, body } = await reader.frame();
        if (type === wanted) yield body;
      }
    }
  }
}

function eventsOf(body: Uint8Array): Generator<TimelineEvent> {
  return decodeEvents(readerOf(body));
}

function readerOf(body: Uint8Array): Reader {
  return new Reader(body, "The backup", "BACKUP_INVALID");
}
