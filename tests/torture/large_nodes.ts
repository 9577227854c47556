/**
 * Follows the nodes of `deno task torture large` across their restarts, for their elections and
 * their peak memory.
 *
 * @module
 */

import { BECAME_LEADER } from "../../base/monitoring/log.ts";
import type { TestCluster } from "../harness/cluster.ts";
import { peakBytesOf } from "../harness/memory.ts";

/** A handover and the first leader of a new database don't count. A split has one election. */
const PLANNED_REGEXP = /handed over|the first election/;

export class ObservedNodes {
  readonly #cluster: TestCluster;
  readonly #crash = Promise.withResolvers<never>();
  /** Rejects when a node exits that wasn't killed with {@linkcode kill}. */
  readonly crashed = this.#crash.promise;
  readonly #killed = new Set<string>();
  readonly #peakBytes = new Map<string, number>();
  #elections = 0;

  constructor(cluster: TestCluster) {
    this.#cluster = cluster;
    for (const id of cluster.ids) this.#follow(id);
  }

  /** Kills nodes at the same time. */
  async kill(ids: readonly string[]): Promise<void> {
    for (const id of ids) {
      await this.#notePeak(id);
      this.#killed.add(id);
    }
    await Promise.all(ids.map((id) => this.#cluster.kill(id)));
  }

  launchKilled(): void {
    for (const id of this.#killed) {
      this.#cluster.launch(id);
      this.#follow(id);
    }
    this.#killed.clear();
  }

  /** The elections and the peak memory of each node, since the last call. */
  async takeFigures(): Promise<{ elections: number; peakBytes: number[] }> {
    const { ids } = this.#cluster;
    for (const id of ids) await this.#notePeak(id);
    const peakBytes = ids.map((id) => this.#peakBytes.get(id)!);
    const elections = this.#elections;
    this.#peakBytes.clear();
    this.#elections = 0;
    return { elections, peakBytes };
  }

  async #notePeak(id: string): Promise<void> {
    const { pid } = this.#cluster.node(id);
    const bytes = await peakBytesOf(pid);
    await peakBytesOf(pid, "reset");
    this.#peakBytes.set(id, Math.max(bytes, this.#peakBytes.get(id) ?? 0));
  }

  #follow(id: string): void {
    this.#cluster.node(id).follow((line) => {
      if (line === null) {
        if (!this.#killed.has(id)) {
          this.#crash.reject(new Error(`${id} has exited`));
        }
      } else if (line.includes(BECAME_LEADER) && !PLANNED_REGEXP.test(line)) {
        this.#elections++;
        console.log(`  ${line}`);
      }
    });
  }
}
