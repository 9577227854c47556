/**
 * Counts the calls of each gRPC method, with the metrics of Go's gRPC servers, such as etcd.
 *
 * @module
 */

import type * as grpc from "@grpc/grpc-js";
import {
  Histogram,
  type MetricsText,
  REQUEST_BOUNDS_S,
} from "../../base/metrics.ts";

/** The names of gRPC's status codes, by their numbers. */
const CODES = [
  "OK",
  "Canceled",
  "Unknown",
  "InvalidArgument",
  "DeadlineExceeded",
  "NotFound",
  "AlreadyExists",
  "PermissionDenied",
  "ResourceExhausted",
  "FailedPrecondition",
  "Aborted",
  "OutOfRange",
  "Unimplemented",
  "Internal",
  "Unavailable",
  "DataLoss",
  "Unauthenticated",
] as const;
const UNKNOWN = 2;

/** The name of each counter, its field and its description. */
const COUNTERS = [
  ["started", "started", "Calls that have begun."],
  ["msg_received", "received", "Messages received from clients."],
  ["msg_sent", "sent", "Messages sent to clients."],
] as const;

type Definition = Pick<
  grpc.MethodDefinition<unknown, unknown>,
  "path" | "requestStream" | "responseStream"
>;

/** The calls of one method. Recording one takes no memory. */
export class CallStatistics {
  readonly #definition: Definition;
  readonly durations = new Histogram(REQUEST_BOUNDS_S);
  readonly #handled = new Float64Array(CODES.length);
  started = 0;
  received = 0;
  sent = 0;

  constructor(definition: Definition) {
    this.#definition = definition;
  }

  /** Call at the end of a call. */
  handled(status: number, seconds: number): void {
    this.#handled[status < CODES.length ? status : UNKNOWN]! += 1;
    this.durations.observe(seconds);
  }

  get labels(): Record<string, string> {
    const { path, requestStream, responseStream } = this.#definition;
    const [, service = "", method = ""] = path.split("/");
    const type = requestStream
      ? responseStream ? "bidi_stream" : "client_stream"
      : responseStream
      ? "server_stream"
      : "unary";
    return { grpc_type: type, grpc_service: service, grpc_method: method };
  }

  /** Writes the metrics of all methods that have been called. */
  static write(text: MetricsText, all: Iterable<CallStatistics>): void {
    const called = [...all].filter(({ started }) => started > 0);
    for (const [name, field, help] of COUNTERS) {
      text.counter(`grpc_server_${name}_total`, {
        help,
        samples: called.map((one) => ({
          labels: one.labels,
          value: one[field],
        })),
      });
    }
    text.counter("grpc_server_handled_total", {
      help: "Calls that have ended, by status.",
      samples: called.flatMap((one) =>
        CODES.map((grpc_code, code) => ({
          labels: { ...one.labels, grpc_code },
          value: one.#handled[code]!,
        })).filter(({ value }, code) => code === 0 || value > 0)
      ),
    });
    text.histogram("grpc_server_handling_seconds", {
      help: "The duration of calls.",
      samples: called.map((one) => ({
        labels: one.labels,
        histogram: one.durations,
      })),
    });
  }
}

/**
 * The time, read once for all calls that begin or end in the same callback of the event loop: with tens
 * of thousands of calls per second, reading it for each one would take 1 % of the CPU time.
 */
export class BatchClock {
  #nowMs = 0;
  #isCurrent = false;
  readonly #expire = () => this.#isCurrent = false;

  /** As `performance.now()`. */
  get nowMs(): number {
    if (!this.#isCurrent) {
      this.#isCurrent = true;
      this.#nowMs = performance.now();
      Promise.resolve().then(this.#expire);
    }
    return this.#nowMs;
  }
}

// ------------------------------------------------------------------ pipelined operations
// Measures the operations of dkv's own client. They share one call, so the metrics of calls don't show
// them.

export type OperationType = "get" | "put" | "delete" | "transact";

export class OperationStatistics {
  readonly clock = new BatchClock();
  readonly #durations: Readonly<Record<OperationType, Histogram>> = {
    get: new Histogram(REQUEST_BOUNDS_S),
    put: new Histogram(REQUEST_BOUNDS_S),
    delete: new Histogram(REQUEST_BOUNDS_S),
    transact: new Histogram(REQUEST_BOUNDS_S),
  };

  /** Call when an operation has succeeded that arrived at `startedMs`. */
  succeeded(type: OperationType, startedMs: number): void {
    this.#durations[type].observe((this.clock.nowMs - startedMs) / 1000);
  }

  get durations(): Histogram[] {
    return Object.values(this.#durations);
  }

  write(text: MetricsText): void {
    text.histogram("dkv_pipeline_operation_seconds", {
      help: "The duration of successful operations of dkv's own client.",
      samples: Object.entries(this.#durations).map((
        [operation, histogram],
      ) => ({ labels: { operation }, histogram })),
    });
  }
}
