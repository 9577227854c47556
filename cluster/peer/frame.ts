/**
 * Encodes the data that nodes exchange, as defined in proto/peer.proto: frames with messages, and
 * the chunks of snapshots.
 *
 * Encoders use assertions, because an invalid value is a bug in this node. Decoders throw
 * `MALFORMED`, because invalid bytes are a bug in the other node. Large decoded values are views
 * that keep the received frame alive.
 *
 * @module
 */

import { PEER_MESSAGES } from "../../replicate/entry_codec.ts";
import type { Message } from "../../replicate/message.ts";
import { assert, unreachable } from "../../base/errors.ts";
import {
  type Envelope,
  readEnvelope,
  readMessage,
  writeEnvelope,
  writeMessage,
} from "./message_codec.ts";
import { Reader, Writer } from "../../base/protobuf.ts";
import { CLUSTER_VERSION_MAX } from "../../base/version.ts";

/** The protocol had one version before there were cluster versions. Since then, they rise together. */
const PROTOCOL_OFFSET = 1;
/** The newest version of the peer protocol. */
export const PROTOCOL_VERSION = CLUSTER_VERSION_MAX + PROTOCOL_OFFSET;

type ProtocolVersions = Pick<Hello, "protocolVersion" | "protocolVersionMax">;

/** The versions in this node's hello. */
export function protocolVersionsAt(clusterVersion: number): ProtocolVersions {
  return {
    protocolVersion: clusterVersion + PROTOCOL_OFFSET,
    protocolVersionMax: PROTOCOL_VERSION,
  };
}

/** The cluster version that a node knew at its hello, and the newest one that it supports. */
export function clusterVersionsOf(
  { protocolVersion, protocolVersionMax = protocolVersion }: ProtocolVersions,
): { current: number; max: number } {
  return {
    current: protocolVersion - PROTOCOL_OFFSET,
    max: protocolVersionMax - PROTOCOL_OFFSET,
  };
}

/** The size of a SHA-256 hash. */
export const CHECKSUM_BYTES = 32;

/** How a node introduces itself. proto/peer.proto describes the fields. */
export interface Hello {
  readonly protocolVersion: number;
  readonly protocolVersionMax?: number;
  readonly clusterName: string;
  readonly fingerprint: string;
  /** Empty until the node has learned it. */
  readonly clusterId: string;
  readonly nodeId: string;
  /** Empty if the node has no data yet. */
  readonly memberId: string;
  /** The random id of the data directory; in responses, only its digest. */
  readonly incarnation: string;
  readonly softwareVersion: string;
  /** The node's own address, from its configuration file. Empty if unknown. */
  readonly address: string;
  readonly zone?: string;
  /** How far the journal of the node has come: the number of its last sync. */
  readonly position: number;
}

/** A message from the node that opened the stream. */
export type Frame =
  | { readonly type: "hello"; readonly hello: Hello }
  | {
    readonly type: "messages";
    readonly envelopes: readonly Envelope[];
    /** How far the sender's journal has come. It contains the votes and acknowledgements here. */
    readonly position: number;
    /** The cluster version that the sender knows. */
    readonly clusterVersion?: number;
    /** The sender's clock, as Unix time in milliseconds. */
    readonly wallMs?: number;
  }
  | { readonly type: "ping"; readonly id: number }
  | { readonly type: "goodbye"; readonly reason: string };

/** A message from the node that accepted the stream. */
export type FrameReply =
  | { readonly type: "welcome"; readonly hello: Hello }
  | {
    readonly type: "acknowledge";
    /** Size of all frames after the hello that were received on this stream. */
    readonly bytes: number;
    /** The id of the last ping; 0 if there was none. */
    readonly pong: number;
  };

/** What a node tells another one that starts. `proto/peer.proto` describes the fields. */
export interface Report {
  readonly hello: Hello;
  /** The digests of the initial members' data directories, by node id. */
  readonly founders: ReadonlyMap<string, string>;
  readonly members: readonly string[];
  /** Those of the members that don't vote. */
  readonly learners: readonly string[];
  readonly configurationIndex: number;
  readonly hasLeader: boolean;
  /** Why the asking node must not replace its former member; empty if it may. */
  readonly joinRefusal: string;
  readonly position: number;
}

/** The Raft message that a snapshot is sent with. */
export type SnapshotMessage = Message & { readonly type: "snapshot" };

/** A message from the node that sends a snapshot. */
export type SnapshotChunk =
  | {
    readonly type: "header";
    readonly hello: Hello;
    readonly group: string;
    readonly message: SnapshotMessage;
    /** The size of the snapshot. */
    readonly bytes: number;
  }
  | {
    readonly type: "data";
    readonly offset: number;
    readonly data: Uint8Array;
  }
  | { readonly type: "end"; readonly sha256: Uint8Array };

/** A message from the node that receives a snapshot. */
export type SnapshotReply =
  | { readonly type: "welcome"; readonly hello: Hello }
  | {
    readonly type: "written";
    readonly bytes: number;
    /** The snapshot is stored, and its message was delivered. */
    readonly done: boolean;
  };

/** Encodes a frame. */
export function encodeFrame(frame: Frame): Uint8Array {
  writer.reset();
  switch (frame.type) {
    case "hello":
      writeHello(1, frame.hello);
      break;
    case "messages":
      assert(frame.envelopes.length > 0, "A frame needs at least one message");
      for (const envelope of frame.envelopes) {
        writeEnvelope(writer, 2, envelope);
      }
      writer.nonzero(5, frame.position);
      writer.nonzero(6, frame.clusterVersion ?? 0);
      writer.nonzero(7, frame.wallMs ?? 0);
      break;
    case "ping":
      writer.uint64(3, frame.id);
      break;
    case "goodbye":
      assert(frame.reason !== "", "A goodbye needs a reason");
      writer.nonempty(4, frame.reason);
      break;
    default:
      unreachable(frame);
  }
  return writer.finish();
}

/** Reverses {@linkcode encodeFrame}. Throws `MALFORMED`. */
export function decodeFrame(bytes: Uint8Array): Frame {
  const reader = new Reader(bytes, "Frame");
  const envelopes: Envelope[] = [];
  const others: Frame[] = [];
  let position = 0;
  let clusterVersion = 0;
  let wallMs = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) {
      others.push({ type: "hello", hello: reader.message(readHello) });
    } else if (tag === (2 << 3 | 2)) {
      envelopes.push(reader.message(readEnvelope));
    } else if (tag === 3 << 3) {
      others.push({ type: "ping", id: reader.uint64() });
    } else if (tag === (4 << 3 | 2)) {
      others.push({ type: "goodbye", reason: reader.string() });
    } else if (tag === 5 << 3) position = reader.uint64();
    else if (tag === 6 << 3) clusterVersion = reader.uint64();
    else if (tag === 7 << 3) wallMs = reader.uint64();
    else reader.skip(tag, 7);
  }
  if (clusterVersion > CLUSTER_VERSION_MAX) {
    throw reader.malformed(
      `cluster version ${clusterVersion}, at most ${CLUSTER_VERSION_MAX}`,
    );
  }
  if (envelopes.length > 0) {
    others.push(
      clusterVersion > 0
        ? { type: "messages", envelopes, position, clusterVersion, wallMs }
        : { type: "messages", envelopes, position },
    );
  }
  return only(reader, others);
}

/** Encodes the question of a node that starts: its hello. */
export function encodeHello(hello: Hello): Uint8Array {
  return encodeFrame({ type: "hello", hello });
}

/** Reverses {@linkcode encodeHello}. Throws `MALFORMED`. */
export function decodeHello(bytes: Uint8Array): Hello {
  const frame = decodeFrame(bytes);
  if (frame.type === "hello") return frame.hello;
  throw new Reader(bytes, "Frame").malformed("no hello");
}

/** Encodes the answer to it. */
export function encodeReport(report: Report): Uint8Array {
  const founders = [...report.founders]
    .map(([nodeId, incarnation]) => ({ nodeId, incarnation }));
  return PEER_MESSAGES.encode("Report", { ...report, founders });
}

/** Reverses {@linkcode encodeReport}. Throws `MALFORMED`. */
export function decodeReport(bytes: Uint8Array): Report {
  const reader = new Reader(bytes, "Report");
  const report: Omit<Report, "founders"> & {
    founders: { nodeId: string; incarnation: string }[];
  } = PEER_MESSAGES.read(reader, "Report");
  if (report.hello === null) throw reader.malformed("report without a hello");
  const founders = new Map(
    report.founders.map((one) => [one.nodeId, one.incarnation]),
  );
  return { ...report, founders };
}

/** Encodes the reply to a frame. */
export function encodeReply(reply: FrameReply): Uint8Array {
  return PEER_MESSAGES.encode("FrameReply", reply);
}

/** Reverses {@linkcode encodeReply}. Throws `MALFORMED`. */
export function decodeReply(bytes: Uint8Array): FrameReply {
  const { hello, ...reply }: {
    hello: Hello | null;
    bytes: number;
    pong: number;
  } = PEER_MESSAGES.read(new Reader(bytes, "FrameReply"), "FrameReply");
  return hello ? { type: "welcome", hello } : { type: "acknowledge", ...reply };
}

/** Encodes a chunk of a snapshot. */
export function encodeSnapshotChunk(chunk: SnapshotChunk): Uint8Array {
  writer.reset();
  switch (chunk.type) {
    case "header":
      writeHeader(chunk);
      break;
    case "data":
      writer.nonzero(2, chunk.offset);
      writer.bytes(3, chunk.data);
      break;
    case "end":
      writer.bytes(4, chunk.sha256);
      break;
    default:
      unreachable(chunk);
  }
  return writer.finish();
}

/** Reverses {@linkcode encodeSnapshotChunk}. Throws `MALFORMED`. */
export function decodeSnapshotChunk(bytes: Uint8Array): SnapshotChunk {
  const reader = new Reader(bytes, "SnapshotChunk");
  const found: SnapshotChunk[] = [];
  let offset = 0;
  let data: Uint8Array | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) found.push(reader.message(readHeader));
    else if (tag === 2 << 3) offset = reader.uint64();
    else if (tag === (3 << 3 | 2)) data = reader.bytes();
    else if (tag === (4 << 3 | 2)) {
      found.push({ type: "end", sha256: readChecksum(reader) });
    } else reader.skip(tag, 4);
  }
  if (data !== null) found.push({ type: "data", offset, data });
  return only(reader, found);
}

/** Encodes a reply to the sender of a snapshot. */
export function encodeSnapshotReply(reply: SnapshotReply): Uint8Array {
  return PEER_MESSAGES.encode("SnapshotReply", reply);
}

/** Reverses {@linkcode encodeSnapshotReply}. Throws `MALFORMED`. */
export function decodeSnapshotReply(bytes: Uint8Array): SnapshotReply {
  const { hello, ...reply }: {
    hello: Hello | null;
    bytes: number;
    done: boolean;
  } = PEER_MESSAGES.read(new Reader(bytes, "SnapshotReply"), "SnapshotReply");
  return hello ? { type: "welcome", hello } : { type: "written", ...reply };
}

const writer = new Writer();

function writeHeader(chunk: SnapshotChunk & { type: "header" }): void {
  const header = writer.open(1);
  writeHello(1, chunk.hello);
  writer.nonempty(2, chunk.group);
  writeMessage(writer, 3, chunk.message);
  writer.nonzero(4, chunk.bytes);
  writer.close(header);
}

function writeHello(field: number, hello: Hello): void {
  writer.bytes(field, PEER_MESSAGES.encode("Hello", hello));
}

function readHello(reader: Reader): Hello {
  return PEER_MESSAGES.read(reader, "Hello");
}

function readHeader(reader: Reader): SnapshotChunk {
  let hello: Hello | null = null;
  let group = "";
  let message: Message | null = null;
  let bytes = 0;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === (1 << 3 | 2)) hello = reader.message(readHello);
    else if (tag === (2 << 3 | 2)) group = reader.string();
    else if (tag === (3 << 3 | 2)) {
      message = reader.message(readMessage);
    } else if (tag === 4 << 3) bytes = reader.uint64();
    else reader.skip(tag, 4);
  }
  if (hello === null) throw reader.malformed("header without a hello");
  if (message?.type !== "snapshot") {
    throw reader.malformed("header without a snapshot message");
  }
  return { type: "header", hello, group, message, bytes };
}

function readChecksum(reader: Reader): Uint8Array {
  const sha256 = reader.bytes();
  if (sha256.length !== CHECKSUM_BYTES) {
    throw reader.malformed(`checksum of ${sha256.length} bytes`);
  }
  return sha256;
}

/** Returns the only element: a frame or chunk has exactly one kind of content. */
function only<Kind>(reader: Reader, found: readonly Kind[]): Kind {
  const [first] = found;
  if (first === undefined || found.length !== 1) {
    throw reader.malformed(`${found.length} kinds of content instead of one`);
  }
  return first;
}
