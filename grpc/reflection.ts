/**
 * Server reflection, with the limits that `@grpc/reflection` lacks. Anyone may call it.
 *
 * @module
 */

import type * as grpc from "@grpc/grpc-js";
import type { PackageDefinition } from "@grpc/proto-loader";
import { ReflectionService } from "@grpc/reflection";
import { type DuplexStream, InvalidRequest, toStatus } from "../server/call.ts";
import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { checkedDefinition } from "./handler.ts";

export function addReflection(
  server: Pick<grpc.Server, "addService">,
  packages: PackageDefinition,
): void {
  const addService: grpc.Server["addService"] = (definition, handlers) => {
    const serve = handlers.ServerReflectionInfo as (call: DuplexStream) => void;
    server.addService(
      checkedDefinition(definition, () => LIMITS.reflectionRequestBytesMax),
      {
        ServerReflectionInfo: (call: DuplexStream) => {
          limitRequests(call);
          serve(call);
        },
      },
    );
  };
  new ReflectionService(packages).addToServer({ addService });
}

function limitRequests(call: DuplexStream): void {
  const fail = (error: DkvError) => void call.emit("error", toStatus(error));
  const max = LIMITS.reflectionUnreadMax;
  let unread = 0;
  call.on("data", (request: unknown) => {
    if (request instanceof InvalidRequest) return fail(request.error);
    unread = call.writableNeedDrain ? unread + 1 : 0;
    if (unread <= max) return;
    const text = `Too many unread responses on this stream: at most ${max}`;
    fail(new DkvError("OVERLOADED", text));
  });
}
