/**
 * The standard gRPC health checking service (`proto/health.proto`).
 *
 * The package grpc-health-check does the same, but importing it requires `--allow-sys`, which nodes
 * don't have.
 *
 * @module
 */

import * as grpc from "@grpc/grpc-js";
import { InvalidRequest, toStatus, type Wire } from "../server/call.ts";
import type { ServerStream } from "../server/handler.ts";
import HEALTH_PROTO from "../../proto/health.proto" with { type: "text" };
import { definitionsOf } from "./proto.ts";

/** The result of a health check. */
export type ServingStatus = "SERVING" | "NOT_SERVING";

/** The health of a node. All its services have the same status. */
export class Health {
  readonly #services: ReadonlySet<string>;
  readonly #watchers = new Set<ServerStream>();
  #status: ServingStatus = "NOT_SERVING";

  /** `services`: full names. The empty name, which stands for the whole node, is added. */
  constructor(services: readonly string[]) {
    this.#services = new Set(["", ...services]);
  }

  addTo(server: Pick<grpc.Server, "addService">): void {
    const proto = definitionsOf([HEALTH_PROTO], {
      enums: String,
      defaults: true,
    });
    const definition = proto["grpc.health.v1.Health"] as grpc.ServiceDefinition;
    server.addService(definition, {
      Check: (
        call: grpc.ServerUnaryCall<Wire, Wire>,
        callback: grpc.sendUnaryData<Wire>,
      ) => {
        if (call.request instanceof InvalidRequest) {
          return callback(toStatus(call.request.error));
        }
        const { service } = call.request;
        if (this.#services.has(service)) {
          return callback(null, { status: this.#status });
        }
        callback({
          code: grpc.status.NOT_FOUND,
          details: `No service ${JSON.stringify(service)}`,
        });
      },
      Watch: (call: ServerStream) => this.#watch(call),
    });
  }

  set status(status: ServingStatus) {
    if (this.#status === status) return;
    this.#status = status;
    for (const call of this.#watchers) call.write({ status });
  }

  #watch(call: ServerStream): void {
    if (call.request instanceof InvalidRequest) {
      call.emit("error", toStatus(call.request.error));
      return;
    }
    if (!this.#services.has(call.request.service)) {
      // The protocol requires the call to stay open, because the service may be added later.
      call.write({ status: "SERVICE_UNKNOWN" });
      return;
    }
    this.#watchers.add(call);
    call.on("cancelled", () => this.#watchers.delete(call));
    call.on("error", () => this.#watchers.delete(call));
    call.write({ status: this.#status });
  }
}
