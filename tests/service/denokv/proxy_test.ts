/** A node passes requests of Deno KV on to the leader while it can't serve them itself. */

import { assertEquals, assertGreater } from "@std/assert";
import { Buffer } from "node:buffer";
import { parseConfig } from "../../../base/config.ts";
import type { KeyValueService } from "../../../service/key_value_service.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { setting, Wire } from "./wire.ts";
import type { DatabaseRouter } from "../../../service/database_router.ts";
import { startSingle } from "../single.ts";

const CONFIG = parseConfig(
  JSON.stringify({
    cluster: "c",
    nodes: [{ id: "n", address: "127.0.0.1:1", http: "127.0.0.1:2" }],
    kvConnect: {},
  }),
  "test",
);
const WRITE = { mutations: [setting("A", Buffer.of(1))] };

/** A node whose writes get the given revision. */
async function start(revision: number, proxyTo: () => string | null) {
  const { KvConnect } = await import("../../../service/denokv/kv_connect.ts");
  const { NodeRoutes } = await import("../../../service/server/node_routes.ts");
  const { GrpcServer } = await import("../../../service/server/server.ts");
  const server = new GrpcServer();
  const onFatalError = (error: unknown) => {
    throw error;
  };
  const service: Partial<Record<keyof KeyValueService, unknown>> = {
    write: () =>
      Promise.resolve({ type: "atomicWrite", revision, failedChecks: [] }),
    wallMs: Date.now(),
    revision,
  };
  const router: Partial<DatabaseRouter> = {
    serviceOf: () => service as KeyValueService,
    proxyTo: (_name, hop) => {
      const address = hop === null ? proxyTo() : null;
      return address === null
        ? null
        : { nodeId: "m", address, epoch: 0, via: ["n"] };
    },
  };
  const kv = new KvConnect({
    admin: startSingle().admin,
    router: router as DatabaseRouter,
    nodeId: "n",
    config: CONFIG,
    isSecure: false,
    proxy: server.proxy,
    onFatalError,
    log: () => {},
  });
  const routes = new NodeRoutes({
    config: CONFIG,
    isSecure: false,
    gateway: () => null,
    console: () => null,
    web: () => null,
    denoKv: (request) => kv.route(request),
    readiness: () => ({ isReady: true, reason: "" }),
    writeMetrics: () => {},
    onFatalError,
  });
  const any = { address: "", host: "127.0.0.1", port: 0 };
  const clientPort = await server.listen(any, { routes: routes.clientPort });
  const httpPort = await server.listen(any, { routes: routes.httpPort });
  return {
    address: `127.0.0.1:${clientPort}`,
    url: `http://127.0.0.1:${httpPort}`,
    [Symbol.asyncDispose]: () => server.close(0),
  };
}

needs(
  NODE_NEEDS,
  "kv connect: requests go to the leader while the node can't serve them",
  async () => {
    let target: string | null = null;
    await using follower = await start(1, () => target);
    await using leader = await start(2, () => target);
    const wire = await Wire.open(follower.url, "development");
    const versionstamp = async () => {
      const { message, text } = await wire.call("atomic_write", WRITE);
      return [message["versionstamp"], text];
    };
    const stampOf = (revision: number) =>
      Buffer.from([0, 0, 0, 0, 0, 0, 0, revision, 0, 0]).toString("base64");
    assertEquals(await versionstamp(), [stampOf(1), ""]);
    // Both nodes point to the leader, which must serve the request and not pass it on.
    target = leader.address;
    assertEquals(await versionstamp(), [stampOf(2), ""]);
    const { headers } = wire;
    const url = `${follower.url}/v2/watch`;
    const { body } = await fetch(url, { method: "POST", headers });
    const frames = body!.getReader();
    assertGreater((await frames.read()).value?.length ?? 0, 0);
    await frames.cancel();

    // Only nodes may use this port: the leader checks the token, and refuses browsers.
    const post = async (headers: Record<string, string>) => {
      const url = `http://${leader.address}/v2/atomic_write`;
      const response = await fetch(url, { method: "POST", headers });
      await response.body?.cancel();
      return response.status;
    };
    assertEquals(await post(wire.headers), 404);
    assertEquals(await post({ "dkv-relayed": "1" }), 401);
    const origin = `http://${leader.address}`;
    assertEquals(
      await post({ ...wire.headers, "dkv-relayed": "1", origin }),
      404,
    );
    // Certainly not applied, so the client may send it again.
    target = "127.0.0.1:1";
    assertEquals((await wire.call("atomic_write", WRITE)).status, 503);
  },
);
