/**
 * The server with certificates: errors that name the cause, new certificates, hostile handshakes.
 */

import { LIMITS } from "../../../base/limits.ts";
import { assertEquals, assertStringIncludes } from "@std/assert";
import type * as Net from "node:net";
import { connect, type ConnectOptions } from "../../../client/client.ts";
import { ENHANCE_YOUR_CALM } from "../../../base/http2/frame.ts";
import { eventually } from "../../harness/cluster.ts";
import { needs, type TempDir, tempDir } from "../../harness/needs.ts";
import { RawClient } from "../../harness/raw_http2.ts";
import { NO_ROUTES } from "../../harness/no_routes.ts";

/** As in `service/server/listener.ts`. */
const HANDSHAKES_MAX = LIMITS.handshakesMax;
const HANDSHAKES = HANDSHAKES_MAX + 300;
/** Much less than the timeout of a handshake. */
const CLOSE_MS_MAX = 5000;

async function startServer(dir: TempDir) {
  const { GrpcServer } = await import("../../../service/server/server.ts");
  const { NodeCertificate } = await import(
    "../../../base/tls/node_certificate.ts"
  );
  const { createAuthority, createCertificate } = await import(
    "../../../base/tls/issuer.ts"
  );
  const authority = await createAuthority("test");
  const use = async (hosts: readonly string[]) => {
    const owner = { type: "node", id: "n1", hosts } as const;
    const { certificate, key } = await createCertificate(owner, authority);
    Deno.writeTextFileSync(`${dir.path}/ca.crt`, authority.certificate);
    Deno.writeTextFileSync(`${dir.path}/node.crt`, certificate);
    Deno.writeTextFileSync(`${dir.path}/node.key`, key, { mode: 0o600 });
  };
  await use(["127.0.0.1"]);
  const tls = new NodeCertificate(dir.path, "n1");
  const server = new GrpcServer({ tls });
  const port = await server.listen(
    { address: "", host: "127.0.0.1", port: 0 },
    NO_ROUTES,
  );
  return { server, port, tls, use, authority };
}

/**
 * The error of a client. If the client could connect, the error says that the service is missing.
 */
async function errorOf(port: number, options: ConnectOptions): Promise<string> {
  try {
    await using _ = await connect(`127.0.0.1:${port}`, {
      timeoutMs: 2000,
      ...options,
    });
    return "connected";
  } catch (error) {
    return (error as Error).message;
  }
}

const CONNECTED = "does not implement the method";

needs(
  ["read", "write", "net", "env"],
  "tls: errors name the cause; new certificates are used without a restart",
  async () => {
    await using dir = await tempDir();
    const { server, port, tls, use, authority } = await startServer(dir);
    const { GrpcServer } = await import("../../../service/server/server.ts");
    const { createAuthority, createCertificate } = await import(
      "../../../base/tls/issuer.ts"
    );
    const other = await createAuthority("other");
    const plain = new GrpcServer();
    const address = { address: "", host: "127.0.0.1", port: 0 };
    const plainPort = await plain.listen(address, NO_ROUTES);
    const ca = authority.certificate;
    const foreign = await createCertificate(
      { type: "user", name: "x" },
      other,
    );
    const pair = { cert: foreign.certificate, key: foreign.key };
    const cases: [number, ConnectOptions, string][] = [
      [port, { tls: { ca } }, CONNECTED],
      [port, {}, "only accepts encrypted connections"],
      [plainPort, { tls: { ca } }, "doesn't use TLS"],
      [
        port,
        { tls: { ca: other.certificate } },
        "expired, or is from an unknown",
      ],
    ];
    for (const [to, options, expected] of cases) {
      assertStringIncludes(await errorOf(to, options), expected);
    }
    await use(["example.com"]);
    assertEquals(tls.refresh(), true);
    server.renewCertificate();
    const wrongName = await errorOf(port, { tls: { ca } });
    assertStringIncludes(wrongName, "for other addresses");
    await use(["127.0.0.1"]);
    tls.refresh();
    server.renewCertificate();
    assertStringIncludes(
      await errorOf(port, { tls: { ca, ...pair } }),
      CONNECTED,
    );
    server.destroy();
    plain.destroy();
  },
);

needs(
  ["read", "write", "net", "env"],
  "tls: clients that don't finish their handshakes don't keep others out",
  async () => {
    const { connect } = await import("node:net");
    await using dir = await tempDir();
    const { server, port, authority } = await startServer(dir);
    const sockets: Net.Socket[] = [];
    let closed = 0;
    for (let at = 0; at < HANDSHAKES; at++) {
      const socket = connect({ host: "127.0.0.1", port });
      socket.on("error", () => {});
      socket.on("close", () => closed++);
      // Half of them say nothing, the others begin a handshake.
      if (at % 2 === 1) socket.write(Uint8Array.of(0x16, 3, 1, 2));
      sockets.push(socket);
      // Stays within the backlog of the listener.
      if (at % 100 === 0) {
        await new Promise((resolve) => socket.once("connect", resolve));
      }
    }
    const ca = authority.certificate;
    assertStringIncludes(await errorOf(port, { tls: { ca } }), CONNECTED);
    await eventually(
      "the server has closed the oldest connections",
      () => closed >= HANDSHAKES - HANDSHAKES_MAX,
      CLOSE_MS_MAX,
    );
    for (const socket of sockets) socket.destroy();
    server.destroy();
  },
);

needs(
  ["read", "write", "net", "env"],
  "tls: a connection without an address is not served",
  async () => {
    const { connect, TLSSocket } = await import("node:tls");
    const { Listener } = await import("../../../service/server/listener.ts");
    await using dir = await tempDir();
    const { server, tls, authority } = await startServer(dir);
    server.destroy();
    let accepted = 0;
    const served: Net.Socket[] = [];
    const listener = new Listener({
      address: "",
      host: "127.0.0.1",
      port: 0,
      tls,
      descriptors: { take: () => ++accepted > 0, sufficeForDisk: () => true },
      onConnection: (socket) => served.push(socket.destroy()),
    });
    await listener.open();
    const visit = () =>
      new Promise((resolve) => {
        connect({
          host: "127.0.0.1",
          port: listener.port,
          ca: authority.certificate,
        })
          .on("error", () => {}).on("close", resolve).resume();
      });
    await visit();
    // The second client is as ordinary as the first, but the runtime hides its address.
    const hidden = { value: undefined, configurable: true };
    Object.defineProperty(TLSSocket.prototype, "remoteAddress", hidden);
    await visit();
    Reflect.deleteProperty(TLSSocket.prototype, "remoteAddress");
    listener.close();
    assertEquals([accepted, served.length], [2, 1]);
  },
);

needs(
  ["read", "write", "net", "env"],
  "tls: floods over encrypted connections end these, and nobody else's",
  async () => {
    await using dir = await tempDir();
    const { server, port, authority } = await startServer(dir);
    const ca = authority.certificate;
    const floods: ((client: RawClient) => void)[] = [
      ({ frames }) => frames.ping(new Uint8Array(8), false),
      ({ frames }) => frames.settings([]),
      (client) => client.frames.reset(client.call("/a/B", null), 8),
      // The server resets these streams itself.
      (client) => client.frames.windowUpdate(client.call("/a/B", null), 0),
    ];
    for (const send of floods) {
      using client = await RawClient.connect(`127.0.0.1:${port}`, {
        tls: { ca },
      });
      for (let at = 0; at < 30_000; at++) send(client);
      const sent = client.flush().catch(() => {}); // The server may close the connection before.
      await client.closed();
      await sent;
      assertEquals(client.goAwayCode, ENHANCE_YOUR_CALM);
      assertStringIncludes(await errorOf(port, { tls: { ca } }), CONNECTED);
    }
    server.destroy();
  },
);
