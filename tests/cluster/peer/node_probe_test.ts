/** Counts the connections that grpc-js makes to the address of a dead node: each one leaks. */

import { once } from "node:events";
import { connect, createServer, type Socket } from "node:net";
import { assert, assertEquals } from "@std/assert";
import { DkvError, hasCode } from "../../../base/errors.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { bind, hello, helloOf, rawCall, testPeer, until } from "./test_peer.ts";

/** A proxy on a port that no other test has dialed. It counts connections by their first bytes. */
async function startProxy(serve: (socket: Socket) => void) {
  const port = Number(freeAddresses(1)[0]!.split(":")[1]);
  const sockets = new Set<Socket>();
  const proxy = {
    port,
    serve,
    sockets,
    all: 0,
    probes: 0,
    [Symbol.dispose]() {
      server.close();
      for (const socket of sockets) socket.destroy();
    },
  };
  const server = createServer((socket) => {
    sockets.add(socket);
    socket.on("error", () => {}).on("close", () => sockets.delete(socket));
    socket.once("data", (bytes: Uint8Array) => {
      proxy.all++;
      // A probe has its request in its first write. grpc-js waits for the server's settings.
      if (bytes.length > 100) proxy.probes++;
      socket.pause().unshift(bytes);
      proxy.serve(socket);
    });
  }).listen(port, "127.0.0.1");
  await once(server, "listening");
  return proxy;
}

/** The server of a node that still waits for the others. It refuses every question. */
async function bindWaitingNode() {
  const { serveQuestions } = await import("../../../cluster/peer/questions.ts");
  const bound = await bind();
  serveQuestions(bound.server, {
    answer: ({ respond }) => respond(new DkvError("NO_LEADER", "waiting")),
  }, { isSecure: false });
  return bound;
}

function forwardTo(port: number): (socket: Socket) => void {
  return (socket) => {
    const target = connect(port, "127.0.0.1").on("error", () => {});
    socket.on("close", () => target.destroy()).pipe(target).pipe(socket);
  };
}

needs(
  CLUSTER_NEEDS,
  "node probe: grpc-js gets few connections to a proxy without its node, and connects when the node is back",
  async (t) => {
    const { CONNECTIONS_PER_PROBE } = await import(
      "../../../cluster/peer/node_probe.ts"
    );
    const bound = await bindWaitingNode();
    await using node = await testPeer("n2", {
      bound,
      addresses: { n1: "n1:1" },
    });
    const other = await bind();
    using _ = { [Symbol.dispose]: () => other.server.destroy() };
    const kinds: Record<string, (socket: Socket) => void> = {
      "closes": (socket) => socket.resume().end(),
      "is silent": (socket) => socket.resume(),
      "answers in gRPC itself": forwardTo(other.port),
    };
    for (const [kind, serve] of Object.entries(kinds)) {
      await t.step(`the proxy ${kind}`, async () => {
        using proxy = await startProxy(serve);
        while (proxy.all < 2 * CONNECTIONS_PER_PROBE) {
          const before = proxy.all;
          await using _ = await rawCall(proxy.port, "Exchange");
          await until(() => proxy.all > before);
        }
        assertEquals(proxy.all - proxy.probes, CONNECTIONS_PER_PROBE);
        // Each probe is closed. grpc-js keeps its own connections while the proxy is silent.
        await until(() => proxy.sockets.size <= CONNECTIONS_PER_PROBE);

        proxy.serve = forwardTo(node.port);
        await using call = await rawCall(proxy.port, "Exchange");
        call.write(hello("n1"));
        await until(() => call.replies.length > 0);
        assertEquals(call.replies[0]!.type, "welcome");
      });
    }
  },
);

needs(
  CLUSTER_NEEDS,
  "node probe: a node that waits for the others can be asked any number of times",
  async () => {
    const { CONNECTIONS_PER_PROBE } = await import(
      "../../../cluster/peer/node_probe.ts"
    );
    const { askWith } = await import("../../../cluster/peer/questions.ts");
    const { PeerCredentials } = await import(
      "../../../base/tls/peer_credentials.ts"
    );
    const { server, address } = await bindWaitingNode();
    using _ = { [Symbol.dispose]: () => server.destroy() };
    const ask = askWith(new PeerCredentials(null));
    for (let times = 0; times <= 2 * CONNECTIONS_PER_PROBE; times++) {
      const question = { hello: helloOf("n1"), timeoutMs: 60_000 };
      const answer = await new Promise((respond) =>
        ask({ nodeId: "n2", address }, { ...question, respond })
      );
      assert(hasCode(answer, "NO_LEADER"), `${answer}`);
    }
  },
);
