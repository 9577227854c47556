/**
 * What the headers of a gRPC request mean: which method it calls, with which credentials, and in
 * which database. `server_connection.ts` asks when a call begins.
 *
 * @module
 */

import { headerOf } from "../../base/http2/headers.ts";
import type { HeaderList, Headers } from "../../base/http2/hpack.ts";
import type { Subject } from "../../base/tls/subject.ts";
import { RELEASE } from "../../base/version.ts";
import {
  API_VERSION,
  API_VERSION_HEADER,
  API_VERSION_MIN,
} from "../../proto/formats/api_version.ts";
import { HEARTBEATS_HEADER } from "../../proto/formats/heartbeat.ts";
import { CLUSTER_HEADER, DATABASE_HEADER, PROXIED, tokenOf } from "./call.ts";
import { PROXIED_USER } from "./proxy.ts";
import { type CallInfo, type OfferedMethod, refusal } from "./server_call.ts";

/** The methods that a node serves, and the cluster for which it serves them. */
export interface OfferedMethods {
  /** By path, such as `/etcdserverpb.KV/Put`. */
  readonly methods: ReadonlyMap<string, OfferedMethod>;
  /** Empty until the node has learned the id of its cluster. */
  readonly clusterId: () => string;
  /** While the node hasn't added all of its methods, the reason for that; afterwards null. */
  readonly notReady: () => string | null;
}

/**
 * The methods for logging in. They ignore the token of a call, because a client that logs in again
 * may still send its expired token, which would get the call refused.
 */
const LOGIN_PATHS: readonly string[] = [
  "/etcdserverpb.Auth/Authenticate",
  "/kvstore.v1.Users/LogIn",
];

/**
 * The only method that a client of another cluster may call, to learn which cluster it has reached.
 * The token and the database of such a call belong to the other cluster, and are ignored.
 */
const STATUS_PATH = "/kvstore.v1.Cluster/Status";

/** How the paths of dkv's own API begin. */
const OWN_API = "/kvstore.v1.";

/** The paths of the APIs for programs, without health checks, reflection and Raft. */
const API_PATH_REGEXP = /^\/(kvstore\.v1|etcdserverpb|v3(lock|election)pb)\./;

/**
 * True if this node counts a call in its metrics (`operation_counts.ts`). A call that another node
 * has passed on is counted by that node.
 */
export function isCounted(headers: Headers): boolean {
  return API_PATH_REGEXP.test(headerOf(headers, ":path") ?? "") &&
    headerOf(headers, PROXIED) === undefined;
}

/** True for a call of gRPC itself. gRPC-Web counts as plain HTTP. */
export function isGrpcCall(headers: Headers): boolean {
  const type = headerOf(headers, "content-type") ?? "";
  return headerOf(headers, ":method") === "POST" &&
    type.startsWith("application/grpc") &&
    !type.startsWith("application/grpc-web");
}

/**
 * Returns the call that a request makes. If the method is unknown, or if the client wants another
 * cluster or another version of the API, returns the response that refuses the request. `subject`
 * is the owner of the client's certificate.
 */
export function callInfoOf(
  headers: Headers,
  subject: Subject,
  offered: OfferedMethods,
): CallInfo | HeaderList {
  const path = headerOf(headers, ":path") ?? "";
  const method = offered.methods.get(path);
  if (method === undefined) return methodRefusal(path, offered.notReady());
  const mismatch = versionMismatch(headerOf(headers, API_VERSION_HEADER));
  if (mismatch !== null) return refusal(9, mismatch, "CONFIG_INVALID");
  const own = offered.clusterId();
  const wanted = headerOf(headers, CLUSTER_HEADER) ?? own;
  if (wanted !== own && path !== STATUS_PATH) return clusterRefusal(own);
  const isForeign = wanted !== own && own !== "";
  const hasToken = !isForeign && !LOGIN_PATHS.includes(path);
  return {
    method,
    headers,
    encoding: headerOf(headers, "grpc-encoding"),
    timeout: headerOf(headers, "grpc-timeout"),
    wantsHeartbeats: path.startsWith(OWN_API) &&
      headerOf(headers, HEARTBEATS_HEADER) === "1",
    credentials: {
      token: hasToken ? tokenOf(headers) : undefined,
      ...subject,
      ...subject.nodeId !== null && { user: proxiedUser(headers) },
    },
    database: isForeign ? undefined : headerOf(headers, DATABASE_HEADER),
    isCounted: isCounted(headers),
    bytes: headers.reduce((sum, text) => sum + text.length, 0),
  };
}

function methodRefusal(path: string, notReady: string | null): HeaderList {
  if (notReady !== null) return refusal(14, notReady, "NO_LEADER");
  const name = /^[\w./-]{1,200}$/.test(path) ? path : "this name";
  return refusal(12, `The server does not implement the method ${name}`);
}

/** Why this node can't serve a client that states this version of the API; null if it can. */
function versionMismatch(stated: string | undefined): string | null {
  if (stated === undefined) return null;
  if (!/^\d{1,9}$/.test(stated)) {
    return `${API_VERSION_HEADER} must be a number`;
  }
  const version = Number(stated);
  if (version >= API_VERSION_MIN && version <= API_VERSION) return null;
  const advice = version < API_VERSION_MIN
    ? `Upgrade the program's client library to ${RELEASE}`
    : `Upgrade the nodes, or use the client library of dkv ${RELEASE}`;
  return `The client needs version ${version} of the API, dkv ${RELEASE} ` +
    `serves versions ${API_VERSION_MIN} to ${API_VERSION}. ${advice}`;
}

function clusterRefusal(own: string): HeaderList {
  return own === ""
    ? refusal(14, "The node doesn't know its cluster yet", "NO_LEADER")
    : refusal(9, `The node is in another cluster, ${own}`, "WRONG_CLUSTER");
}

/** The user for whom another node makes a call. */
function proxiedUser(headers: Headers): string | null {
  const user = headerOf(headers, PROXIED_USER);
  try {
    return user === undefined ? null : decodeURIComponent(user);
  } catch {
    return null; // Malformed.
  }
}
