/**
 * Encodes log entries and configurations as the messages `Entry` and `Configuration` of
 * `proto/peer.proto`, for peers and for the journal.
 *
 * @module
 */

import type { Configuration, Entry, Place } from "./message.ts";
import { unreachable } from "../base/errors.ts";
import { Reader, type Writer } from "../base/protobuf.ts";
import { ProtoCodec } from "../base/proto_codec.ts";
import { schemaOf } from "../base/proto_schema.ts";
import PROTO from "../proto/peer.proto" with { type: "text" };

/** The codec for the rare messages of `proto/peer.proto`. */
export const PEER_MESSAGES: ProtoCodec = new ProtoCodec(schemaOf(PROTO), {
  unknownFields: "skip",
});

/** Decoded places as a property, without the empty values that replicas leave out. */
export function placesOf(decoded: readonly Place[] = []): { places?: Place[] } {
  const places = decoded.map(({ invitedAs, ...place }) =>
    invitedAs ? { ...place, invitedAs } : place
  );
  return places.length === 0 ? {} : { places };
}

/** Checks a decoded `Configuration`, and leaves out its optional lists if they are empty. */
export function toConfiguration(
  reader: Reader,
  decoded: Configuration,
): Configuration {
  const { learnersHeld = [], places, ...lists } = decoded;
  if (lists.voters.length === 0) throw reader.malformed("no voters");
  const held = learnersHeld.length === 0 ? {} : { learnersHeld };
  return { ...lists, ...held, ...placesOf(places) };
}

function readConfiguration(reader: Reader): Configuration {
  return toConfiguration(reader, PEER_MESSAGES.read(reader, "Configuration"));
}

/** Encodes a `Configuration` on its own. */
export function encodeConfiguration(configuration: Configuration): Uint8Array {
  return PEER_MESSAGES.encode("Configuration", configuration);
}

/** Reverses {@linkcode encodeConfiguration}. Throws `MALFORMED`. */
export function decodeConfiguration(bytes: Uint8Array): Configuration {
  return readConfiguration(new Reader(bytes, "Configuration"));
}

/** Writes an `Entry` as a field of another message. */
export function writeEntry(writer: Writer, field: number, entry: Entry): void {
  const data = entry.type === "batch" ? entry.data.length : 0;
  const message = writer.open(field, data + ENTRY_HEADER_BYTES);
  writer.nonzero(1, entry.index);
  writer.nonzero(2, entry.term);
  switch (entry.type) {
    case "empty":
      writer.close(writer.open(3));
      break;
    case "batch":
      writer.bytes(4, entry.data);
      break;
    case "configuration":
      writer.bytes(5, encodeConfiguration(entry.configuration));
      break;
    default:
      unreachable(entry);
  }
  writer.close(message);
}

/** The usual size of the index, the term and the data length in an `Entry`. */
const ENTRY_HEADER_BYTES = 12;

/** Reads the fields of an `Entry`. The data of a batch is a view of the message. */
export function readEntry(reader: Reader): Entry {
  let index = 0;
  let term = 0;
  let data: Uint8Array | null = null;
  let configuration: Configuration | null = null;
  let empty = false;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) index = reader.uint64();
    else if (tag === 2 << 3) term = reader.uint64();
    else if (tag === (3 << 3 | 2)) {
      reader.skip(tag);
      empty = true;
    } else if (tag === (4 << 3 | 2)) data = reader.bytes();
    else if (tag === (5 << 3 | 2)) {
      configuration = reader.message(readConfiguration);
    } else reader.skip(tag, 5);
  }
  if (data !== null) return { index, term, type: "batch", data };
  if (configuration !== null) {
    return { index, term, type: "configuration", configuration };
  }
  if (empty) return { index, term, type: "empty" };
  throw reader.malformed(`entry ${index} has an unknown payload`);
}
