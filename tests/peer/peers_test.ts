/**
 * Several `Peers` in one process, over real sockets, with shortened times. Tests wait for the
 * expected event, never for a fixed time.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import {
  assert,
  assertEquals,
  assertGreater,
  assertLess,
  assertLessOrEqual,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { DkvError, type ErrorCode } from "../../base/errors.ts";
import {
  encodeFrame,
  encodeSnapshotChunk,
  type Hello,
  type SnapshotChunk,
} from "../../cluster/peer/frame.ts";
import { digestOf } from "../../cluster/peer/identity.ts";
import type { PeersOptions } from "../../cluster/peer/peers.ts";
import { type Need, needs } from "../harness/needs.ts";
import { Proxy } from "../harness/proxy.ts";
import { eventually } from "../harness/cluster.ts";

import {
  append,
  assertFails,
  bind,
  cluster,
  connected,
  frameOf,
  hangingSnapshot,
  heartbeat,
  hello,
  helloOf,
  messages,
  ping,
  random,
  rawCall,
  rounds,
  silentServer,
  SNAPSHOT,
  snapshotMessage,
  snapshotOf,
  type TestPeer,
  testPeer,
  TestSink,
  turns,
} from "./test_peer.ts";

const NEEDS: readonly Need[] = ["net", "env"];
const KIB = 1024;
const MIB = 1024 * KIB;
/** The time after which a test fails instead of waiting forever. */
const PATIENCE_MS = 10_000;

/** A test with real sockets. */
function check(name: string, fn: () => Promise<void>): void {
  needs(NEEDS, name, fn);
}

// ---------------------------------------------------------------- order, frames, limits in flight

check(
  "peers: messages of one turn arrive in order, in one frame",
  async () => {
    await using nodes = await cluster(3);
    const [n1, n2, n3] = nodes.all;
    await connected(n1, n2, n3);
    // This node itself and unknown nodes are never connected.
    assertEquals(["n1", "nobody"].map((id) => n1.peers.connected(id)), [
      false,
      false,
    ]);
    for (let i = 1; i <= 500; i++) n1.peers.send("n2", "g", heartbeat(i));
    n1.peers.send("n3", "h", heartbeat(1));
    n1.peers.flush();
    await eventually(
      "all messages arrive at n2",
      () => messages(n2).length === 500,
    );
    await eventually(
      "the message arrives at n3",
      () => messages(n3).length === 1,
    );
    assertEquals(rounds(n2), Array.from({ length: 500 }, (_, i) => i + 1));
    assertEquals(n2.received.length, 1);
    assertEquals(n2.received[0]?.from, "n1");
    assertEquals(messages(n3), [{ group: "h", message: heartbeat(1) }]);
    await eventually(
      "n2 acknowledges",
      () => n1.peers.bytesInFlight("n2") === 0,
    );
  },
);

check(
  "peers: without a flush, messages are sent at the end of the turn",
  async () => {
    await using nodes = await cluster(2);
    const [n1, n2] = nodes.all;
    await connected(n1, n2);
    n1.peers.send("n2", "g", heartbeat(1));
    n1.peers.send("n2", "g", heartbeat(2));
    await eventually("both messages arrive", () => messages(n2).length === 2);
    assertEquals(n2.received.length, 1);
  },
);

check(
  "peers: frames have a limited size, and a larger message gets a frame of its own",
  async () => {
    await using nodes = await cluster(2);
    const [n1, n2] = nodes.all;
    await connected(n1, n2);
    const sizes = [400, 400, 400, 3000, 1, 1].map((kib) => kib * KIB);
    for (const size of sizes) n1.peers.send("n2", "g", append(size));
    n1.peers.flush();
    await eventually(
      "all messages arrive",
      () => messages(n2).length === sizes.length,
    );
    assertEquals(n2.received.map(({ envelopes }) => envelopes.length), [
      2,
      1,
      1,
      2,
    ]);
  },
);

check(
  "peers: the bytes in flight to a peer that never acknowledges are limited",
  async () => {
    await using silent = await silentServer();
    const limits = { peerUnackedBytesMax: 1 * MIB, peerSilenceMsMax: 300 };
    await using nodes = await cluster(2, {
      limits,
      extra: { mute: silent.address },
    });
    const [n1, n2] = nodes.all;
    await connected(n1, n2);
    await eventually("n1 connects to mute", () => n1.peers.connected("mute"));
    let sent = 0;
    while (n1.unreachable.length === 0) {
      assertLess(sent++, 100);
      n1.peers.send("mute", "g", append(64 * KIB));
      n1.peers.flush();
      assertLessOrEqual(n1.peers.bytesInFlight("mute"), 1 * MIB);
    }
    assertEquals(n1.unreachable, ["mute"]);
    assertEquals(sent, 15 + 1);
    // Other nodes are unaffected.
    n1.peers.send("n2", "g", heartbeat(1));
    await eventually(
      "the message arrives at n2",
      () => messages(n2).length === 1,
    );
    await eventually(
      "n1 closes the connection",
      () => n1.logs.some(({ text }) => text.includes("no response for")),
    );
    const hellos = silent.hellos();
    await eventually("n1 dials again", () => silent.hellos() > hellos);
  },
);

check("peers: the number of messages in flight is limited, too", async () => {
  await using silent = await silentServer();
  await using nodes = await cluster(1, {
    limits: { peerQueueMessagesMax: 10 },
    extra: { mute: silent.address },
  });
  const [n1] = nodes.all;
  await eventually("n1 connects to mute", () => n1.peers.connected("mute"));
  for (let i = 0; i < 25; i++) n1.peers.send("mute", "g", heartbeat(i));
  assertEquals(n1.unreachable, [], "nothing is reported from within send");
  n1.peers.flush();
  assertEquals(n1.unreachable, ["mute"]);
  await eventually("10 messages arrive", () => silent.messages() === 10);
});

check(
  "peers: a message larger than the limit is sent if nothing else is in flight",
  async () => {
    await using nodes = await cluster(2, {
      limits: { peerUnackedBytesMax: 64 * KIB },
    });
    const [n1, n2] = nodes.all;
    await connected(n1, n2);
    await eventually(
      "n2 acknowledges pings",
      () => n1.peers.bytesInFlight("n2") === 0,
    );
    n1.peers.send("n2", "g", append(1 * MIB));
    n1.peers.send("n2", "g", heartbeat(1));
    await eventually(
      "the large message arrives",
      () => messages(n2).length === 1,
    );
    assertEquals(messages(n2)[0]?.message.type, "append");
    assertEquals(n1.unreachable, ["n2"]);
  },
);

// ---------------------------------------------------------------- disconnecting and reconnecting

check("peers: a node that connects is dialed back at once", async () => {
  const bound = await bind();
  await using nodes = await cluster(1, {
    extra: { n9: `127.0.0.1:${bound.port}` },
    // Without the other node's dial, the test would time out before the next retry.
    limits: {
      peerBackoffMsMin: 10 * PATIENCE_MS,
      peerBackoffMsMax: 10 * PATIENCE_MS,
    },
  });
  const [n1] = nodes.all;
  // The server has no services yet, so the call fails.
  await eventually("the first dial fails", () => n1.logs.length === 1);
  await using late = await testPeer("n9", {
    bound,
    addresses: new Map([["n1", `127.0.0.1:${n1.port}`]]),
  });
  late.peers.start();
  await connected(n1, late);
});

check(
  "peers: a failing connection is logged once, and only after some time",
  async () => {
    const bound = await bind();
    const address = `127.0.0.1:${bound.port}`;
    bound.server.forceShutdown();
    const quietMs = 300;
    await using n1 = await testPeer("n1", {
      addresses: new Map([["n2", address]]),
      limits: { peerBackoffMsMax: 50, peerQuietMs: quietMs },
    });
    const startMs = performance.now();
    n1.peers.start();
    await eventually("the first dial fails", () => n1.logs.length > 0);
    const warnings = () => n1.logs.filter(({ level }) => level === "warn");
    await eventually("n1 logs a warning", () => warnings().length > 0);
    assert(performance.now() - startMs >= quietMs, "the warning came too soon");
    const before = n1.logs.length;
    const dials = n1.logs.filter(({ level }) => level === "debug").length;
    assert(dials >= 2, `${dials} dials before the warning`);
    await eventually(
      "more attempts fail",
      () => performance.now() - startMs > 3 * quietMs,
    );
    assertEquals(n1.logs.length, before);
    assertEquals(warnings().map(({ text }) => text), [
      "cannot connect to n2: connection refused, nothing is listening at its address",
    ]);
  },
);

check(
  "peers: a connection without responses is closed and dialed again",
  async () => {
    const bound = await bind();
    await using proxy = new Proxy(`127.0.0.1:${bound.port}`);
    await using n1 = await testPeer("n1", {
      addresses: new Map([["n2", proxy.address]]),
      limits: { peerSilenceMsMax: 300, peerHandshakeMsMax: 300 },
    });
    await using n2 = await testPeer("n2", {
      bound,
      addresses: new Map([["n1", `127.0.0.1:${n1.port}`]]),
    });
    n1.peers.start();
    await eventually("n1 connects", () => n1.peers.connected("n2"));
    proxy.pause("back");
    await eventually(
      "n1 closes the connection",
      () => !n1.peers.connected("n2"),
    );
    assertEquals(n1.unreachable, ["n2"]);
    assertStringIncludes(n1.logs.at(-1)?.text ?? "", "no response for");
    await eventually(
      "the next handshake times out",
      () => n1.logs.at(-1)?.text.includes("no handshake for") ?? false,
    );
    proxy.resume("back");
    await eventually("n1 connects again", () => n1.peers.connected("n2"));
    n1.peers.send("n2", "g", heartbeat(7));
    await eventually(
      "a message arrives after the pause",
      () => rounds(n2).includes(7),
    );
  },
);

check(
  "peers: a newer stream of the same node replaces the older one",
  async () => {
    await using nodes = await cluster(1, { extra: { n2: "127.0.0.1:9" } });
    const [n1] = nodes.all;
    await using first = await rawCall(n1.port, "Exchange");
    first.write(hello("n2"));
    first.write(ping());
    await eventually("n1 answers the first", () => first.replies.length === 2);
    await using second = await rawCall(n1.port, "Exchange");
    second.write(hello("n2"));
    second.write(ping());
    const { code, details } = await first.status;
    assertEquals(code, 14);
    assertStringIncludes(details, "newer stream");
    second.write(frameOf(heartbeat(3)));
    await eventually(
      "a message arrives on the second",
      () => messages(n1).length === 1,
    );
  },
);

// ---------------------------------------------------------------- addresses

check(
  "peers: a node with a new address is dialed there after its connection has ended",
  async () => {
    await using nodes = await cluster(2);
    const [n1, n2] = nodes.all;
    await connected(n1, n2);
    const bound = await bind();
    n1.peers.setAddresses(new Map([["n2", `127.0.0.1:${bound.port}`]]));
    n1.peers.send("n2", "g", heartbeat(1));
    await eventually(
      "the old connection is used",
      () => messages(n2).length === 1,
    );
    await n2.stop();
    await eventually(
      "the old connection ends",
      () => !n1.peers.connected("n2"),
    );
    await using moved = await testPeer("n2", {
      bound,
      addresses: new Map([["n1", `127.0.0.1:${n1.port}`]]),
    });
    await eventually(
      "n1 connects to the new address",
      () => n1.peers.connected("n2"),
    );
    n1.peers.send("n2", "g", heartbeat(2));
    await eventually(
      "a message arrives there",
      () => messages(moved).length === 1,
    );
  },
);

check(
  "peers: if the configured address of a node fails, the one that it reports is dialed",
  async () => {
    await using n1 = await testPeer("n1", {
      addresses: new Map([["n2", "127.0.0.1:9"]]),
    });
    n1.peers.start();
    await using n2 = await testPeer("n2", {
      addresses: new Map([["n1", `127.0.0.1:${n1.port}`]]),
    });
    n2.peers.start();
    await connected(n1, n2);
  },
);

check("peers: an address without permission is not dialed", async () => {
  const told: string[] = [];
  await using n1 = await testPeer("n1", {
    addresses: new Map([["n2", "127.0.0.1:9"]]),
    mayReach: (address) => told.push(address) < 0,
  });
  n1.peers.start();
  await using n2 = await testPeer("n2", {
    addresses: new Map([["n1", `127.0.0.1:${n1.port}`]]),
  });
  n2.peers.start();
  await eventually("n2 connects to n1", () => told.length > 0);
  assertEquals(told, [`127.0.0.1:${n2.port}`]);
  n1.peers.setAddresses(new Map([["n2", `127.0.0.1:${n2.port}`]]));
  await connected(n1, n2);
});

check("peers: reports when the last stream of a node has ended", async () => {
  const parted: string[] = [];
  await using n1 = await testPeer("n1", {
    addresses: new Map([["n2", "127.0.0.1:9"]]),
    onInboundClosed: (nodeId) => parted.push(nodeId),
  });
  await using first = await rawCall(n1.port, "Exchange");
  assert(!n1.peers.isReachedBy("n2"), "without a hello");
  first.write(hello("n2"));
  await eventually("the first welcome", () => first.replies.length === 1);
  assert(!n1.peers.isReachedBy("n2"), "n2 may still refuse this node");
  first.write(ping());
  await eventually(
    "the first stream is open",
    () => n1.peers.isReachedBy("n2"),
  );
  await using second = await rawCall(n1.port, "Exchange");
  second.write(hello("n2"));
  second.write(ping());
  await first.status;
  assertEquals(parted, [], "the second stream is open");
  assert(n1.peers.isReachedBy("n2"));
  second.end();
  await eventually("the second stream ends", () => parted.length > 0);
  assertEquals(parted, ["n2"]);
  assert(!n1.peers.isReachedBy("n2"), "no stream is left");
});

check(
  "peers: a removed node is disconnected, and an invited one may connect without an address",
  async () => {
    await using n1 = await testPeer("n1", {
      addresses: new Map([["n2", "127.0.0.1:9"]]),
      invites: ({ address }) => address === "n7:1",
    });
    n1.peers.start();
    await using known = await rawCall(n1.port, "Exchange");
    known.write(hello("n2"));
    await eventually("n2 is accepted", () => known.replies.length === 1);
    await using foreign = await rawCall(n1.port, "Exchange");
    foreign.write(hello("n8"));
    assertStringIncludes((await foreign.status).details, 'refuses "n8"');
    await using invited = await rawCall(n1.port, "Exchange");
    invited.write(hello("n7"));
    await eventually("n7 is accepted", () => invited.replies.length === 1);
    assert(!n1.peers.has("n7"));
    n1.peers.setAddresses(new Map([["n7", "127.0.0.1:9"]]));
    assertStringIncludes(
      (await known.status).details,
      "no longer a node of this",
    );
    invited.write(frameOf(heartbeat(3)));
    await eventually(
      "a message of n7 arrives",
      () => messages(n1).length === 1,
    );
    assertEquals(n1.received[0]?.from, "n7");
  },
);

// ---------------------------------------------------------------- refusals

const REFUSALS: readonly [
  string,
  Partial<PeersOptions["identity"]>,
  string,
][] = [
  ["cluster name", { clusterName: "other" }, "cluster"],
  ["fingerprint", { fingerprint: "other" }, "fingerprint"],
  ["cluster id", { clusterId: () => "two" }, "cluster id"],
  ["data directory", { incarnation: "" }, "data directory"],
];

for (const [name, changed, text] of REFUSALS) {
  check(
    `peers: a node with another ${name} is refused, and both nodes log the reason`,
    async () => {
      await using nodes = await cluster(2, {
        identities: { n1: { clusterId: () => "one" }, n2: changed },
      });
      const [n1, n2] = nodes.all;
      const reasons = (node: TestPeer) =>
        node.logs.filter(({ level }) => level === "error");
      // Each node logs its own refusal and the one that it received.
      await eventually(
        "both nodes log a refusal",
        () => reasons(n1).length > 0 && reasons(n2).length > 0,
      );
      for (const { text: line } of [...reasons(n1), ...reasons(n2)]) {
        assertStringIncludes(line, text);
        assertStringIncludes(line, "n1");
        assertStringIncludes(line, "n2");
      }
      assert(!n1.peers.connected("n2") && !n2.peers.connected("n1"));
    },
  );
}

check(
  "peers: `admit` can refuse a node, and the refusal is logged once",
  async () => {
    let asked = 0;
    await using nodes = await cluster(2, {
      admit: (self, { incarnation }) => {
        if (self !== "n1") return null;
        asked++;
        return `its data directory is new: ${incarnation.slice(0, 9)}`;
      },
    });
    const [n1, n2] = nodes.all;
    await eventually("n1 has refused many times", () => asked > 10);
    await eventually("n2 logs something", () => n2.logs.length > 0);
    const refusals = (node: TestPeer) =>
      node.logs.filter(({ text }) =>
        text.includes(`directory is new: ${digestOf("n2-disk").slice(0, 9)}`)
      );
    // At most one for each direction.
    assertLessOrEqual(refusals(n1).length, 2);
    assertLessOrEqual(refusals(n2).length, 2);
    assertGreater(refusals(n1).length, 0);
    assertGreater(refusals(n2).length, 0);
  },
);

check(
  "peers: an address at which another node responds is refused by both",
  async () => {
    await using n3 = await testPeer("n3", {
      addresses: new Map([["n1", "127.0.0.1:9"]]),
    });
    await using n1 = await testPeer("n1", {
      addresses: new Map([["n2", `127.0.0.1:${n3.port}`]]),
    });
    n1.peers.start();
    const text = 'n1 refuses "n3": expected "n2"';
    await eventually(
      "n1's log",
      () => n1.logs.some((log) => log.text.includes(text)),
    );
    await eventually(
      "n3's log",
      () => n3.logs.some((log) => log.text.includes(text)),
    );
    assert(!n1.peers.connected("n2"));
  },
);

check(
  "peers: a node that is dialed at the address of another one keeps its connections",
  async () => {
    await using nodes = await cluster(2, { extra: { n3: "127.0.0.1:9" } });
    const [n1, n2] = nodes.all;
    await connected(n1, n2);
    const address = `127.0.0.1:${n1.port}`;
    n2.peers.setAddresses(new Map([["n1", address], ["n3", address]]));
    const text = 'n2 refuses "n1": expected "n3"';
    await eventually(
      "n2 refuses n1 instead of n3",
      () => n1.logs.some((log) => log.text.includes(text)),
    );
    const texts = n1.logs.map((log) => log.text);
    assertEquals(texts.filter((log) => log.startsWith("closed")), []);
    assert(n1.peers.isReachedBy("n2"));
  },
);

const FOREIGN_HELLOS: readonly [string, Partial<Hello>, string][] = [
  ["an unknown node", { nodeId: "n7" }, 'n1 refuses "n7": expected "n2"'],
  ["the node's own id", { nodeId: "n1" }, "has the same id"],
  ["another protocol", { protocolVersion: 9 }, "speaks version 9"],
];

for (const [name, changed, text] of FOREIGN_HELLOS) {
  check(`peers: ${name} is refused with a status`, async () => {
    await using nodes = await cluster(1, { extra: { n2: "127.0.0.1:9" } });
    const [n1] = nodes.all;
    await using call = await rawCall(n1.port, "Exchange");
    call.write(encodeFrame({ type: "hello", hello: helloOf("n2", changed) }));
    const status = await call.status;
    assertEquals(status.code, 9);
    assertEquals(status.metadata.get("dkv-code"), ["IDENTITY_MISMATCH"]);
    assertStringIncludes(status.details, text);
  });
}

// ---------------------------------------------------------------- malformed

const MALFORMED: readonly [string, Uint8Array[], string][] = [
  ["garbage", [hello("n9"), Uint8Array.of(255, 255)], "Frame"],
  ["no hello", [frameOf(heartbeat(1))], "is not a hello"],
  ["two hellos", [hello("n9"), hello("n9")], "second hello"],
  ["garbage first", [Uint8Array.of(1)], "Frame"],
];

for (const [name, frames, text] of MALFORMED) {
  check(`peers: ${name} ends the stream, and no other one`, async () => {
    await using nodes = await cluster(2, { extra: { n9: "127.0.0.1:9" } });
    const [n1, n2] = nodes.all;
    await connected(n1, n2);
    await using call = await rawCall(n1.port, "Exchange");
    for (const bytes of frames) call.write(bytes);
    const status = await call.status;
    assertEquals(status.code, 3);
    assertEquals(status.metadata.get("dkv-code"), ["MALFORMED"]);
    assertStringIncludes(status.details, text);
    assert(n1.logs.some(({ level }) => level === "warn"));
    n2.peers.send("n1", "g", heartbeat(4));
    await eventually("a message of n2 arrives", () => rounds(n1).includes(4));
  });
}

check(
  "peers: streams without a hello are ended, and limited in number",
  async () => {
    await using nodes = await cluster(1, {
      extra: { n2: "127.0.0.1:9" },
      limits: { peerHandshakesMax: 2, peerHandshakeMsMax: 300 },
    });
    const [n1] = nodes.all;
    await using a = await rawCall(n1.port, "Exchange");
    await using b = await rawCall(n1.port, "Exchange");
    await using c = await rawCall(n1.port, "InstallSnapshot");
    const codes = (await Promise.all([a.status, b.status, c.status]))
      .map(({ metadata }) => metadata.get("dkv-code")[0]);
    assertEquals(codes.filter((code) => code === "OVERLOADED").length, 1);
  },
);

// ---------------------------------------------------------------- snapshots

check("peers: a snapshot arrives completely before its message", async () => {
  const sinks: TestSink[] = [];
  await using nodes = await cluster(2, {
    snapshotSink: (_from, snapshot) => {
      assertEquals(snapshot, {
        group: "g",
        meta: SNAPSHOT.meta,
        bytes: 5 * MIB + 7,
      });
      const sink = new TestSink();
      sinks.push(sink);
      return sink;
    },
  });
  const [n1, n2] = nodes.all;
  await connected(n1, n2);
  const content = random(5 * MIB + 7);
  const sending = n1.peers.sendSnapshot("n2", snapshotOf(content, 100_001));
  await eventually("n2 opens a sink", () => sinks.length === 1);
  n1.peers.send("n2", "g", heartbeat(1));
  await sending;
  const [sink] = sinks;
  assertEquals(sink?.end, "finished");
  assert(Buffer.from(content).equals(Buffer.concat(sink?.written ?? [])));
  await eventually("both messages arrive", () => messages(n2).length === 2);
  assertEquals(
    messages(n2).filter(({ message }) => message.type === "snapshot"),
    [
      { group: "g", message: SNAPSHOT },
    ],
  );
  // A second transfer starts from the beginning.
  await n1.peers.sendSnapshot("n2", snapshotOf(content, 4 * MIB));
  assertEquals(sinks[1]?.end, "finished");
});

check("peers: the message of a snapshot waits for the sink", async () => {
  const gate = Promise.withResolvers<void>();
  const sink = new TestSink({ finish: gate.promise });
  await using nodes = await cluster(2, { snapshotSink: () => sink });
  const [n1, n2] = nodes.all;
  const sending = n1.peers.sendSnapshot("n2", snapshotOf(random(1000), 100));
  await eventually("the sink is finishing", () => sink.finishing);
  await connected(n1, n2);
  n1.peers.send("n2", "g", heartbeat(1));
  await eventually("another message arrives", () => messages(n2).length === 1);
  assertEquals(rounds(n2), [1]);
  gate.resolve();
  await sending;
  assertEquals(messages(n2).length, 2);
});

check("peers: a snapshot may be empty", async () => {
  const sink = new TestSink();
  await using nodes = await cluster(2, { snapshotSink: () => sink });
  const [n1, n2] = nodes.all;
  await n1.peers.sendSnapshot("n2", snapshotOf(random(0), 1));
  assertEquals(sink.end, "finished");
  assertEquals(messages(n2).length, 1);
});

check(
  "peers: the bytes of a snapshot in flight are limited",
  async () => {
    const gate = Promise.withResolvers<void>();
    const sink = new TestSink({ write: gate.promise });
    await using nodes = await cluster(2, { snapshotSink: () => sink });
    const [n1] = nodes.all;
    let read = 0;
    const content = random(8 * MIB);
    const snapshot = snapshotOf(content, 256 * KIB, (bytes) => read += bytes);
    const sending = n1.peers.sendSnapshot("n2", snapshot);
    // The limit, and the piece that waits until it can be sent.
    await eventually(
      "the limit is reached",
      () => read === 4 * MIB + 256 * KIB,
    );
    await eventually("the sink starts to write", () => sink.writing);
    await turns(100);
    assertEquals(read, 4 * MIB + 256 * KIB);
    gate.resolve();
    await sending;
    assertEquals(read, 8 * MIB);
  },
);

check("peers: a node receives one snapshot at a time", async () => {
  const gate = Promise.withResolvers<void>();
  const sink = new TestSink({ finish: gate.promise });
  await using nodes = await cluster(2, { snapshotSink: () => sink });
  const [n1] = nodes.all;
  const first = n1.peers.sendSnapshot("n2", snapshotOf(random(10), 10));
  await assertFails(
    n1.peers.sendSnapshot("n2", snapshotOf(random(10), 10)),
    { code: "OVERLOADED", text: "already being sent to n2" },
  );
  gate.resolve();
  await first;
});

check(
  "peers: a snapshot without progress is aborted on both sides",
  async () => {
    const gate = Promise.withResolvers<void>();
    const sink = new TestSink({ write: gate.promise });
    await using nodes = await cluster(2, {
      snapshotSink: () => sink,
      limits: { snapshotStallMsMax: 300 },
    });
    const [n1, n2] = nodes.all;
    await assertFails(
      n1.peers.sendSnapshot("n2", hangingSnapshot(1000)),
      { code: "DEADLINE_EXCEEDED", text: "0 of 1000 bytes" },
    );
    gate.resolve();
    await eventually("the sink is aborted", () => sink.end === "aborted");
    assertEquals(messages(n2), []);
  },
);

check("peers: a snapshot whose source hangs is aborted", async () => {
  const sink = new TestSink();
  await using nodes = await cluster(2, {
    snapshotSink: () => sink,
    limits: { snapshotStallMsMax: 200 },
  });
  const [n1] = nodes.all;
  await assertFails(n1.peers.sendSnapshot("n2", hangingSnapshot(10)), {
    code: "DEADLINE_EXCEEDED",
    text: "of 10 bytes",
  });
  await eventually("the sink is aborted", () => sink.end === "aborted");
});

check("peers: the sender can cancel a snapshot", async () => {
  const gate = Promise.withResolvers<void>();
  const sink = new TestSink({ write: gate.promise });
  await using nodes = await cluster(2, { snapshotSink: () => sink });
  const [n1, n2] = nodes.all;
  const controller = new AbortController();
  const sending = n1.peers.sendSnapshot("n2", {
    ...hangingSnapshot(1000),
    signal: controller.signal,
  });
  const failed = assertFails(sending, { code: "CANCELLED", text: "canceled" });
  await eventually("the sink starts to write", () => sink.writing);
  controller.abort();
  await failed;
  gate.resolve();
  await eventually("the sink is aborted", () => sink.end === "aborted");
  assertEquals(messages(n2), []);
});

check(
  "peers: the sender receives the code and reason of a refusal",
  async () => {
    await using nodes = await cluster(2, {
      snapshotSink: () => {
        throw new DkvError(
          "DISK_FULL",
          "No room for 10 bytes, only 3 are free",
        );
      },
    });
    const [n1] = nodes.all;
    const sending = n1.peers.sendSnapshot("n2", snapshotOf(random(10), 10));
    await assertFails(sending, { code: "DISK_FULL", text: "only 3 are free" });
  },
);

check("peers: a failing sink ends the transfer", async () => {
  const sink = new TestSink({ write: Promise.reject(new Error("EIO")) });
  await using nodes = await cluster(2, { snapshotSink: () => sink });
  const [n1, n2] = nodes.all;
  const sending = n1.peers.sendSnapshot("n2", snapshotOf(random(10), 10));
  await assertFails(sending, { code: "INTERNAL", text: "EIO" });
  await eventually("the sink is aborted", () => sink.end === "aborted");
  assertEquals(messages(n2), []);
});

check(
  "peers: a snapshot must have the announced size",
  async () => {
    for (const bytes of [9, 11]) {
      const sink = new TestSink();
      await using nodes = await cluster(2, { snapshotSink: () => sink });
      const [n1, n2] = nodes.all;
      const snapshot = { ...snapshotOf(random(10), 10), bytes };
      await assertRejects(
        () => n1.peers.sendSnapshot("n2", snapshot),
        DkvError,
      );
      await eventually("the sink is aborted", () => sink.end === "aborted");
      assertEquals(messages(n2), []);
    }
  },
);

check("peers: a snapshot for an unreachable node fails", async () => {
  await using nodes = await cluster(1, { extra: { n2: "127.0.0.1:9" } });
  const [n1] = nodes.all;
  const sending = n1.peers.sendSnapshot("n2", snapshotOf(random(10), 10));
  await assertFails(sending, { code: "UNREACHABLE", text: "" });
});

const HEADER: SnapshotChunk = {
  type: "header",
  hello: helloOf("n2"),
  group: "g",
  message: snapshotMessage(),
  bytes: 4,
};
const DATA: SnapshotChunk = {
  type: "data",
  offset: 0,
  data: Uint8Array.of(1, 2, 3, 4),
};
const BAD_TRANSFERS: readonly [string, readonly SnapshotChunk[], ErrorCode][] =
  [
    ["a wrong checksum", [HEADER, DATA, {
      type: "end",
      sha256: new Uint8Array(32),
    }], "DATA_CORRUPT"],
    [
      "missing bytes",
      [HEADER, { type: "end", sha256: new Uint8Array(32) }],
      "MALFORMED",
    ],
    ["bytes twice", [HEADER, DATA, DATA], "MALFORMED"],
    ["a gap", [HEADER, { ...DATA, offset: 1 } as SnapshotChunk], "MALFORMED"],
    ["two headers", [HEADER, HEADER], "MALFORMED"],
    ["no header", [DATA], "MALFORMED"],
    ["an early end", [HEADER], "MALFORMED"],
    [
      "another cluster",
      [{
        ...HEADER,
        hello: helloOf("n2", { clusterName: "x" }),
      } as SnapshotChunk],
      "IDENTITY_MISMATCH",
    ],
  ];

for (const [name, chunks, code] of BAD_TRANSFERS) {
  check(
    `peers: a snapshot with ${name} is refused and its sink aborted`,
    async () => {
      const sinks: TestSink[] = [];
      await using nodes = await cluster(1, {
        extra: { n2: "127.0.0.1:9" },
        snapshotSink: () => {
          const sink = new TestSink();
          sinks.push(sink);
          return sink;
        },
      });
      const [n1] = nodes.all;
      await using call = await rawCall(n1.port, "InstallSnapshot");
      for (const chunk of chunks) call.write(encodeSnapshotChunk(chunk));
      if (name === "an early end") call.end();
      const status = await call.status;
      assertEquals(status.metadata.get("dkv-code"), [code]);
      for (const sink of sinks) {
        await eventually("the sink is aborted", () => sink.end === "aborted");
      }
      assertEquals(messages(n1), []);
    },
  );
}

check(
  "peers: a newer snapshot of the same node replaces the older one",
  async () => {
    const sinks: TestSink[] = [];
    await using nodes = await cluster(1, {
      extra: { n2: "127.0.0.1:9" },
      snapshotSink: () => {
        const sink = new TestSink();
        sinks.push(sink);
        return sink;
      },
    });
    const [n1] = nodes.all;
    await using first = await rawCall(n1.port, "InstallSnapshot");
    first.write(encodeSnapshotChunk(HEADER));
    await eventually("the first sink is open", () => sinks.length === 1);
    await using second = await rawCall(n1.port, "InstallSnapshot");
    second.write(encodeSnapshotChunk(HEADER));
    assertEquals((await first.status).metadata.get("dkv-code"), ["CANCELLED"]);
    await eventually("the second sink is open", () => sinks.length === 2);
    assertEquals(sinks.map(({ end }) => end), ["aborted", null]);
  },
);
