/**
 * What a node serves for the console: its files, and the methods of the gRPC APIs, in gRPC-Web. All other
 * modules of this folder run in the browser, except for `files.ts`.
 *
 * ```text
 *   GET  /                       index.html
 *   GET  /static/service/console/app.ts  the module without its types
 *   POST /api/KeyValue/Get       the gRPC method, through `service/server/json_call.ts`
 * ```
 *
 * The browser sends its token in a header and never in a cookie, so other sites can't act as its user.
 *
 * @module
 */

import type protobuf from "protobufjs";
import {
  type Browser,
  browserOf,
  type HttpResponse,
  type Route,
  textResponse,
} from "../server/http_routes.ts";

/** Nothing from other servers, no inline code, no markup from strings, and no framing. */
const POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
].join("; ");

const HEADERS = Object.entries({
  "content-security-policy": POLICY,
  "x-frame-options": "DENY",
  "x-content-type-options": "nosniff",
  "cross-origin-resource-policy": "same-origin",
  "referrer-policy": "same-origin",
  "cache-control": "no-cache",
  vary: "accept-encoding",
}).flat();

/** By service. Nothing else is reachable through the port for HTTP. */
const METHODS: Readonly<Record<string, readonly string[]>> = {
  KeyValue: [
    "Browse",
    "Get",
    "List",
    "Count",
    "Delete",
    "Transact",
    "ListLocks",
  ],
  Queues: ["ListQueues", "GetQueue", "ListMessages", "GetMessage"],
  History: ["Locate", "LastChange", "Versions", "Diff", "Revert"],
  Cluster: [
    "Status",
    "Activity",
    "Backup",
    "ChangeMembers",
    "TransferLeadership",
  ],
  Databases: ["ListDatabases", "ChangeDatabases"],
  Users: ["LogIn", "ListUsers", "ChangeUsers"],
};

/** The route for the files, which works before the node has joined its cluster. */
export function consoleFiles(): Route {
  return (request) => {
    const { method, path } = request;
    if (method !== "GET" || path !== "/" && !path.startsWith("/static/")) {
      return null;
    }
    const browser = browserOf(request);
    return {
      name: "console",
      bytesMax: 0,
      browser,
      respond: () => fileResponse(path, browser),
    };
  };
}

async function fileResponse(
  path: string,
  browser: Browser,
): Promise<HttpResponse> {
  let file;
  try {
    // Most nodes never need them.
    file = (await import("./files.ts")).fileOf(path);
  } catch (error) {
    // Anybody can ask for a file, so a runtime that can't remove types must not stop the node.
    return textResponse(500, `The console is unavailable: ${error}`);
  }
  if (file === null) return textResponse(404, "Not found");
  const { type, plain, gzipped } = file;
  return browser.acceptsGzip
    ? {
      status: 200,
      type,
      body: gzipped,
      headers: [...HEADERS, "content-encoding", "gzip"],
    }
    : { status: 200, type, body: plain, headers: HEADERS };
}

/** The route for the methods. `roots` are the parsed `.proto` files of both APIs. */
export function consoleApi(
  roots: { readonly dkv: protobuf.Root; readonly etcd: protobuf.Root },
): Route {
  const methods = new Map<string, protobuf.Method>();
  for (const [service, names] of Object.entries(METHODS)) {
    const all = roots.dkv.lookupService(`kvstore.v1.${service}`).methods;
    for (const name of names) {
      methods.set(`/api/${service}/${name}`, all[name]!);
    }
  }
  // A browser can't keep a request open. Unlike dkv's own watch, etcd's watch outlives its request.
  methods.set(
    "/api/Watch/Watch",
    roots.etcd.lookupService("etcdserverpb.Watch").methods["Watch"]!,
  );
  return (request) => {
    const method = methods.get(request.path);
    if (method === undefined) return null;
    if (request.method !== "POST") {
      return textResponse(405, "Method Not Allowed: use POST");
    }
    return { method, browser: browserOf(request) };
  };
}
