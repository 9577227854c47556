/**
 * The checkpointer of a simulated replica. A database in memory has no write-ahead log to copy, so
 * it counts as drained after every commit. This checkpointer only takes time: commits then wait for
 * it, and the open transaction is rolled back and replayed, as for the restart of a real log.
 *
 * @module
 */

import type { Cancel } from "../../base/time/clock.ts";
import type { Checkpointer } from "../../cluster/disk/wal.ts";
import type { Process } from "./machine.ts";

export class SimCheckpointer implements Checkpointer {
  state: Checkpointer["state"] = "idle";
  onEnd = () => {};
  readonly #process: Process;
  #cancel: Cancel = () => {};

  constructor(process: Process) {
    this.#process = process;
  }

  /** Call after each commit. Some commits fill the log. */
  committed(): void {
    const isLogFull = this.#process.machine.diskRandom.chance(200);
    if (isLogFull && this.state === "idle") this.begin();
  }

  begin(): void {
    const { cluster, diskRandom, syncMs } = this.#process.machine;
    this.state = "working";
    const durationMs = 1 + diskRandom.below(60) + syncMs;
    this.#cancel = this.#process.afterSync(
      { kind: "files", durationMs },
      () => {
        cluster.count("checkpoints");
        this.state = "idle";
        this.onEnd();
      },
    );
  }

  settle(): void {
    if (this.state !== "working") return;
    this.#cancel();
    this.state = "idle";
    this.#process.after(0, () => this.onEnd());
  }

  close(): void {
    this.settle();
    this.state = "absent";
  }
}
