/**
 * Writes a backup, and verifies it on the way.
 *
 * @module
 */

import { dirname } from "node:path";
import { NEW_FILE, syncDirectory, writeAll } from "../../base/files.ts";
import { randomHex } from "../../base/random.ts";
import { FrameReader } from "./frame.ts";
import { type Contents, type OnProgress, scan } from "./scan.ts";

export interface Saved extends Contents {
  readonly bytes: number;
}

type Sink = Pick<Deno.FsFile, "write">;

/** @throws {DkvError} the error of the source, or BACKUP_INVALID if its bytes are not one whole backup */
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
  await using reader = new FrameReader(written(), "The backup");
  return { ...await scan(reader, onProgress), bytes: reader.offset };
}

/**
 * Like {@linkcode copyBackup}, into a file that gets its name once it is complete and durable.
 * Only this user may read it: a backup contains all data, and the hashes of passwords.
 */
export async function saveBackup(
  chunks: AsyncIterable<Uint8Array>,
  { path, onProgress }: { path: string; onProgress?: OnProgress },
): Promise<Saved> {
  // A new name each time: two overlapping jobs must not write into one file.
  const partial = `${path}.${randomHex(4)}.partial`;
  using sink = await Deno.open(partial, NEW_FILE);
  let saved: Saved;
  try {
    saved = await copyBackup(chunks, { sink, onProgress });
    await sink.sync();
    await Deno.rename(partial, path);
  } catch (error) {
    await Deno.remove(partial);
    throw error;
  }
  syncDirectory(dirname(path));
  return saved;
}
