/**
 * The small files of a simulated data directory, for `base/files/background_files.ts`.
 *
 * @module
 */

import type { JsonDisk } from "../../base/files/background_files.ts";
import type { Process } from "./machine.ts";

/** A disk with one file, whose durable contents are a field of the machine's directory. */
export function jsonDiskOf(
  process: Process,
  field: "identity" | "peers" | "address",
): JsonDisk {
  const { directory } = process.machine;
  const writeJson = (_path: string, value: unknown) =>
    void Object.assign(directory, { [field]: structuredClone(value) });
  return {
    readJson: () => directory[field],
    writeJson,
    writeJsonLater: (path, value, done) =>
      process.syncLater(() => writeJson(path, value), done),
  };
}
