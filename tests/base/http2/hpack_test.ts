import { assert, assertEquals, assertThrows } from "@std/assert";
import { ByteBuffer } from "../../../base/http2/byte_buffer.ts";
import {
  type Headers,
  HpackDecoder,
  HpackEncoder,
  HpackError,
} from "../../../base/http2/hpack.ts";
import { Random } from "../../sim/random.ts";
import { hex as fromHex } from "../../harness/bytes.ts";

/** Decodes blocks in order with one decoder. */
function assertDecodes(
  blocks: readonly (readonly [hex: string, headers: Headers])[],
): void {
  const decoder = new HpackDecoder(10_000);
  for (const [hex, headers] of blocks) {
    assertEquals(decoder.decode(fromHex(hex)), headers, hex);
  }
}

const FIRST_REQUEST = [
  ...[":method", "GET", ":scheme", "http", ":path", "/"],
  ...[":authority", "www.example.com"],
];
const SECOND_REQUEST = [...FIRST_REQUEST, "cache-control", "no-cache"];
const THIRD_REQUEST = [
  ...[":method", "GET", ":scheme", "https", ":path", "/index.html"],
  ...[":authority", "www.example.com", "custom-key", "custom-value"],
];
const FIRST_RESPONSE = [
  ...[":status", "302", "cache-control", "private"],
  ...["date", "Mon, 21 Oct 2013 20:13:21 GMT"],
  ...["location", "https://www.example.com"],
];
const SECOND_RESPONSE = [":status", "307", ...FIRST_RESPONSE.slice(2)];
const THIRD_RESPONSE = [
  ...[":status", "200", "cache-control", "private"],
  ...["date", "Mon, 21 Oct 2013 20:13:22 GMT"],
  ...["location", "https://www.example.com", "content-encoding", "gzip"],
  "set-cookie",
  "foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1",
];
/** A table of 256 bytes. The RFC's examples set it with SETTINGS instead. */
const SMALL_TABLE = "3fe101";

Deno.test("hpack: RFC 7541, C.2: each representation", () => {
  const custom = ["custom-key", "custom-header"];
  assertDecodes([
    ["400a637573746f6d2d6b65790d637573746f6d2d686561646572", custom],
    ["040c2f73616d706c652f70617468", [":path", "/sample/path"]],
    ["100870617373776f726406736563726574", ["password", "secret"]],
    ["82", [":method", "GET"]],
    ["be", custom],
  ]);
});

Deno.test("hpack: RFC 7541, C.4: requests with Huffman", () => {
  assertDecodes([
    ["828684418cf1e3c2e5f23a6ba0ab90f4ff", FIRST_REQUEST],
    ["828684be5886a8eb10649cbf", SECOND_REQUEST],
    ["828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf", THIRD_REQUEST],
  ]);
});

Deno.test("hpack: RFC 7541, C.6: responses with Huffman, with eviction", () => {
  assertDecodes([
    [
      SMALL_TABLE +
      "488264025885aec3771a4b6196d07abe941054d444a8200595040b8166e082a62d1bff6e" +
      "919d29ad171863c78f0b97c8e9ae82ae43d3",
      FIRST_RESPONSE,
    ],
    ["4883640effc1c0bf", SECOND_RESPONSE],
    [
      "88c16196d07abe941054d444a8200595040b8166e084a62d1bffc05a839bd9ab77ad94e7" +
      "821dd7f2e6c7b335dfdfcd5b3960d5af27087f3672c1ab270fb5291f9587316065c003ed" +
      "4ee5b1063d5007",
      THIRD_RESPONSE,
    ],
  ]);
});

Deno.test("hpack: the decoder rejects invalid blocks", () => {
  const invalid = {
    "an index of 0": "80",
    "an unknown index": "be",
    "an unknown index of a name": "7f0001 61",
    "a string that is cut short": "000561",
    "an integer that is cut short": "ff80",
    "an integer above 2^28": "ffffffffff0f",
    "a table larger than 4096 bytes": "3fe21f",
    "a new size of the table after a header": "8220",
    "padding with zeros": "0081 18 00",
    "padding of 8 bits": "0082 1fff 00",
    "the end of a string in Huffman": "0084 ffffffff 00",
  };
  for (const [name, hex] of Object.entries(invalid)) {
    const decoder = new HpackDecoder(10_000);
    assertThrows(() => decoder.decode(fromHex(hex)), HpackError, "", name);
  }
});

Deno.test("hpack: a list above the limit still changes the table", () => {
  const decoder = new HpackDecoder(100);
  const long = "b".repeat(100);
  const output = new ByteBuffer();
  const encoder = new HpackEncoder();
  encoder.encode(output, { constant: ["a", long] });
  assertEquals(decoder.decode(output.take()), null);
  encoder.encode(output, { constant: ["c", "d"] });
  encoder.encode(output, { constant: ["c", "d"] });
  assertEquals(decoder.decode(output.take()), ["c", "d", "c", "d"]);
});

/** Few different strings, so that many are in the table; some are larger than the table. */
function randomText(random: Random): string {
  const length = random.chance(5) ? 5000 : random.below(40);
  const first = random.below(random.chance(100) ? 256 : 5);
  return String.fromCharCode(first).repeat(length);
}

Deno.test("hpack: random header lists are the same after encoding and decoding", () => {
  const random = new Random(7541);
  for (let round = 0; round < 50; round++) {
    const encoder = new HpackEncoder();
    const decoder = new HpackDecoder(1_000_000);
    const output = new ByteBuffer();
    for (let i = 0; i < 200; i++) {
      if (random.chance(50)) encoder.resize(random.below(6000));
      const list = () =>
        Array.from({ length: 2 * random.below(6) }, () => randomText(random));
      const constant = list();
      const variable = list();
      encoder.encode(output, { constant, variable });
      const block = output.take();
      assertEquals(decoder.decode(block), [...constant, ...variable]);
    }
  }
});

Deno.test("hpack: a constant header takes one byte from the second time on", () => {
  const encoder = new HpackEncoder();
  const output = new ByteBuffer();
  const constant = [":status", "200", "grpc-status", "0"];
  encoder.encode(output, { constant });
  assert(output.take().length > 2);
  encoder.encode(output, { constant });
  assertEquals(output.take().length, 2);
});
