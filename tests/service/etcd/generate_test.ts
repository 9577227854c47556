/** The differential fuzzer covers the whole API in `proto/etcd/`. */

import { assertEquals } from "@std/assert";
import protobuf from "protobufjs";
import { needs } from "../../harness/needs.ts";
import { methodOf, PATHS } from "./gateway_client.ts";
import { generate } from "./generate.ts";
import type { Request } from "./steps.ts";

/** Adds the names of all fields and enum values of a message, and of the messages in it. */
function addDefined(type: protobuf.Type, names: Set<string>): void {
  for (const { name, resolvedType } of type.fieldsArray) {
    const field = `${type.name}.${name}`;
    if (names.has(field)) continue;
    names.add(field);
    if (resolvedType instanceof protobuf.Type) addDefined(resolvedType, names);
    if (!(resolvedType instanceof protobuf.Enum)) continue;
    for (const value of Object.keys(resolvedType.values)) {
      names.add(`${field}=${value}`);
    }
  }
}

function* usedNames(request: Request, type: protobuf.Type): Generator<string> {
  for (const [name, values] of Object.entries(request)) {
    const { resolvedType } = type.fields[name]!;
    for (const value of [values].flat()) {
      if (value && value !== "0") yield `${type.name}.${name}`;
      if (resolvedType instanceof protobuf.Type) {
        yield* usedNames(value as Request, resolvedType);
      } else if (resolvedType !== null) yield `${type.name}.${name}=${value}`;
    }
  }
}

needs(["read"], "etcd/generate: uses every field of every request", () => {
  const unused = { grpc: new Set<string>(), json: new Set<string>() };
  for (const call in PATHS) {
    const service = methodOf(call).parent as protobuf.Service;
    for (const { resolvedRequestType } of service.methodsArray) {
      addDefined(resolvedRequestType!, unused.grpc);
      addDefined(resolvedRequestType!, unused.json);
    }
  }
  // The sequences of a run of 100,000 requests, until only the fields below are left.
  for (let sequence = 0; sequence < 2000; sequence++) {
    if (unused.grpc.size + unused.json.size <= 3) break;
    for (const step of generate({ seed: 1, sequence, requests: 50 })) {
      const [, kind] = step.call.split("Watch.");
      const request = kind
        ? { [`${kind}_request`]: step.request }
        : step.request;
      const method = methodOf(kind ? "Watch.Watch" : step.call);
      for (const name of usedNames(request, method.resolvedRequestType!)) {
        unused[step.isJson ? "json" : "grpc"].delete(name);
      }
    }
  }
  assertEquals([...unused.grpc], []);
  // gateway_e2e_test.ts sends these.
  assertEquals(
    [...unused.json],
    [
      "WatchRequest.cancel_request",
      "WatchCancelRequest.watch_id",
      "WatchRequest.progress_request",
    ],
  );
});
