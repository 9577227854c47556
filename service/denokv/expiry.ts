/**
 * Deletes the expired entries of Deno KV that were written under cluster version 1. Later ones expire
 * like all keys. The leader of their group proposes commands, each of which deletes a limited number.
 * This only frees space, because reads skip such entries anyway.
 *
 * @module
 */

import { TRUSTED } from "../../store/caller.ts";
import {
  expiredRange,
  parseExpiryKey,
} from "../../proto/formats/denokv_keys.ts";
import { DkvError } from "../../base/errors.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { Mutation } from "../../store/denokv_atomic_write.ts";
import type { Key } from "../../store/command.ts";
import { rangeOf } from "../../store/range.ts";

const SWEEP_MS = 500;
/** Entries per command. */
const SLICE_ENTRIES = 250;
const SLICE_BYTES = 1024 * 1024;
/** Commands per database and sweep. */
const SLICES_MAX = 8;

interface SweptDatabase {
  readonly name: string;
  /** For the database that has the data. */
  readonly service: KeyValueService;
}

export interface SweeperOptions {
  /** The databases whose groups this node leads. */
  readonly databases: () => Iterable<SweptDatabase>;
  readonly onError: (error: unknown) => void;
}

/** Deletes expired entries regularly. */
export class ExpirySweeper {
  readonly #options: SweeperOptions;
  #timer: ReturnType<typeof setInterval> | undefined;
  #isSweeping = false;

  constructor(options: SweeperOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timer = setInterval(() => void this.#sweep(), SWEEP_MS);
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  async #sweep(): Promise<void> {
    if (this.#isSweeping) return;
    this.#isSweeping = true;
    const { databases, onError } = this.#options;
    for (const database of databases()) {
      try {
        await this.#sweepDatabase(database);
      } catch (error) {
        // The next sweep tries again.
        if (!(error instanceof DkvError && error.noEffect)) onError(error);
      }
    }
    this.#isSweeping = false;
  }

  async #sweepDatabase({ name, service }: SweptDatabase): Promise<void> {
    for (let slice = 0; slice < SLICES_MAX; slice++) {
      const nowMs = service.wallMs;
      const { entries, more } = service.listNow(
        expiredRange(name, nowMs),
        {
          caller: TRUSTED,
          revision: 0,
          limit: SLICE_ENTRIES,
          keysOnly: true,
          reverse: false,
          bytesMax: SLICE_BYTES,
        },
      );
      if (entries.length === 0) return;
      const mutations: Mutation[] = [];
      for (const { key } of entries) {
        const expired = parseExpiryKey(name, key);
        if (expired !== null) mutations.push({ type: "expire", ...expired });
        else await deleteKey(key, service);
      }
      await service.atomicWrite(
        { type: "atomicWrite", database: name, nowMs, checks: [], mutations },
        { caller: TRUSTED, timeoutMs: null },
      );
      if (!more) return;
    }
  }
}

/** Removes a key that isn't part of the index, because it would come first in each sweep. */
async function deleteKey(key: Key, service: KeyValueService): Promise<void> {
  const range = rangeOf(key);
  await service.delete(
    { type: "delete", range, returnPrevious: false },
    { caller: TRUSTED, writeId: null, timeoutMs: null },
  );
}
