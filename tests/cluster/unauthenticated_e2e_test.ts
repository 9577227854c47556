/** What a program achieves that reaches the nodes and knows their names, but isn't one of them. */

import {
  type PeerFrame,
  writeSnapshotChunk,
} from "../../proto/generated/peer.ts";
import { assertEquals, assertStringIncludes } from "@std/assert";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { RawClient } from "../harness/raw_http2.ts";
import { LIMITS } from "../../base/limits.ts";
import { encodeForPeer, encodeFrame } from "../../cluster/peer/frame.ts";
import {
  helloOf,
  ping,
  rawCall,
  SNAPSHOT,
  testPeer,
} from "./peer/test_peer.ts";
import { connect } from "../../mod.ts";

clusterTest(
  "unauthenticated clients: a program that takes the place of a stopped node can't pose as a member",
  { inProcess: true },
  async (cluster) => {
    await cluster.stop("node2");
    const port = (id: string) => Number(cluster.address(id).split(":")[1]);
    // Like node2 with an empty disk.
    const hello = helloOf("node2", {
      clusterName: "test",
      memberId: "node2/0123456789ab",
      incarnation: "0123456789abcdef",
      address: cluster.address("node2"),
    });
    const position = Number.MAX_SAFE_INTEGER;
    const speakAs = (from: string): PeerFrame => {
      const head = { from, to: "node1", term: 0 };
      const message = {
        ...head,
        type: "heartbeatReply",
        readRound: 0,
      } as const;
      const envelopes = [{ group: "default", message }];
      return { type: "messages", envelopes, position };
    };
    await using unauthenticated = await rawCall(port("node1"), "Exchange");
    unauthenticated.write(encodeFrame({ ...hello, type: "hello" }));
    unauthenticated.write(encodeFrame(speakAs("node2")));
    unauthenticated.write(ping());
    await eventually(
      "node1 answers",
      () => unauthenticated.replies.length === 2,
    );
    unauthenticated.end();

    const [welcome] = unauthenticated.replies;
    const node1 = welcome?.type === "welcome" ? welcome : hello;
    assertEquals(node1.nodeId, "node1");
    await using second = await rawCall(port("node3"), "Exchange");
    const posing = { ...node1, position };
    second.write(encodeFrame({ ...posing, type: "hello" }));
    second.write(encodeFrame(speakAs("node1")));
    second.write(ping());
    const status = await Promise.race([
      second.status,
      eventually("", () => second.replies.length === 2),
    ]);
    assertStringIncludes(JSON.stringify(status), "new data directory");

    // No node believes that the journals of node1 and node2 have come further.
    await cluster.restart("node2");
    await cluster.stop("node1");
    await cluster.restart("node1");
    await cluster.agreed();
  },
);

clusterTest(
  "unauthenticated clients: a node can't speak for another one",
  { secure: true, nodes: 2, inProcess: true },
  async (cluster) => {
    const { NodeCertificate } = await import(
      "../../base/tls/node_certificate.ts"
    );
    const { PeerCredentials } = await import(
      "../../base/tls/peer_credentials.ts"
    );
    const { errorOf } = await import("../../cluster/peer/rpc.ts");
    const port = Number(cluster.address("node1").split(":")[1]);
    const folder = cluster.path("data/certs/node2");
    const node2 = new PeerCredentials(new NodeCertificate(folder, "node2"));
    const hello = helloOf("node3", { clusterName: "test" });
    const message = SNAPSHOT;
    const first = {
      Exchange: encodeFrame({ ...hello, type: "hello" }),
      InstallSnapshot: encodeForPeer(writeSnapshotChunk, {
        type: "header",
        id: "a",
        hello,
        group: "default",
        message,
        bytes: 1,
      }),
    };
    for (const method of ["Exchange", "InstallSnapshot"] as const) {
      await using call = await rawCall(port, method, node2.to("node1"));
      call.write(first[method]);
      const { details } = await call.status;
      assertStringIncludes(details, "belongs to node2, not to node3");
    }

    // This peer uses the server of grpc-js, which doesn't set `certifiedId`. The peer must refuse
    // the call.
    await using peer = await testPeer("node2", {
      credentials: node2,
      invites: () => true,
    });
    await using call = await rawCall(peer.port, "Exchange");
    call.write(first.Exchange);
    call.end();
    assertEquals(errorOf(await call.status).code, "IDENTITY_MISMATCH");
  },
);

clusterTest(
  "unauthenticated clients: a large request is refused without decoding it",
  { ...ONE_NODE, secure: true },
  async (cluster) => {
    const tls = { ca: cluster.tls.ca };
    const max = LIMITS.unauthenticatedMessageBytesMax;
    using raw = await RawClient.connect(cluster.address("node1"), { tls });
    const statusOf = async (bytes: number) => {
      const malformed = new Uint8Array(bytes).fill(255);
      const id = raw.call("/kvstore.v1.KeyValue/Transact", malformed);
      await raw.flush();
      return (await raw.response(id)).status;
    };
    assertEquals(await statusOf(max), "3"); // INVALID_ARGUMENT
    assertEquals(await statusOf(max + 1), "16"); // UNAUTHENTICATED

    await using client = await connect(cluster.addresses, { tls });
    for (const bytes of [1, 2 * max, 1]) {
      assertEquals(
        await client.put("k", new Uint8Array(bytes)).catch(({ code }) => code),
        "AUTH_REQUIRED",
      );
    }
  },
);
