/**
 * The paths of etcd's HTTP/JSON gateway. Every method in `proto/etcd/` has one, derived from its
 * name. `service/server/json_call.ts` serves them with the handlers for gRPC.
 *
 * What clients see:
 *
 * - Malformed JSON and unknown enum names get the status 400. As in etcd, unknown fields and text
 *   after the request are ignored.
 * - Unknown paths get the status 404, and other methods than POST 405, both with plain text.
 * - Errors have the fields of both etcd 3.5 and 3.6, since clients read either.
 * - A response is one chunk of HTTP/1.1 up to `LIMITS.gatewayChunkBytesMax`, and a message of a
 *   stream up to 8 MiB. Streams have the header `X-Accel-Buffering: no`, so that nginx passes each
 *   message on at once.
 * - Large requests with a `Content-Length` wait for each other. With HTTP/1.1 over TLS, Deno can't
 *   make a client wait, so a node closes connections while their requests exceed 128 MiB together.
 *
 * While the node is short of memory, a response above 64 KiB already has several chunks.
 *
 * @module
 */

import type protobuf from "protobufjs";
import { type Route, textResponse } from "../server/http_routes.ts";

/** The methods whose paths in etcd 3.5 don't follow from their names. */
const IRREGULAR: Readonly<Record<string, readonly string[]>> = {
  Compact: ["kv/compaction"],
  Watch: ["watch"],
  LeaseRevoke: ["lease/revoke", "kv/lease/revoke"],
  LeaseTimeToLive: ["lease/timetolive", "kv/lease/timetolive"],
  LeaseLeases: ["lease/leases", "kv/lease/leases"],
  MoveLeader: ["maintenance/transfer-leadership"],
  UserChangePassword: ["auth/user/changepw"],
  UserGrantRole: ["auth/user/grant"],
  UserRevokeRole: ["auth/user/revoke"],
  RoleGrantPermission: ["auth/role/grant"],
  RoleRevokePermission: ["auth/role/revoke"],
};

/**
 * The route for the methods of etcd's services, below `/v3/` and `/v3beta/`.
 *
 * @param load Returns the services. Called at the first request, which most nodes never get.
 */
export function gatewayRoute(load: () => readonly protobuf.Service[]): Route {
  let methods: ReadonlyMap<string, protobuf.Method> | undefined;
  return (request) => {
    if (!request.path.startsWith("/v3")) return null;
    methods ??= methodsByPath(load());
    const method = methods.get(request.path);
    if (method === undefined) return null;
    return request.method === "POST"
      ? { method }
      : textResponse(405, "Method Not Allowed: use POST");
  };
}

function methodsByPath(
  services: readonly protobuf.Service[],
): Map<string, protobuf.Method> {
  const methods = new Map<string, protobuf.Method>();
  for (const method of services.flatMap((service) => service.methodsArray)) {
    for (const path of IRREGULAR[method.name] ?? [regularPath(method)]) {
      methods.set(`/v3/${path}`, method).set(`/v3beta/${path}`, method);
    }
  }
  return methods;
}

/**
 * Derives a method's path from the names of its service and itself: `kv/put` for `Put`,
 * `lease/grant` for `LeaseGrant`, and `cluster/member/add` for `MemberAdd`.
 */
function regularPath({ parent, name }: protobuf.Method): string {
  const rest = name.replace(/^(Lease|Auth)(?=[A-Z])/, "")
    .replace(/^(Member|User|Role)/, "$1/");
  return `${parent?.name}/${rest}`.toLowerCase();
}
