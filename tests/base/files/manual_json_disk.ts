/**
 * Small files in memory, whose writes in the background end when a test says so.
 *
 * @module
 */

import type {
  JsonDisk,
  OnDurable,
} from "../../../base/files/background_files.ts";
import type { Cancel } from "../../../base/time/clock.ts";

export class ManualJsonDisk implements JsonDisk {
  readonly #durable = new Map<string, unknown>();
  readonly #running = new Set<OnDurable>();

  readonly readJson = (path: string): unknown => this.#durable.get(path);

  readonly writeJson = (path: string, value: unknown): void => {
    this.#durable.set(path, structuredClone(value));
  };

  writeJsonLater(path: string, value: unknown, done: OnDurable): Cancel {
    const copy = structuredClone(value);
    const end = (error: unknown) => {
      if (error === null) this.writeJson(path, copy);
      done(error);
    };
    this.#running.add(end);
    return () => this.#running.delete(end);
  }

  /** Ends the oldest running write. With an error, its file stays as it was. */
  endWrite(error: unknown = null): void {
    const [end] = this.#running;
    if (end === undefined) throw new Error("No write is running");
    this.#running.delete(end);
    end(error);
  }

  /** Ends all writes, including the writes that begin meanwhile. */
  endWrites(): void {
    while (this.#running.size > 0) this.endWrite();
  }
}
