/** What nodes that start ask each other: false claims, and wrong addresses. */

import { SYSTEM_CLOCK } from "../../../base/time/clock.ts";
import type { FinalDecision } from "../../../cluster/membership/bootstrap.ts";
import { assertEquals, assertStringIncludes } from "@std/assert";
import { parseConfig } from "../../../base/config.ts";
import { clusterTest, eventually } from "../../harness/cluster.ts";
import { Rpc } from "../../harness/rpc.ts";
import { freeAddresses } from "../../harness/ports.ts";
import {
  needs,
  NODE_NEEDS,
  type TempDir,
  tempDir,
} from "../../harness/needs.ts";
import { helloOf } from "../peer/test_peer.ts";
import { NO_ROUTES } from "../../harness/no_routes.ts";

const IDS = ["node1", "node2", "node3"];

/** The part of a node that asks the others. Their addresses come from its configuration file. */
async function startNode(
  id: string,
  { dir, addresses }: { dir: TempDir; addresses: readonly string[] },
) {
  const { GrpcServer } = await import("../../../service/server/server.ts");
  const { askWith, serveQuestions } = await import(
    "../../../cluster/peer/questions.ts"
  );
  const { Bootstrap } = await import(
    "../../../cluster/membership/bootstrap.ts"
  );
  const { PeerCredentials } = await import(
    "../../../base/tls/peer_credentials.ts"
  );
  const { KnownMembers, openIdentity } = await import(
    "../../../cluster/peer/identity.ts"
  );
  const nodes = IDS.map((id, i) => ({ id, address: addresses[i] }));
  const config = parseConfig(JSON.stringify({ cluster: "c", nodes }), "test");
  const directory = `${dir.path}/${id}`;
  const identity = openIdentity({
    directory,
    cluster: "c",
    founders: IDS,
    nodeId: id,
  });
  const reasons: string[] = [];
  const bootstrap = new Bootstrap({
    config,
    identity: () => identity,
    absent: [],
    known: new KnownMembers(directory),
    clock: SYSTEM_CLOCK,
    ask: askWith(new PeerCredentials(null)),
    data: () => null,
    onData: () => {},
    onWaiting: (reason) => reasons.push(reason),
    log: () => {},
  });
  const server = new GrpcServer();
  serveQuestions(server, bootstrap, { isSecure: false });
  await server.listen(config.nodes.find((node) => node.id === id)!, NO_ROUTES);
  return {
    bootstrap,
    server,
    reasons,
    decision: new Promise<FinalDecision | null>((resolve, reject) =>
      bootstrap.decide({ resolve, reject })
    ),
  };
}

needs(
  NODE_NEEDS,
  "bootstrap: false initial members don't keep a cluster from starting",
  async () => {
    const { askWith } = await import("../../../cluster/peer/questions.ts");
    const { PeerCredentials } = await import(
      "../../../base/tls/peer_credentials.ts"
    );
    await using dir = await tempDir();
    const addresses = freeAddresses(IDS.length);
    const start = (id: string) => startNode(id, { dir, addresses });
    const hello = helloOf("node2", { clusterName: "c", memberId: "" });
    const ask = askWith(new PeerCredentials(null));
    const to = { nodeId: "node1", address: addresses[0]! };
    const claim = () =>
      new Promise((respond) => ask(to, { hello, timeoutMs: 5000, respond }))
        .then((answer) =>
          answer instanceof Error ? answer.message : "accepted"
        );

    const first = await start("node1");
    const others = [await start("node2"), await start("node3")];
    let type = "";
    void first.decision.then((decision) => type = decision?.type ?? "");
    await eventually("node1 bootstraps the cluster", async () => {
      await claim();
      return type !== "";
    });
    assertStringIncludes(await claim(), "the address of node2, is another one");
    assertEquals(type, "bootstrap");
    for (const { bootstrap, server } of [first, ...others]) {
      bootstrap.stop();
      server.destroy();
    }
  },
);

needs(
  NODE_NEEDS,
  "bootstrap: a node learns that the others have another address for it",
  async () => {
    await using dir = await tempDir();
    const [other = "", ...addresses] = freeAddresses(1 + IDS.length);
    const nodes = [
      await startNode("node1", { dir, addresses }),
      await startNode("node2", { dir, addresses }),
    ];
    const wrong = await startNode("node3", {
      dir,
      addresses: [...addresses.slice(0, 2), other],
    });
    const wanted = `node1: it cannot reach node3 at ${addresses[2]}`;
    await eventually(
      "node3 says so",
      () => wrong.reasons.some((reason) => reason.includes(wanted)),
      5000,
    );
    for (const { bootstrap, server } of [...nodes, wrong]) {
      bootstrap.stop();
      server.destroy();
    }
  },
);

clusterTest(
  "bootstrap: a call waits while a restarted node asks the others",
  {},
  async (cluster) => {
    await cluster.leader();
    await cluster.stop("node2");
    // node2 waits a second for this node's answer, with its port open.
    cluster.freeze("node3");
    cluster.launch("node2");
    const [hostname = "", port] = cluster.address("node2").split(":");
    const socket = await eventually(
      "the port is open",
      () => Deno.connect({ hostname, port: Number(port) }),
    );
    socket.close();
    using rpc = await Rpc.open(cluster.address("node2"));
    const status = await rpc.call<{ cluster: string }>("Cluster.Status", {});
    assertEquals(status.cluster, "test");
    cluster.thaw("node3");
  },
);
