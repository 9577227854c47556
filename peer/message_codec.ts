/**
 * Encodes the messages between replicas: `Envelope` and `Message` of proto/peer.proto. Errors are
 * handled as in `frame.ts`.
 *
 * @module
 */

import type {
  Configuration,
  ConfigurationChange,
  Entry,
  MemberId,
  Message,
  Place,
  SnapshotMeta,
} from "../replicate/message.ts";
import { unreachable } from "../base/errors.ts";
import {
  readConfiguration,
  readEntry,
  readPlace,
  writeConfiguration,
  writeEntry,
  writePlaces,
  writeStrings,
} from "../replicate/entry_codec.ts";
import { Reader, type Writer } from "../base/protobuf.ts";

/** A message for the replica of one group. */
export interface Envelope {
  readonly group: string;
  readonly message: Message;
}

/** An estimate of a message's encoded size. It is never much too low. */
export function messageBytes(message: Message): number {
  let bytes = 64;
  if (message.type === "append") {
    for (const entry of message.entries) {
      bytes += 32 + (entry.type === "batch" ? entry.data.length : 1024);
    }
  } else if (message.type === "forward") {
    for (const { data } of message.commands) bytes += 16 + data.length;
  } else if (message.type === "forwardRefused") {
    bytes += 8 * message.ids.length;
  }
  return bytes;
}

/** Writes an `Envelope` as a field of another message. */
export function writeEnvelope(
  writer: Writer,
  field: number,
  { group, message }: Envelope,
): void {
  const envelope = writer.open(field, messageBytes(message));
  writer.nonempty(1, group);
  writeMessage(writer, 2, message);
  writer.close(envelope);
}

/** Reads an `Envelope`. */
export function readEnvelope(reader: Reader): Envelope {
  let group = "";
  let message: Message | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) group = reader.string();
    else if (tag === (2 << 3 | 2)) {
      message = reader.message(readMessage);
    } else reader.skip(tag, 2);
  }
  if (message === null) throw reader.malformed("envelope without a message");
  return { group, message };
}

/** The field of `Message.body` for each type of message. */
const BODY = {
  append: 4,
  appendReply: 5,
  appendReject: 6,
  heartbeat: 7,
  heartbeatReply: 8,
  vote: 9,
  voteReply: 10,
  timeoutNow: 11,
  readIndex: 12,
  readIndexReply: 13,
  snapshot: 14,
  forward: 15,
  forwardRefused: 16,
  transferLeadership: 17,
  configure: 18,
  configureRefused: 19,
  stateHash: 20,
  sleep: 21,
  load: 22,
} as const satisfies Record<Message["type"], number>;

const BODY_TYPES: ReadonlyMap<number, Message["type"]> = new Map(
  Object.entries(BODY).map((
    [type, field],
  ) => [field, type as keyof typeof BODY]),
);

/** Writes a `Message` as a field of another one. */
export function writeMessage(
  writer: Writer,
  field: number,
  message: Message,
): void {
  const bytes = messageBytes(message);
  const opened = writer.open(field, bytes);
  writer.nonempty(1, message.from);
  writer.nonempty(2, message.to);
  writer.nonzero(3, message.term);
  const body = writer.open(BODY[message.type], bytes);
  writeBody(writer, message);
  writer.close(body);
  writer.close(opened);
}

function writeBody(writer: Writer, message: Message): void {
  switch (message.type) {
    case "append":
      writer.nonzero(1, message.previousIndex);
      writer.nonzero(2, message.previousTerm);
      for (const entry of message.entries) writeEntry(writer, 3, entry);
      return writer.nonzero(4, message.commit);
    case "appendReply":
      writer.nonzero(1, message.index);
      return writer.bool(2, message.awaitsCommit ?? false);
    case "appendReject":
      writer.nonzero(1, message.index);
      writer.nonzero(2, message.hintIndex);
      writer.nonzero(3, message.hintTerm);
      return writer.nonzero(4, message.lastIndex);
    case "heartbeat":
      writer.nonzero(1, message.commit);
      return writer.nonzero(2, message.readRound);
    case "heartbeatReply":
      writer.nonzero(1, message.readRound);
      return writer.bool(2, message.diskFull ?? false);
    case "vote":
      writer.bool(1, message.preVote);
      writer.nonzero(2, message.lastIndex);
      writer.nonzero(3, message.lastTerm);
      return writer.bool(4, message.transfer);
    case "voteReply":
      writer.bool(1, message.preVote);
      return writer.bool(2, message.granted);
    case "timeoutNow":
      return;
    case "readIndex":
      return writer.nonzero(1, message.id);
    case "readIndexReply":
      writer.nonzero(1, message.id);
      if (message.index !== null) writer.uint64(2, message.index);
      return;
    case "snapshot":
      return writeSnapshotMeta(writer, message.meta);
    case "forward":
      return writeForward(writer, message);
    case "forwardRefused":
      writer.nonzero(1, message.origin);
      for (const id of message.ids) writer.uint64(2, id);
      return writer.nonempty(3, message.code);
    case "transferLeadership":
      return writeStrings(
        writer,
        1,
        message.target === null ? [] : [message.target],
      );
    case "configure":
      writeChange(writer, message.change);
      return writer.nonzero(CHANGE_PLACES + 1, message.id);
    case "configureRefused":
      writer.nonzero(1, message.id);
      writer.nonempty(2, message.reason);
      return writer.nonzero(3, message.isBusy ? 1 : 0);
    case "stateHash":
      writer.nonzero(1, message.index);
      return writer.nonzero(2, message.hash);
    case "sleep":
      return writer.nonzero(1, message.index);
    case "load":
      return writeLoad(writer, message);
    default:
      unreachable(message);
  }
}

function writeLoad(
  writer: Writer,
  { isDiskFull, groups }: Message & { type: "load" },
): void {
  writer.bool(1, isDiskFull);
  for (const { group, writes, reads, bytes, voters } of groups) {
    const opened = writer.open(2);
    writer.string(1, group);
    writer.nonzero(2, writes);
    writer.nonzero(3, bytes);
    for (const voter of voters) writer.string(4, voter);
    writer.nonzero(5, reads);
    writer.close(opened);
  }
}

function writeSnapshotMeta(writer: Writer, meta: SnapshotMeta): void {
  writer.nonzero(1, meta.index);
  writer.nonzero(2, meta.term);
  const configuration = writer.open(3);
  writeConfiguration(writer, meta.configuration);
  writer.close(configuration);
}

/** The first fields of `Configure`, all of them lists of members. */
const CHANGE_PARTS = [
  "addLearners",
  "hold",
  "promote",
  "demote",
  "remove",
] as const satisfies readonly (keyof ConfigurationChange)[];
/** The field after those. */
const CHANGE_PLACES = CHANGE_PARTS.length + 1;

function writeChange(writer: Writer, change: ConfigurationChange): void {
  for (const [at, part] of CHANGE_PARTS.entries()) {
    writeStrings(writer, at + 1, change[part] ?? []);
  }
  writePlaces(writer, CHANGE_PLACES, change.places ?? []);
}

function readConfigureRefused(
  reader: Reader,
): { id: number; reason: string; isBusy: boolean } {
  const refusal = { id: 0, reason: "", isBusy: false };
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) refusal.id = reader.uint64();
    else if (tag === (2 << 3 | 2)) refusal.reason = reader.string();
    else if (tag === 3 << 3) refusal.isBusy = reader.uint64() !== 0;
    else reader.skip(tag, 3);
  }
  return refusal;
}

function readConfigure(
  reader: Reader,
): { change: ConfigurationChange; id: number } {
  const lists = CHANGE_PARTS.map((): MemberId[] => []);
  const places: Place[] = [];
  let id = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    const list = (tag & 7) === 2 ? lists[(tag >> 3) - 1] : undefined;
    if (list !== undefined) list.push(reader.string());
    else if (tag === (CHANGE_PLACES << 3 | 2)) {
      places.push(reader.message(readPlace));
    } else if (tag === (CHANGE_PLACES + 1) << 3) id = reader.uint64();
    else reader.skip(tag, CHANGE_PLACES + 1);
  }
  const parts = Object.fromEntries(
    CHANGE_PARTS.map((part, at) => [part, lists[at] ?? []]),
  );
  const change = { ...parts, ...(places.length === 0 ? {} : { places }) };
  return { change, id };
}

function writeForward(
  writer: Writer,
  message: Message & { type: "forward" },
): void {
  writer.nonzero(1, message.origin);
  writer.nonzero(2, message.settledBelow);
  for (const { id, data } of message.commands) {
    const command = writer.open(3, 12 + data.length);
    writer.nonzero(1, id);
    writer.bytes(2, data);
    writer.close(command);
  }
}

/** The fields that all messages have. */
interface Head {
  readonly from: string;
  readonly to: string;
  readonly term: number;
}

/** Reads a `Message`. */
export function readMessage(reader: Reader): Message {
  let from = "";
  let to = "";
  let term = 0;
  let type: Message["type"] | undefined;
  let body: Uint8Array | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) from = reader.string();
    else if (tag === (2 << 3 | 2)) to = reader.string();
    else if (tag === 3 << 3) term = reader.uint64();
    else if ((tag & 7) === 2 && BODY_TYPES.has(tag >> 3)) {
      type = BODY_TYPES.get(tag >> 3);
      body = reader.bytes(); // Decoded below, because `from`, `to` and `term` may follow it.
    } else reader.skip(tag, BODY.load);
  }
  if (type === undefined || body === null) {
    throw reader.malformed("message of an unknown type");
  }
  return readBody(type, {
    head: { from, to, term },
    body: new Reader(body, "Message"),
  });
}

function readBody(
  type: Message["type"],
  { head, body }: { head: Head; body: Reader },
): Message {
  switch (type) {
    case "append":
      return readAppend(head, body);
    case "snapshot":
      return { ...head, type, meta: readSnapshotMeta(body) };
    case "forward":
      return readForward(head, body);
    case "forwardRefused":
      return readForwardRefused(head, body);
    case "transferLeadership":
      return { ...head, type, target: readTarget(body) };
    case "configure":
      return { ...head, type, ...readConfigure(body) };
    case "configureRefused":
      return { ...head, type, ...readConfigureRefused(body) };
    case "load":
      return readLoad(head, body);
    case "appendReply":
    case "appendReject":
    case "heartbeat":
    case "heartbeatReply":
    case "vote":
    case "voteReply":
    case "timeoutNow":
    case "readIndex":
    case "readIndexReply":
    case "stateHash":
    case "sleep":
      return readPlain(type, { head, values: readIntegers(body) });
    default:
      unreachable(type);
  }
}

/** Reads a message that has only numbers. `values` contains them by field number. */
function readPlain(
  type: Exclude<
    Message["type"],
    | "append"
    | "load"
    | "snapshot"
    | "forward"
    | "forwardRefused"
    | "transferLeadership"
    | "configure"
    | "configureRefused"
  >,
  { head, values }: { head: Head; values: readonly (number | undefined)[] },
): Message {
  const { from, to, term } = head; // For frequent messages, a spread is too slow.
  const [, first = 0, second = 0, third = 0, fourth = 0] = values;
  switch (type) {
    case "appendReply":
      return second === 0
        ? { from, to, term, type, index: first }
        : { from, to, term, type, index: first, awaitsCommit: true };
    case "appendReject":
      return {
        ...head,
        type,
        index: first,
        hintIndex: second,
        hintTerm: third,
        lastIndex: fourth,
      };
    case "heartbeat":
      return { from, to, term, type, commit: first, readRound: second };
    case "heartbeatReply":
      return second === 0
        ? { from, to, term, type, readRound: first }
        : { from, to, term, type, readRound: first, diskFull: true };
    case "vote":
      return {
        ...head,
        type,
        preVote: first !== 0,
        lastIndex: second,
        lastTerm: third,
        transfer: fourth !== 0,
      };
    case "voteReply":
      return {
        ...head,
        type,
        preVote: first !== 0,
        granted: second !== 0,
      };
    case "timeoutNow":
      return { from, to, term, type };
    case "readIndex":
      return { from, to, term, type, id: first };
    case "readIndexReply":
      return { from, to, term, type, id: first, index: values[2] ?? null };
    case "stateHash":
      return { from, to, term, type, index: first, hash: second };
    case "sleep":
      return { from, to, term, type, index: first };
    default:
      unreachable(type);
  }
}

function readIntegers(reader: Reader): (number | undefined)[] {
  const values: (number | undefined)[] = [undefined];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if ((tag & 7) === 0 && tag >> 3 <= 4) values[tag >> 3] = reader.uint64();
    else reader.skip(tag, 4);
  }
  return values;
}

function readAppend({ from, to, term }: Head, reader: Reader): Message {
  const entries: Entry[] = [];
  let previousIndex = 0;
  let previousTerm = 0;
  let commit = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) previousIndex = reader.uint64();
    else if (tag === 2 << 3) previousTerm = reader.uint64();
    else if (tag === (3 << 3 | 2)) {
      entries.push(reader.message(readEntry));
    } else if (tag === 4 << 3) commit = reader.uint64();
    else reader.skip(tag, 4);
  }
  let expected = previousIndex;
  for (const { index } of entries) {
    if (index !== ++expected) {
      throw reader.malformed(`entry ${index} instead of ${expected}`);
    }
  }
  return {
    from,
    to,
    term,
    type: "append",
    previousIndex,
    previousTerm,
    entries,
    commit,
  };
}

function readSnapshotMeta(reader: Reader): SnapshotMeta {
  let index = 0;
  let term = 0;
  let configuration: Configuration | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) index = reader.uint64();
    else if (tag === 2 << 3) term = reader.uint64();
    else if (tag === (3 << 3 | 2)) {
      configuration = reader.message(readConfiguration);
    } else reader.skip(tag, 3);
  }
  if (configuration === null) {
    throw reader.malformed("snapshot without a configuration");
  }
  return { index, term, configuration };
}

function readForward(head: Head, reader: Reader): Message {
  const commands: { id: number; data: Uint8Array }[] = [];
  let origin = 0;
  let settledBelow = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) origin = reader.uint64();
    else if (tag === 2 << 3) settledBelow = reader.uint64();
    else if (tag === (3 << 3 | 2)) {
      commands.push(reader.message(readCommand));
    } else reader.skip(tag, 3);
  }
  return { ...head, type: "forward", origin, settledBelow, commands };
}

function readCommand(reader: Reader): { id: number; data: Uint8Array } {
  let id = 0;
  let data: Uint8Array = new Uint8Array();
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) id = reader.uint64();
    else if (tag === (2 << 3 | 2)) data = reader.bytes();
    else reader.skip(tag, 2);
  }
  return { id, data };
}

function readForwardRefused(head: Head, reader: Reader): Message {
  const ids: number[] = [];
  let origin = 0;
  let code = "";
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) origin = reader.uint64();
    else if (tag === (2 << 3 | 2)) {
      const outer = reader.enter();
      while (reader.more) ids.push(reader.uint64());
      reader.leave(outer);
    } else if (tag === 2 << 3) ids.push(reader.uint64());
    else if (tag === (3 << 3 | 2)) code = reader.string();
    else reader.skip(tag, 3);
  }
  if (
    code !== "OVERLOADED" && code !== "DISK_FULL" && code !== "MALFORMED"
  ) {
    throw reader.malformed(`unknown code ${JSON.stringify(code)}`);
  }
  return { ...head, type: "forwardRefused", origin, ids, code };
}

function readLoad(head: Head, reader: Reader): Message {
  const groups: ReturnType<typeof readGroupLoad>[] = [];
  let isDiskFull = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) isDiskFull = reader.bool();
    else if (tag === (2 << 3 | 2)) groups.push(reader.message(readGroupLoad));
    else reader.skip(tag, 2);
  }
  return { ...head, type: "load", isDiskFull, groups };
}

function readGroupLoad(reader: Reader) {
  let group = "";
  let writes = 0;
  let reads = 0;
  let bytes = 0;
  const voters: string[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) group = reader.string();
    else if (tag === (4 << 3 | 2)) voters.push(reader.string());
    else if (tag === 2 << 3) writes = reader.uint64();
    else if (tag === 3 << 3) bytes = reader.uint64();
    else if (tag === 5 << 3) reads = reader.uint64();
    else reader.skip(tag, 5);
  }
  return { group, writes, reads, bytes, voters };
}

function readTarget(reader: Reader): string | null {
  let target: string | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) target = reader.string();
    else reader.skip(tag, 1);
  }
  return target;
}
