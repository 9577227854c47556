/**
 * Encodes the data that nodes exchange, as defined in `proto/peer.proto`, and checks what they
 * receive. A _frame_ is one gRPC message on the stream between two nodes (`peers.ts`): the _hello_
 * with which the sender introduces itself, a batch of the groups' messages, a ping, or a goodbye.
 *
 * Encoders use assertions, because an invalid value is a bug in this node. Decoders throw
 * `MALFORMED`, because invalid bytes are a bug in the other node. Large decoded values are views
 * that keep the received frame alive.
 *
 * @module
 */

import { borrow } from "../../base/resources/buffer_pool.ts";
import type { Buffer } from "node:buffer";
import { toBuffer } from "../../base/encoding/bytes.ts";
import type { DkvError } from "../../base/errors.ts";
import { Reader, Writer } from "../../base/encoding/protobuf.ts";
import {
  type Hello,
  type Message,
  type PeerFrame,
  readPeerFrame,
  writePeerFrame,
} from "../../proto/generated/peer.ts";
import { CLUSTER_VERSION_MAX } from "../../base/version.ts";

/**
 * The version of the peer protocol is the cluster version plus this offset. The protocol already
 * had one version before cluster versions were introduced, and since then, both rise together.
 */
const PROTOCOL_OFFSET = 1;
/** The newest version of the peer protocol. */
export const PROTOCOL_VERSION = CLUSTER_VERSION_MAX + PROTOCOL_OFFSET;

type ProtocolVersions = Pick<Hello, "protocolVersion" | "protocolVersionMax">;

/**
 * The protocol versions for this node's hello: the version that belongs to the current cluster
 * version, and the newest version that this release speaks.
 */
export function protocolVersionsAt(clusterVersion: number): ProtocolVersions {
  return {
    protocolVersion: clusterVersion + PROTOCOL_OFFSET,
    protocolVersionMax: PROTOCOL_VERSION,
  };
}

/**
 * Converts the protocol versions in a hello to cluster versions: the version that the sender knew
 * at the time, and the newest version that it supports.
 */
export function clusterVersionsOf(
  { protocolVersion, protocolVersionMax = protocolVersion }: ProtocolVersions,
): { current: number; max: number } {
  return {
    current: protocolVersion - PROTOCOL_OFFSET,
    max: protocolVersionMax - PROTOCOL_OFFSET,
  };
}

/** The Raft message that a snapshot is sent with. */
export type SnapshotMessage = Message & { readonly type: "snapshot" };

/** What each connection of a snapshot begins with; see `SnapshotHeader` in peer.proto. */
export interface SnapshotDescription {
  readonly id: string;
  readonly group: string;
  readonly message: SnapshotMessage;
  readonly bytes: number;
}

/** Takes the bytes of a snapshot that arrive on one connection. */
export interface SnapshotSink {
  /** How many bytes earlier connections have brought. */
  readonly offset: number;
  /** Writes the next bytes. The method may keep the array, so the caller must not change it. */
  write(bytes: Uint8Array, done: (error: DkvError | null) => void): void;
}

/**
 * The encoder of all messages to other nodes. The data of a log entry is nested six messages deep.
 * Leaving three bytes for each length saves moving that data at every level to make room for the
 * length.
 */
const writer = new Writer({ lengthBytesMin: 3, allocator: borrow });

/** Encodes a message for grpc-js. A large message borrows its buffer from the pool. */
export function encodeForPeer<Content>(
  write: (writer: Writer, content: Content) => void,
  content: Content,
  { expectedBytes = 0 } = {},
): Buffer {
  writer.reset(expectedBytes);
  write(writer, content);
  return toBuffer(writer.finish());
}

export function encodeFrame(frame: PeerFrame): Buffer {
  let expectedBytes = 0;
  if (frame.type === "messages") {
    for (const { message } of frame.envelopes) {
      expectedBytes += messageBytes(message);
    }
  }
  return encodeForPeer(writePeerFrame, frame, { expectedBytes });
}

/**
 * Decodes a frame from another node. Throws `MALFORMED` for invalid bytes, an unknown cluster
 * version, or a snapshot message, which may only arrive together with its snapshot. Log entries are
 * checked later, against the state of their replica: see `replicate/message_check.ts`.
 */
export function decodeFrame(bytes: Uint8Array): PeerFrame {
  const reader = new Reader(bytes, "PeerFrame");
  const frame = readPeerFrame(reader);
  if (frame.type !== "messages") return frame;
  const { clusterVersion = 0, envelopes } = frame;
  if (clusterVersion > CLUSTER_VERSION_MAX) {
    throw reader.malformed(
      `cluster version ${clusterVersion}, at most ${CLUSTER_VERSION_MAX}`,
    );
  }
  if (envelopes.some(({ message }) => message.type === "snapshot")) {
    throw reader.malformed("a snapshot message without a snapshot");
  }
  return frame;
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
