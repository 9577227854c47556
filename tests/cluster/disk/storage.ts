/**
 * The storage of a replica with a journal of its own.
 *
 * @module
 */

import { allSteps } from "../../../base/resources/scheduler.ts";
import { Journal } from "../../../cluster/disk/journal.ts";
import { SegmentFiles } from "../../../cluster/disk/journal_segments.ts";
import { SegmentsInMemory } from "./segments_in_memory.ts";
import {
  ReplicaStorage,
  type ReplicaStorageOptions,
} from "../../../cluster/disk/replica_storage.ts";
import { committedImage, loseUncommitted } from "../../harness/image.ts";

export class TestStorage extends ReplicaStorage {
  readonly #options: ReplicaStorageOptions;
  readonly #memory: SegmentsInMemory;

  constructor(
    options: Omit<ReplicaStorageOptions, "journal">,
    memory = new SegmentsInMemory(),
  ) {
    const { path } = options;
    const segments = path === ":memory:" ? memory : new SegmentFiles(path);
    const all = {
      ...options,
      journal: allSteps(Journal.load({ path, segments })),
    };
    super(all);
    this.#options = all;
    this.#memory = memory;
  }

  get journal(): Journal {
    return this.#options.journal;
  }

  /** For a storage in memory: opens what a crash leaves of it. */
  restart(): TestStorage {
    loseUncommitted(this.rows);
    const options = { ...this.#options, image: committedImage(this.rows) };
    this.abandon();
    return new TestStorage(options, this.#memory.copy());
  }

  override close(): void {
    super.close();
    this.#options.journal.close();
  }

  override abandon(): void {
    super.abandon();
    this.#options.journal.abandon();
  }
}
