/**
 * Measures the operations of dkv's own client. They share one call, so the metrics of calls don't show
 * them.
 *
 * @module
 */

import { BatchClock } from "../server/call_statistics.ts";
import {
  Histogram,
  type MetricsText,
  REQUEST_BOUNDS_S,
} from "../base/metrics.ts";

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

  write(text: MetricsText): void {
    text.histogram("dkv_pipeline_operation_seconds", {
      help: "The duration of successful operations of dkv's own client.",
      samples: Object.entries(this.#durations).map((
        [operation, histogram],
      ) => ({ labels: { operation }, histogram })),
    });
  }
}
