/**
 * Writes the bytes of a backup as they arrive, for `dkv backup`, and verifies them on the way
 * (`scan.ts`).
 *
 * @module
 */

import { replaceFile, writeAll } from "../../base/files/files.ts";
import { BackupFrameReader } from "./frame.ts";
import { keepOlderFile } from "./last_copy.ts";
import { type BackupContents, type OnProgress, scan } from "./scan.ts";

export interface Saved extends BackupContents {
  readonly bytes: number;
}

type Sink = Pick<Deno.FsFile, "write">;

/**
 * @throws {DkvError} the error of the source, or BACKUP_INVALID if its bytes are not one whole
 *   backup
 */
export async function copyBackup(
  chunks: AsyncIterable<Uint8Array>,
  { sink, onProgress }: { sink: Sink; onProgress?: OnProgress | undefined },
): Promise<Saved> {
  async function* written() {
    for await (const chunk of chunks) {
      await writeAll(sink, chunk);
      yield chunk;
    }
  }
  await using reader = new BackupFrameReader(written(), "The backup");
  return { ...await scan(reader, onProgress), bytes: reader.offset };
}

/**
 * Like {@linkcode copyBackup}, into a file that gets its name once it is complete and durable.
 * Only this user may read it: a backup contains all data, and the hashes of passwords.
 * An older file of that name is replaced only if that file is empty, or if the new backup is
 * complete and from the same cluster. Otherwise, the older file is renamed (`last_copy.ts`), which
 * adds to the `warnings`.
 */
export function saveBackup(
  chunks: AsyncIterable<Uint8Array>,
  { path, onProgress }: { path: string; onProgress?: OnProgress },
): Promise<Saved> {
  return replaceFile(path, async (sink) => {
    const saved = await copyBackup(chunks, { sink, onProgress });
    const warning = await keepOlderFile(path, saved);
    if (warning === null) return saved;
    return { ...saved, warnings: [...saved.warnings, warning] };
  });
}
