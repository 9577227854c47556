/**
 * Writes small files and syncs folders durably, without blocking the thread. A serving node uses
 * these in place of the functions in `files.ts`, because a sync can take seconds on a cloud's disk.
 * They take callbacks instead of returning promises, so that the simulator can run their callers.
 *
 * @module
 */

import { rmSync } from "node:fs";
import { dirname } from "node:path";
import type { Cancel } from "../time/clock.ts";
import { jsonText, NEW_FILE, readJson, writeJson } from "./files.ts";
import { watchSync } from "./pending_syncs.ts";
import { onFile } from "./file_errors.ts";

/**
 * A callback for the end of a sync. It gets null if the data is durable, or else the error of the
 * disk.
 */
export type OnDurable = (error: unknown) => void;

/** Makes the contents of a file durable, or the names in a directory. Calls `done` later. */
export function syncLater(path: string, done: OnDurable): void {
  syncPath(path).then(() => done(null), done);
}

function syncPath(path: string): Promise<void> {
  return onFile(path, async () => {
    using file = Deno.openSync(path);
    const bytes = file.statSync().size;
    await watchSync(file.sync(), { bytes });
  });
}

/** What a {@linkcode JsonFile} needs of a disk. The simulator has its own implementation. */
export interface JsonDisk {
  readonly readJson: typeof readJson;
  readonly writeJson: typeof writeJson;
  /**
   * Like `writeJson`, in the background. Calls `done` at once or later. A cancelled write changes
   * nothing more, and doesn't call `done`. Only one write to a path may run at a time.
   */
  writeJsonLater(path: string, value: unknown, done: OnDurable): Cancel;
}

const REAL_DISK: JsonDisk = {
  readJson,
  writeJson,
  writeJsonLater(path, value, done) {
    let isWanted = true;
    const replace = async (temporary: string) => {
      try {
        const { mode } = NEW_FILE;
        Deno.writeTextFileSync(temporary, jsonText(value), { mode });
        await syncPath(temporary);
        if (!isWanted) return;
        Deno.renameSync(temporary, path);
      } catch (error) {
        if (isWanted) rmSync(temporary, { force: true });
        throw error;
      }
      await syncPath(dirname(path));
    };
    const end = (error: unknown) => isWanted && done(error);
    onFile(path, () => replace(`${path}.new`)).then(() => end(null), end);
    return () => isWanted = false;
  },
};

/** One write of a file, and the callers that wait for it. */
interface Write {
  readonly value: unknown;
  readonly waiting: OnDurable[];
}

/**
 * A small file that is replaced as a whole. After a crash, it has the last value that was reported
 * as durable, or a later one. All writes to a path must go through one object.
 *
 * One write runs at a time. Of the values that arrive meanwhile, only the last one is written.
 */
export class JsonFile {
  readonly path: string;
  readonly #disk: JsonDisk;
  #running: (Write & { cancel?: Cancel }) | null = null;
  #next: Write | null = null;

  constructor(path: string, disk = REAL_DISK) {
    this.path = path;
    this.#disk = disk;
  }

  /** True until all writes in the background have ended. */
  get isWriting(): boolean {
    return this.#running !== null || this.#next !== null;
  }

  /**
   * The contents of the file; undefined if it doesn't exist.
   *
   * @throws {DkvError} DATA_CORRUPT
   */
  read(): unknown {
    return this.#disk.readJson(this.path);
  }

  /**
   * Replaces the contents in the background. Calls `done` once this value or a later one is
   * durable, or with the error of that write, in the order of the calls. Don't change `value`
   * meanwhile.
   */
  writeLater(value: unknown, done: OnDurable): void {
    this.#next = { value, waiting: [...this.#next?.waiting ?? [], done] };
    this.#startNext();
  }

  /**
   * Replaces the contents, and blocks until they are durable. It is for the start and the end of a
   * node, and first does a {@linkcode cancel}.
   */
  writeBlocking(value: unknown): void {
    this.cancel();
    this.#disk.writeJson(this.path, value);
  }

  /** Gives up the writes in the background. Their callers aren't called. */
  cancel(): void {
    this.#running?.cancel?.();
    this.#running = this.#next = null;
  }

  #startNext(): void {
    if (this.#running !== null || this.#next === null) return;
    const write: Write & { cancel?: Cancel } = this.#running = this.#next;
    this.#next = null;
    const end = (error: unknown) => {
      this.#running = null;
      for (const done of write.waiting) done(error);
      this.#startNext();
    };
    write.cancel = this.#disk.writeJsonLater(this.path, write.value, end);
  }
}
