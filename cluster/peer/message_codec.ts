/**
 * Encodes the messages between replicas: `Envelope` and `Message` of proto/peer.proto. Errors are
 * handled as in `frame.ts`. The messages that writes, reads and heartbeats need are coded by hand.
 *
 * @module
 */

import type {
  ConfigurationChange,
  Entry,
  Message,
  SnapshotMeta,
} from "../../replicate/message.ts";
import { unreachable } from "../../base/errors.ts";
import {
  PEER_MESSAGES,
  placesOf,
  readEntry,
  toConfiguration,
  writeEntry,
} from "../../replicate/entry_codec.ts";
import { Reader, type Writer } from "../../base/protobuf.ts";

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
    case "heartbeat":
      writer.nonzero(1, message.commit);
      return writer.nonzero(2, message.readRound);
    case "heartbeatReply":
      writer.nonzero(1, message.readRound);
      writer.bool(2, message.diskFull ?? false);
      return writer.bool(3, message.unfit ?? false);
    case "readIndex":
      return writer.nonzero(1, message.id);
    case "readIndexReply":
      writer.nonzero(1, message.id);
      if (message.index !== null) writer.uint64(2, message.index);
      return;
    case "forward":
      return writeForward(writer, message);
    case "snapshot":
      return PEER_MESSAGES.write(writer, "SnapshotMeta", message.meta);
    case "configure":
      return PEER_MESSAGES.write(writer, "Configure", {
        ...message.change,
        id: message.id,
      });
    default:
      return PEER_MESSAGES.write(writer, bodyName(message.type), message);
  }
}

/** The name of a message's body in proto/peer.proto: `VoteReply` for `voteReply`. */
function bodyName(type: Message["type"]): string {
  return type.charAt(0).toUpperCase() + type.slice(1);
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
    case "forward":
      return readForward(head, body);
    case "appendReply":
    case "heartbeat":
    case "heartbeatReply":
    case "readIndex":
    case "readIndexReply":
      return readPlain(type, { head, values: readIntegers(body) });
    case "snapshot":
      return { ...head, type, meta: readSnapshotMeta(body) };
    case "configure": {
      const { id, places, ...lists }: ConfigurationChange & { id: number } =
        PEER_MESSAGES.read(body, "Configure");
      return { ...head, type, id, change: { ...lists, ...placesOf(places) } };
    }
  }
  const fields = PEER_MESSAGES.read<object>(body, bodyName(type));
  const message = { ...head, type, ...fields } as Message;
  if (message.type === "forwardRefused" && !REFUSALS.includes(message.code)) {
    throw body.malformed(`unknown code ${JSON.stringify(message.code)}`);
  }
  if (message.type !== "transferLeadership") return message;
  return { ...message, target: message.target ?? null };
}

const REFUSALS: readonly string[] = ["OVERLOADED", "DISK_FULL", "MALFORMED"];

/** Reads a frequent message that has only numbers. `values` contains them by field number. */
function readPlain(
  type:
    | "appendReply"
    | "heartbeat"
    | "heartbeatReply"
    | "readIndex"
    | "readIndexReply",
  { head, values }: { head: Head; values: readonly (number | undefined)[] },
): Message {
  const { from, to, term } = head; // For frequent messages, a spread is too slow.
  const [, first = 0, second = 0] = values;
  switch (type) {
    case "appendReply":
      return second === 0
        ? { from, to, term, type, index: first }
        : { from, to, term, type, index: first, awaitsCommit: true };
    case "heartbeat":
      return { from, to, term, type, commit: first, readRound: second };
    case "heartbeatReply":
      return second === 0 && !values[3]
        ? { from, to, term, type, readRound: first }
        : {
          ...head,
          type,
          readRound: first,
          ...second !== 0 && { diskFull: true },
          ...!!values[3] && { unfit: true },
        };
    case "readIndex":
      return { from, to, term, type, id: first };
    case "readIndexReply":
      return { from, to, term, type, id: first, index: values[2] ?? null };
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
  const meta = PEER_MESSAGES.read<SnapshotMeta>(reader, "SnapshotMeta");
  if (meta.configuration === null) {
    throw reader.malformed("snapshot without a configuration");
  }
  return {
    ...meta,
    configuration: toConfiguration(reader, meta.configuration),
  };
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
