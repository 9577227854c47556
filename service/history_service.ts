/**
 * Compacts the history of the keys for clients.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { Request } from "../store/command.ts";
import type { Admission } from "./admission.ts";
import type { Audit } from "./audit.ts";
import type { Group } from "../group/group.ts";
import type { CallOptions } from "./service_types.ts";
import { checkRevision } from "../group/validate.ts";

export interface HistoryServiceOptions {
  readonly admission: Admission;
  readonly audit: Audit;
  readonly tickMs: number;
  readonly write: (request: Request, options: CallOptions) => Promise<unknown>;
}

export class HistoryService {
  readonly #group: Group;
  readonly #options: HistoryServiceOptions;

  constructor(group: Group, options: HistoryServiceOptions) {
    this.#group = group;
    this.#options = options;
  }

  /** Drops all versions that are older than those at `revision`. */
  async compact(
    { revision, raise = false }: { revision: number; raise?: boolean },
    options: CallOptions,
  ): Promise<void> {
    checkRevision(revision);
    const request = { type: "compact", revision, ...(raise && { raise }) };
    const { audit, write } = this.#options;
    await audit.run(
      "compact the history",
      options,
      () => write(request as Request, options),
    );
  }

  /** Resolves when this node has deleted the rows of all compacted versions. */
  async waitForCompaction(options: CallOptions): Promise<void> {
    const isDone = () => {
      const { physicalRevision, physicalPosition, compactRevision } =
        this.#group.store.state;
      return physicalPosition === 0 && physicalRevision === compactRevision;
    };
    this.#group.rowRemoval.force();
    const { admission, tickMs } = this.#options;
    const endMs = performance.now() + admission.timeoutOf(options);
    while (performance.now() < endMs) {
      if (isDone()) return;
      await new Promise((resolve) => setTimeout(resolve, tickMs));
    }
    throw new DkvError(
      "DEADLINE_EXCEEDED",
      "The history was compacted, but its rows were not deleted before the deadline",
    );
  }
}
