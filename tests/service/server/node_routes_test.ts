/** What a web page can reach if it lets its own host name point to a node (DNS rebinding). */

import { assertEquals } from "@std/assert";
import { parseConfig } from "../../../base/config.ts";
import { NOBODY } from "../../../base/tls/subject.ts";
import type { HttpRoutes } from "../../../service/server/http_routes.ts";
import { imported, needs } from "../../harness/needs.ts";

const { NodeRoutes } = await imported(() =>
  import("../../../service/server/node_routes.ts")
);
const PATHS = ["/", "/v2/snapshot_read", "/health", "/metrics", "/version"];

needs(
  ["env"],
  "node routes: a web page with a host name of its own gets no data from any port",
  () => {
    const nodes = [
      { id: "node1", address: "127.0.0.1:50051", http: "127.0.0.1:8051" },
    ];
    const { clientPort, httpPort } = new NodeRoutes({
      config: parseConfig(JSON.stringify({ cluster: "c", nodes }), "n.json"),
      isSecure: false,
      console: () => null,
      web: () => null,
      gateway: () => ({ status: 200, type: "", body: new Uint8Array() }),
      denoKv: () => ({ status: 200, type: "", body: new Uint8Array() }),
      readiness: () => ({ isReady: true, reason: "" }),
      writeMetrics: () => {},
      onFatalError: () => {},
    });
    /** The paths that a port doesn't refuse. A page can set any header except these two. */
    const served = (port: HttpRoutes, host: string) =>
      PATHS.flatMap((path) => {
        const method = path === "/" || path.startsWith("/v2/") ? "POST" : "GET";
        const headers: Record<string, string> = { "dkv-relayed": "1" };
        // Browsers always send it with POST.
        if (method === "POST") headers["origin"] = `http://${host}`;
        const response = port.accept(
          {
            method,
            path,
            authority: host,
            peer: "",
            credentials: { ...NOBODY, token: undefined },
            header: (name) => headers[name] ?? null,
          },
          { isSpare: false },
        );
        return "status" in response && response.status !== 200 ? [] : [path];
      });
    assertEquals(served(httpPort, "evil.example:8051"), []);
    assertEquals(served(httpPort, "localhost:8051"), PATHS);
    assertEquals(served(clientPort, "evil.example:50051"), PATHS.slice(2));
  },
);
