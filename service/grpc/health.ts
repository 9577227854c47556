/**
 * The standard gRPC health checking service (`proto/health.proto`).
 *
 * The package grpc-health-check does the same, but importing it requires `--allow-sys`, which nodes
 * don't have.
 *
 * @module
 */

import * as grpc from "@grpc/grpc-js";
import {
  HEALTH_METHODS,
  type HealthCheckRequest,
  type HealthCheckResponse,
} from "../../proto/generated/health.ts";
import { type DuplexStream, InvalidRequest, toStatus } from "../server/call.ts";
import type { Served } from "../server/handler.ts";
import { addService } from "./proto.ts";

type ServingStatus = HealthCheckResponse["status"];
type HealthCall = DuplexStream<never, HealthCheckResponse>;

/** The health of a node. All its services have the same status. */
export class Health {
  readonly #services: ReadonlySet<string>;
  readonly #watchers = new Set<HealthCall>();
  #status: ServingStatus = "notServing";

  /** `services`: full names. The empty name, which stands for the whole node, is added. */
  constructor(services: readonly string[]) {
    this.#services = new Set(["", ...services]);
  }

  addTo(server: Pick<grpc.Server, "addService">): void {
    addService(server, {
      Check: served("Check", (call, service) => this.#check(call, service)),
      Watch: served("Watch", (call, service) => this.#watch(call, service)),
    });
  }

  set isServing(isServing: boolean) {
    const status = isServing ? "serving" : "notServing";
    if (this.#status === status) return;
    this.#status = status;
    for (const call of this.#watchers) call.write({ status });
  }

  #check(call: HealthCall, service: string): void {
    if (!this.#services.has(service)) {
      const details = `No service ${JSON.stringify(service)}`;
      return call.emit("error", { code: grpc.status.NOT_FOUND, details });
    }
    call.write({ status: this.#status });
    call.end();
  }

  #watch(call: HealthCall, service: string): void {
    // The protocol requires the call to stay open, because the service may be added later.
    if (!this.#services.has(service)) {
      return void call.write({ status: "serviceUnknown" });
    }
    this.#watchers.add(call);
    call.on("close", () => this.#watchers.delete(call));
    call.write({ status: this.#status });
  }
}

/** Unlike the handlers of `serve`, these handlers need neither a login nor a database. */
function served(
  name: keyof typeof HEALTH_METHODS,
  handler: (call: HealthCall, service: string) => void,
): Served {
  return {
    method: HEALTH_METHODS[name],
    run(call) {
      const request = call.request as HealthCheckRequest | InvalidRequest;
      if (request instanceof InvalidRequest) {
        call.emit("error", toStatus(request.error));
      } else handler(call, request.service);
    },
  };
}
