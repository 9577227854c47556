/**
 * The paths of etcd's HTTP/JSON gateway. Every method in `proto/etcd/` has one, derived from its
 * name. `service/server/json_call.ts` serves them with the handlers for gRPC.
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
