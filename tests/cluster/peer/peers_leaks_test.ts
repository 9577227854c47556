/**
 * Checks that `Peers` leaves no timers and no sockets behind. These tests have a file of their own,
 * because the sanitizers would also blame them for timers that other tests left behind.
 *
 * @module
 */

import { randomBytes } from "node:crypto";
import {
  assert,
  assertEquals,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { type Need, needs } from "../../harness/needs.ts";
import {
  assertFails,
  bind,
  connected,
  heartbeat,
  hello,
  messages,
  NOWHERE,
  pair,
  rawCall,
  rounds,
  settled,
  silentServer,
  snapshotOf,
  startedPeer,
  testPeer,
  TestSink,
  turns,
  until,
} from "./test_peer.ts";

const NEEDS: readonly Need[] = ["net", "env"];

/** A test with real sockets and with the sanitizers, which are off by default in Deno 2.9. */
function checkClean(name: string, fn: () => Promise<void>): void {
  needs(NEEDS, name, async () => {
    await fn();
    await settled();
  }, { sanitizeOps: true, sanitizeResources: true });
}

checkClean(
  "peers: a node that restarts is connected again, and its absence is reported",
  async () => {
    await using nodes = await pair();
    const { n1, n2 } = nodes;
    await connected(n1, n2);
    await n2.stop();
    await until(() => !n1.peers.connected("n2"));
    assertEquals(n1.unreachable, ["n2"]);
    n1.peers.send("n2", "g", heartbeat(1));
    n1.peers.flush();
    assertEquals(n1.unreachable, ["n2", "n2"]);
    await using again = await startedPeer("n2", {
      bound: await bind(n2.port),
      addresses: { n1: n1.address },
    });
    await connected(n1, again);
    n1.peers.send("n2", "g", heartbeat(2));
    await until(() => messages(again).length === 1);
    assertEquals(rounds(again), [2]);
  },
);

checkClean(
  "peers: a new address cancels the current dial, and a removed node is disconnected",
  async () => {
    await using silent = await silentServer({ welcomes: false });
    await using n2 = await testPeer("n2", {
      addresses: { n1: NOWHERE },
    });
    await using n1 = await startedPeer("n1", {
      addresses: { n2: silent.address },
      // Only the new address can end the dial.
      limits: { peerHandshakeMsMax: 60_000 },
    });
    await until(() => silent.hellos() > 0);
    n1.peers.setAddresses(new Map([["n2", n2.address]]));
    await until(() => n1.peers.connected("n2"));
    assert(n1.peers.outbound.has("n2"));
    n1.peers.setAddresses(new Map());
    assert(!n1.peers.outbound.has("n2") && !n1.peers.connected("n2"));
    await assertRejects(
      () => n1.peers.sendSnapshot("n2", snapshotOf(randomBytes(10), 10)),
      DkvError,
      "n2 is not another node",
    );
    await using call = await rawCall(n1.port, "Exchange");
    call.write(hello("n2"));
    assertStringIncludes((await call.status).details, 'refuses "n2"');
  },
);

checkClean(
  "peers: stop ends streams, dials and transfers at once",
  async () => {
    const gate = Promise.withResolvers<void>();
    const sink = new TestSink(gate.promise);
    await using nodes = await pair({
      addresses: { away: NOWHERE },
      snapshotSink: () => sink,
    });
    const { n1, n2 } = nodes;
    await connected(n1, n2);
    const sending = n1.peers.sendSnapshot(
      "n2",
      snapshotOf(randomBytes(1000), 100),
    );
    const failed = assertFails(sending, { code: "SHUTTING_DOWN", text: "" });
    await until(() => sink.offset > 0);
    n1.peers.send("n2", "g", heartbeat(1));
    let isStopped = false;
    // The sender first, so that the receiver doesn't end the transfer.
    const stopped = n1.peers.stop().then(() => n2.peers.stop())
      .then(() => isStopped = true);
    await turns(100);
    assert(isStopped);
    await stopped;
    await failed;
    gate.resolve();
    assert(!n1.peers.connected("n2"));
    n1.peers.send("n2", "g", heartbeat(2));
    await assertFails(
      n1.peers.sendSnapshot("n2", snapshotOf(randomBytes(1), 1)),
      { code: "SHUTTING_DOWN", text: "" },
    );
  },
);

checkClean(
  "peers: stop right after start ends all attempts to connect",
  async () => {
    await using n1 = await startedPeer("n1", {
      addresses: { away: NOWHERE },
    });
    await n1.peers.stop();
  },
);
