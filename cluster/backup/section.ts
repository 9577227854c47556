/**
 * Turns a replica into a section of a backup while the replica keeps applying entries.
 * `service/replica_reader.ts` calls this module for running replicas, and `offline.ts` for stopped
 * nodes. `frame.ts` describes the frames.
 *
 * A section is a generator, and the replica applies entries between its steps. Versions and the
 * timeline are only appended to, so their ends at one moment define a consistent state. Leases are
 * a copy-on-write view. The messages of queues and the renewals of TTLs change in place. So a full
 * section scans them before that moment, and adds their changes during the scan, from the message
 * log (`cluster/disk/message_log.ts`) and the timeline. The section needs no copy of the file and
 * no open transaction. Its caller only has to keep compacted rows and these two logs from being
 * removed until it is done (`RowRemoval.pin`).
 *
 * Blocks of versions are sent as they are stored, which takes no work per key. In return, a backup
 * includes old versions, and its format includes the format of the blocks.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { NO_BYTES, Reader } from "../../base/encoding/protobuf.ts";
import { renewedPosition } from "../../proto/formats/deadline.ts";
import type { Leases } from "../../store/deadlines/leases.ts";
import type { Renewals } from "../../store/deadlines/renewals.ts";
import type { SqliteRows } from "../disk/sqlite.ts";
import {
  decodeEvents,
  encodeEvents,
  type Point,
  type SettingRow,
} from "../disk/timeline_block.ts";
import type { Contents } from "../../store/key_index/key_census.ts";
import type { LeaseRow, StoreState } from "../../store/rows.ts";
import { divide, settingBytes } from "./backup.ts";
import {
  type BackupFrame,
  describe,
  frameOf,
  type SavedGroup,
  type Section,
} from "./frame.ts";

/** A replica to read from. */
export interface SectionSource extends SavedGroup {
  /** The state in memory. It keeps changing between the steps of a section. */
  readonly store: {
    readonly state: StoreState;
    readonly usage: {
      readonly metrics: { readonly keys: number };
      readonly contents: Contents;
    };
    /** True between two steps of a long log entry. */
    readonly isPaused: boolean;
    readonly leases: Pick<Leases, "rows">;
    readonly renewals: Pick<Renewals, "rowsAfter">;
  };
  readonly rows: SectionRows;
  /** Called at the moment at which the store has the state that the section copies. */
  readonly onBegin?: (() => void) | undefined;
}

/** What a section reads from the SQLite file of a replica. */
type SectionRows = Pick<
  SqliteRows,
  | "users"
  | "catalogueRows"
  | "endBlocks"
  | "timelineAfter"
  | "versionBlocks"
  | "messages"
>;

/** The end of an earlier section. It is valid on every replica of the group. */
export type Cursor = Pick<Point, "appliedIndex" | "position" | "revision">;

/**
 * The size of the data in one frame, which takes about a millisecond to read. It is a little below
 * 256 KiB, so that the frame with its prefixes fits into a receiver's buffer of that size.
 */
const PAGE_BYTES = 240 * 1024;
const PAGE_RENEWALS = 1000;

/**
 * Yields the frames of a full section: the state that the replica has once its messages and
 * renewals are scanned. That state must lie between two log entries, so the generator yields null
 * while an entry is paused; the caller then waits, and continues. Returns false if the replica
 * removes rows that the section needs. The section then has no end frame, so readers ignore it.
 *
 * @param otherSettings Rows to save instead of the replica's own users and catalogue.
 * @throws {DkvError} DATA_CORRUPT
 */
export function* fullSection(
  source: SectionSource,
  otherSettings?: readonly SettingRow[],
): Generator<BackupFrame | null, boolean> {
  const { store, rows } = source;
  const before = store.state;
  yield* messageFrames(rows, before);
  const renewalsIndex = store.state.appliedIndex;
  yield* renewalFrames(store);
  while (store.isPaused) yield null;
  const { state } = store;
  // A restore replaces all data, so the scanned messages and renewals would be outdated.
  if (state.restore !== before.restore) return false;
  source.onBegin?.();
  const settings = otherSettings ?? [...rows.users(), ...rows.catalogueRows()];
  const leases = store.leases.rows();
  yield begin(source, null);
  const duringScan = { after: before.appliedIndex, last: state.appliedIndex };
  if (!(yield* messageLogFrames(rows, duringScan))) return false;
  yield* settingsFrames(settings, state);
  // `physicalRevision` and `physicalPosition` change when the replica removes compacted rows.
  const isUnchanged = () =>
    store.state.restore === state.restore &&
    store.state.physicalRevision === state.physicalRevision &&
    store.state.physicalPosition === state.physicalPosition;
  const range = { after: 0, last: state.position, isIntact: isUnchanged };
  if (!(yield* versionFrames(rows, range))) return false;
  for (const page of divide(leases, PAGE_BYTES)) {
    yield frameOf("leases", encodeLeases(page));
  }
  const renewing = { after: renewalsIndex, last: state.appliedIndex };
  if (!(yield* timelineFrames(rows, renewing, renewalsIn))) return false;
  yield describe("sectionEnd", null);
  return true;
}

/**
 * Yields the frames of an incremental section: the changes from `since` until the generator starts,
 * or no frames if there are none. The first blocks may begin before `since`. Returns false if the
 * replica no longer has all these changes. The section then has no end frame, so readers ignore it.
 *
 * @throws {DkvError} DATA_CORRUPT; IDENTITY_MISMATCH if the cursor is ahead of the replica
 */
export function* incrementalSection(
  source: SectionSource,
  since: Cursor,
): Generator<BackupFrame, boolean> {
  const { store, store: { state }, rows } = source;
  source.onBegin?.();
  if (state.appliedIndex === since.appliedIndex) return true;
  if (state.appliedIndex < since.appliedIndex) {
    throw new DkvError(
      "IDENTITY_MISMATCH",
      `The backup has entry ${since.appliedIndex} of ${source.name}, but the cluster is at entry ` +
        `${state.appliedIndex}: use a new directory`,
    );
  }
  yield begin(source, since.appliedIndex);
  const entries = { after: since.appliedIndex, last: state.appliedIndex };
  const whole = (block: Uint8Array) => frameOf("timeline", block);
  if (!(yield* timelineFrames(rows, entries, whole))) return false;
  if (!(yield* messageLogFrames(rows, entries))) return false;
  const isComplete = yield* versionFrames(rows, {
    after: since.position,
    last: state.position,
    isIntact: () =>
      store.state.restore === state.restore &&
      store.state.physicalRevision <= since.revision,
  });
  if (isComplete) yield describe("sectionEnd", null);
  return isComplete;
}

/** Users, roles and the catalogue, for a full section. */
export function* settingsFrames(
  rows: readonly SettingRow[],
  state: StoreState,
): Generator<BackupFrame> {
  for (const page of divide(rows, PAGE_BYTES, settingBytes)) {
    const events = page.map((row) => ({ type: "putRow", row } as const));
    yield frameOf("settings", encodeEvents(events));
  }
  const isEnabled = state.tokenSecret !== "";
  yield frameOf("settings", encodeEvents([{ type: "auth", isEnabled }]));
}

function begin(
  { group, name, parent, store, rows }: SectionSource,
  sinceIndex: number | null,
): BackupFrame {
  // A section reads only the tables, so the buffered changes must be written there first.
  rows.endBlocks();
  const { appliedIndex, position, revision, timeMs, wallTimeMs, era, shiftMs } =
    store.state;
  const end = {
    appliedIndex,
    position,
    revision,
    timeMs,
    wallTimeMs,
    era,
    shiftMs,
  };
  const { keys } = store.usage.metrics;
  const { contents } = store.usage;
  return describe("section", {
    group,
    name,
    ...parent && { parent },
    sinceIndex,
    end,
    keys,
    contents: { keys: contents.keys, messages: contents.messages },
    ...splitFields(store.state),
  });
}

/**
 * What a section says about the splits of its shard. `heldChild` is the child of the last split,
 * until the shard begins to delete the child's keys.
 */
function splitFields(
  { shard }: StoreState,
): Pick<Section, "splits" | "heldChild"> {
  if (shard === undefined || shard.splits.length === 0) return {};
  const splits = shard.splits.map((
    { child, group, cut, index },
  ) => ({ child, group, cut, index }));
  return { splits, heldChild: shard.handover?.group };
}

/**
 * Yields the messages that existed in `state` and still exist when the scan reaches them, as they
 * are by then.
 */
function* messageFrames(
  rows: SectionRows,
  { appliedIndex: afterIndex, sequence: last }: StoreState,
): Generator<BackupFrame> {
  yield describe("messagesBegin", { afterIndex, lastNumber: last });
  for (let after = 0; after < last;) {
    const page = rows.messages.page({ after, last, bytesMax: PAGE_BYTES });
    after = page.last;
    if (page.packed.length > 0) yield frameOf("messages", page.packed);
  }
}

/**
 * Yields the renewals of the versions that exist at its start, as they are when the scan reaches
 * them. A backup encodes a renewal as the row of a lease, whose id tells the version's position.
 */
function* renewalFrames(store: SectionSource["store"]): Generator<BackupFrame> {
  const last = store.state.position;
  for (let after = 0; after < last;) {
    const page = store.renewals.rowsAfter(after, PAGE_RENEWALS);
    if (page.length === 0) return;
    after = renewedPosition(page.at(-1)!.lease)!;
    yield frameOf("renewals", encodeLeases(page));
  }
}

/** A frame with only the renewals of a block of the timeline. */
function renewalsIn(block: Uint8Array): BackupFrame {
  const events = decodeEvents(new Reader(block, "The timeline", "DATA_CORRUPT"))
    .filter((event) =>
      event.type === "putLease" && renewedPosition(event.row.lease) !== null
    );
  return frameOf("leases", encodeEvents(events.toArray()));
}

function encodeLeases(rows: readonly LeaseRow[]): Uint8Array {
  return encodeEvents(rows.map((row) => ({ type: "putLease", row })));
}

/**
 * Yields a frame for each block of the timeline with log entries above `after`, up to `last`.
 * Returns false if the replica no longer has all these entries.
 */
function* timelineFrames(
  rows: SectionRows,
  { after, last }: { after: number; last: number },
  convert: (block: Uint8Array) => BackupFrame,
): Generator<BackupFrame, boolean> {
  while (after < last) {
    const block = rows.timelineAfter(after);
    if (block === null || block.afterIndex > after) return false;
    after = block.lastIndex;
    yield convert(block.data);
  }
  return true;
}

/**
 * Yields the blocks of the message log for the log entries above `after`, up to `last`. The blocks
 * may also have changes of earlier and later entries. Returns false if the replica no longer has
 * all changes of this range.
 */
function* messageLogFrames(
  rows: SectionRows,
  { after, last }: { after: number; last: number },
): Generator<BackupFrame, boolean> {
  while (after < last) {
    const block = rows.messages.logAfter(after);
    if (block === "gap") return false;
    if (block === "end") break;
    after = block.lastIndex;
    for (let at = 0; at < block.data.length; at += PAGE_BYTES) {
      yield frameOf("messageLog", block.data.subarray(at, at + PAGE_BYTES));
    }
    // A block may take several frames, so an empty frame marks its end.
    yield frameOf("messageLog", NO_BYTES);
  }
  return true;
}

/**
 * Yields frames with the blocks for the positions above `after`, up to `last`. Returns false as
 * soon as `isIntact` says that rows in this range may have been removed.
 */
function* versionFrames(
  rows: SectionRows,
  range: { after: number; last: number; isIntact(): boolean },
): Generator<BackupFrame, boolean> {
  const { last, isIntact } = range;
  for (let { after } = range; after < last;) {
    if (!isIntact()) return false;
    const page = rows.versionBlocks({ after, last, bytesMax: PAGE_BYTES });
    after = page.last;
    if (page.packed.length > 0) yield frameOf("versions", page.packed);
  }
  return true;
}
