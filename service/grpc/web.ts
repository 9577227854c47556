/**
 * Offers every method of `proto/kvstore.proto` in gRPC-Web, under its path in gRPC.
 * `service/server/json_call.ts` serves the calls with the handlers for gRPC, so they have the same
 * permissions and limits.
 *
 * A login is a token in a header and never a cookie, so other sites can't act as a user.
 *
 * For a method that takes a stream, a client puts all messages into the request's body. The
 * response to a `Watch` stays open until the client aborts it, or all its watches have ended.
 *
 * @module
 */

import type protobuf from "protobufjs";
import { browserOf, type Route, textResponse } from "../server/http_routes.ts";

/**
 * The route for the methods of dkv's services.
 *
 * @param load Returns the services. Called at the first request, which most nodes never get.
 */
export function webRoute(load: () => readonly protobuf.Service[]): Route {
  let methods: ReadonlyMap<string, protobuf.Method> | undefined;
  return (request) => {
    if (!request.path.startsWith("/kvstore.")) return null;
    methods ??= methodsByPath(load());
    const method = methods.get(request.path);
    if (method === undefined) return null;
    const browser = browserOf(request);
    if (request.method === "OPTIONS") {
      const headers = [...browser.headers, ...PREFLIGHT];
      return { ...textResponse(200, "POST"), headers };
    }
    if (request.method !== "POST") {
      return textResponse(405, "Method Not Allowed: use POST");
    }
    // Require the content type of gRPC-Web. An HTML form can't send it, and a script of another
    // site needs a CORS preflight for it. So other sites can't make calls unasked, even in a
    // browser that omits the header `Origin`.
    const type = request.header("content-type") ?? "";
    return /^application\/grpc-web(-text)?(\+proto)?$/.test(type)
      ? { method, browser, isWebText: type.includes("-text") }
      : textResponse(
        415,
        "Expected application/grpc-web or application/grpc-web-text",
      );
  };
}

function methodsByPath(
  services: readonly protobuf.Service[],
): Map<string, protobuf.Method> {
  return new Map(
    services.flatMap(({ fullName, methodsArray }) =>
      methodsArray.map((method) =>
        [`/${fullName.slice(1)}/${method.name}`, method] as const
      )
    ),
  );
}

const PREFLIGHT = Object.entries({
  // The wildcard doesn't cover `authorization`.
  "access-control-allow-headers": "*, authorization",
  "access-control-max-age": "7200",
}).flat();
