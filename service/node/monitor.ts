/**
 * What a node tells its operator: the metrics, the audit log, and the activity for the console and
 * `dkv top`. A defect in this work must not stop the node, so the work runs as _side tasks_.
 *
 * @module
 */

import { AssertionError, hasCode } from "../../base/errors.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import { Activity } from "../../cluster/monitoring/activity.ts";
import { NodeMetrics } from "../../cluster/monitoring/metrics.ts";
import { Audit } from "../audit.ts";
import { OperationCounts } from "../server/operation_counts.ts";
import { RequestSampler } from "../top.ts";

/** How often the node looks for a new certificate, and for new rules of time zones. */
const FILES_CHECK_MS = 5000;

export interface MonitorOptions {
  readonly logger: Logger;
  readonly hasDatabase: (name: string) => boolean;
  /** Ends the node. */
  readonly onFailure: (error: unknown) => void;
}

export class Monitor {
  /** The node's logger, whose events also appear in the activity. */
  readonly logger: Logger;
  readonly activity: Activity = new Activity();
  readonly sampler: RequestSampler = new RequestSampler();
  readonly metrics: NodeMetrics = new NodeMetrics();
  readonly audit: Audit;
  readonly counts: OperationCounts;
  readonly #onFailure: MonitorOptions["onFailure"];
  readonly #startedMs = performance.now();
  readonly #timers: ReturnType<typeof setInterval>[] = [];

  constructor({ logger, hasDatabase, onFailure }: MonitorOptions) {
    this.logger = logger.observedBy((event) => this.activity.addEvent(event));
    this.audit = new Audit((text, fields) => this.logger.info(text, fields));
    this.counts = new OperationCounts(hasDatabase);
    this.#onFailure = onFailure;
  }

  get uptimeMs(): number {
    return Math.round(performance.now() - this.#startedMs);
  }

  /** Call on each tick of the server. `durations` returns the histograms of all calls. */
  tick(durations: () => Parameters<Activity["addSample"]>[1]): void {
    this.runSideTask("the audit log", () => this.audit.tick());
    this.runSideTask("sampling the activity", () => {
      this.sampler.tick();
      this.activity.addSample(Date.now(), durations());
    });
  }

  /** Runs work that no data depends on. If the work fails, the node logs that and goes on. */
  runSideTask(name: string, task: () => void): void {
    try {
      task();
    } catch (error) {
      // These two errors are about the replicas, whichever task has come across them.
      if (error instanceof AssertionError || hasCode(error, "DATA_CORRUPT")) {
        return this.#onFailure(error);
      }
      this.logger.error(`${name} has failed`, { error });
    }
  }

  /** Repeats a side task that looks for changed files, until {@linkcode stopPolling}. */
  poll(name: string, task: () => void): void {
    const run = () => this.runSideTask(name, task);
    this.#timers.push(setInterval(run, FILES_CHECK_MS));
  }

  stopPolling(): void {
    for (const timer of this.#timers.splice(0)) clearInterval(timer);
  }
}
