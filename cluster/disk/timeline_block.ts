/**
 * The encoding of a group's timeline: the time of each log entry, and the entry's effects on
 * leases, users and the catalogue. Together with the versions of keys, it describes every past
 * state.
 *
 * ```text
 *   lease 7 │ entry 41, 10:15:00.120 │ entry 42, 10:15:00.125 │ user ann │ auth │ entry 43, …
 * ```
 *
 * The effects of an entry come before the event for the entry itself. Backups contain these blocks,
 * so a change here needs a new format in `cluster/backup/frame.ts`.
 *
 * @module
 */

import { type Reader, Writer } from "../../base/encoding/protobuf.ts";
import type { TimeOfDay } from "../../store/eras.ts";
import type { LeaseRow, SettingRow, StoreState } from "../../store/rows.ts";

/**
 * The fields of a {@linkcode Point} that are encoded for every entry. Each is stored as its
 * difference from the previous entry of the block, which keeps the numbers small.
 */
const POINT_FIELDS = [
  "appliedIndex",
  "position",
  "revision",
  "timeMs",
  "wallTimeMs",
] as const;

/** The counters and clocks of a group after a log entry. */
export type Point = Pick<StoreState, typeof POINT_FIELDS[number]> & TimeOfDay;

/** The point before the first entry. */
export const ORIGIN: Point = {
  appliedIndex: 0,
  position: 0,
  revision: 1,
  timeMs: 0,
  wallTimeMs: 0,
  era: 0,
  shiftMs: 0,
};

export type { SettingRow };

export type TimelineEvent =
  | { readonly type: "entry"; readonly point: Point }
  | { readonly type: "putLease"; readonly row: LeaseRow }
  | { readonly type: "removeLease"; readonly lease: bigint }
  | { readonly type: "putRow"; readonly row: SettingRow }
  | { readonly type: "removeRow"; readonly row: Omit<SettingRow, "data"> }
  /**
   * Says whether authentication is enabled. The event leaves out the secret that signs tokens,
   * because a reader of a backup could use the secret to log in as root.
   */
  | { readonly type: "auth"; readonly isEnabled: boolean };

/** The types of events. An encoded event begins with the index of its type in this list. */
const TYPES = [
  "entry",
  "putLease",
  "removeLease",
  "putRow",
  "removeRow",
  "auth",
  // Not an event of its own: it sets `era` and `shiftMs` for the following entries of the block. It
  // is only written when the era changes, which means that the clocks have jumped.
  "era",
] as const;
/**
 * The protobuf field number of all strings, bytes and lease ids in a block. `Writer` requires a
 * number for these types, but the decoder ignores it, and recognizes the fields by their order.
 */
const FIELD = 1;

const writer = new Writer();

export function encodeEvents(events: readonly TimelineEvent[]): Uint8Array {
  writer.reset();
  let previous = ORIGIN;
  for (const event of events) {
    if (event.type === "entry" && event.point.era !== previous.era) {
      writer.packedInt64(TYPES.indexOf("era"));
      writer.packedInt64(event.point.era);
      writer.packedInt64(event.point.shiftMs);
    }
    writer.packedInt64(TYPES.indexOf(event.type));
    switch (event.type) {
      case "entry":
        for (const name of POINT_FIELDS) {
          writer.packedInt64(event.point[name] - previous[name]);
        }
        previous = event.point;
        break;
      case "putLease":
        writer.sfixed64(FIELD, event.row.lease);
        writer.packedInt64(event.row.ttlMs);
        writer.packedInt64(event.row.deadlineMs);
        writer.packedInt64(0); // Unused, but part of the format of backups.
        break;
      case "removeLease":
        writer.sfixed64(FIELD, event.lease);
        break;
      case "putRow":
      case "removeRow":
        writer.latin1(FIELD, event.row.kind);
        writer.latin1(FIELD, event.row.name);
        if (event.type === "putRow") writer.bytes(FIELD, event.row.data);
        break;
      case "auth":
        writer.packedInt64(Number(event.isEnabled));
    }
  }
  return writer.finish();
}

/** @throws {DkvError} with the reader's code, if the block is malformed */
export function* decodeEvents(reader: Reader): Generator<TimelineEvent> {
  const tagged = () => (reader.tag(), reader);
  const point = { ...ORIGIN };
  while (reader.more) {
    const type = TYPES[reader.int64()];
    switch (type) {
      case "entry":
        for (const name of POINT_FIELDS) point[name] += reader.int64();
        yield { type, point: { ...point } };
        break;
      case "era":
        point.era = reader.int64();
        point.shiftMs = reader.int64();
        break;
      case "putLease": {
        const lease = tagged().sfixed64();
        const ttlMs = reader.int64();
        const deadlineMs = reader.int64();
        reader.int64(); // Unused.
        yield { type, row: { lease, ttlMs, deadlineMs } };
        break;
      }
      case "removeLease":
        yield { type, lease: tagged().sfixed64() };
        break;
      case "putRow":
      case "removeRow": {
        const kind = tagged().latin1() as SettingRow["kind"];
        const name = tagged().latin1();
        yield type === "putRow"
          ? { type, row: { kind, name, data: tagged().copy() } }
          : { type, row: { kind, name } };
        break;
      }
      case "auth":
        yield { type, isEnabled: reader.bool() };
        break;
      default:
        throw reader.malformed("unknown event");
    }
  }
}
