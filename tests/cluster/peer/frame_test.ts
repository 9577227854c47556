import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { CLUSTER_VERSION_MAX } from "../../../base/version.ts";
import {
  decodeFrame,
  encodeFrame,
  messageBytes,
} from "../../../cluster/peer/frame.ts";
import type {
  LogEntry,
  Message,
  PeerFrame,
} from "../../../proto/generated/peer.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { plain } from "../../harness/bytes.ts";

const LARGE = 2 ** 50;
const HEAD = { from: "m1", to: "m2", term: LARGE } as const;
const CONFIGURATION = simpleConfiguration(["a", "b"], ["c"]);

function append(entries: readonly LogEntry[]): Message {
  const previous = { previousIndex: LARGE, previousTerm: LARGE };
  return { ...HEAD, type: "append", ...previous, entries, commit: LARGE };
}

function batch(bytes: number): LogEntry {
  const data = new Uint8Array(bytes).fill(bytes);
  return { index: LARGE, term: LARGE, type: "batch", data };
}

function frameOf(message: Message): PeerFrame & { type: "messages" } {
  return {
    type: "messages",
    envelopes: [{ group: "g1", message }],
    position: 1,
  };
}

Deno.test("frame: entries of any size arrive as views of the frame", () => {
  // Lengths are padded to three bytes, and take four from 2 MiB on.
  for (const bytes of [0, 100, 20_000, 2 ** 21 - 50, 2 ** 21]) {
    const sent = batch(bytes);
    const encoded = encodeFrame(frameOf(append([sent])));
    const frame = decodeFrame(encoded);
    assert(frame.type === "messages");
    const { message } = frame.envelopes[0]!;
    assert(message.type === "append");
    assertEquals(plain({ ...message, entries: [] }), plain(append([])));
    assertEquals(message.entries, [sent]);
    const [entry] = message.entries;
    assert(entry?.type === "batch");
    assert(bytes === 0 || entry.data.buffer === encoded.buffer);
  }
});

Deno.test("frame: a message is never much larger than its estimate", () => {
  const many = <Item>(item: Item) => new Array<Item>(1000).fill(item);
  const origin = { ...HEAD, origin: LARGE };
  const commands = many({ id: 2 ** 40, data: Uint8Array.of(1) });
  const messages: Message[] = [
    append(many(batch(1))),
    append(
      many({
        index: 1,
        term: 1,
        type: "configuration",
        configuration: CONFIGURATION,
      }),
    ),
    { ...origin, type: "forward", settledBelow: LARGE, commands },
    { ...origin, type: "forwardRefused", ids: many(LARGE), code: "diskFull" },
    { ...HEAD, type: "heartbeat", commit: LARGE, readRound: LARGE },
  ];
  for (const message of messages) {
    const { length } = encodeFrame(frameOf(message));
    assert(length <= messageBytes(message) + 64, `${message.type}: ${length}`);
  }
});

Deno.test("frame: an error names what is malformed", () => {
  const meta = { index: 1, term: 1, configuration: CONFIGURATION };
  const clusterVersion = CLUSTER_VERSION_MAX + 1;
  const hex = Uint8Array.fromHex;
  const cases: [Uint8Array, string][] = [
    [hex(""), "Frame is empty"],
    [hex("22030a01ff"), "not UTF-8"],
    [hex("226441"), "Frame is malformed: 100 bytes expected, 1 left"],
    [hex("1800"), "unexpected field 3 of wire type 0"],
    [hex("12020a00"), "Message is empty"],
    [hex("1209108080808080808010"), "out of range: 9007199254740992"],
    [hex("120b10ffffffffffffffffff01"), "-1 is negative"],
    [
      encodeFrame(frameOf({ ...HEAD, type: "snapshot", meta })),
      "without a snapshot",
    ],
    [
      encodeFrame({ ...frameOf(append([])), clusterVersion }),
      `cluster version ${clusterVersion}`,
    ],
  ];
  for (const [bytes, text] of cases) {
    const { code } = assertThrows(() => decodeFrame(bytes), DkvError, text);
    assertEquals(code, "MALFORMED");
  }
});

Deno.test("frame: unknown fields of a newer version are skipped", () => {
  const bytes = Uint8Array.of(15 << 3, 1, ...encodeFrame({ type: "ping" }));
  assertEquals(decodeFrame(bytes), { type: "ping" });
});
