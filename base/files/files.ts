/**
 * Changes files so that a crash can't damage them. Every command creates its files and directories
 * here, so whatever a command reports as written survives a loss of power.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { existsSync, rmSync, statSync } from "node:fs";
import { basename, dirname } from "node:path";
import { DkvError, MAJORITY_WARNING } from "../errors.ts";
import { randomHex } from "../random.ts";
import { onFile } from "./file_errors.ts";

/** Creates a file that only this user may read. */
export const NEW_FILE = { createNew: true, write: true, mode: 0o600 } as const;
/** The mode of a directory that only this user may enter. */
export const DIRECTORY_MODE = 0o700;

/** The contents of a file in UTF-8. */
export function readText(path: string): string {
  return onFile(path, () => Deno.readTextFileSync(path));
}

/**
 * The contents of a file; undefined if it doesn't exist.
 *
 * @throws {DkvError} DATA_CORRUPT
 */
export function readJson(path: string): unknown {
  let text: string;
  try {
    text = readText(path);
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return undefined;
    throw error;
  }
  try {
    return JSON.parse(text) as unknown;
  } catch (cause) {
    throw damaged(path, "it is not JSON", { cause });
  }
}

/**
 * The part of a zod schema that {@linkcode checked} uses. This module doesn't import zod's type,
 * because the command in the npm package includes this module and is built without zod.
 */
interface Schema<T> {
  safeParse(json: unknown):
    | { success: true; data: T }
    | { success: false; error: { issues: { path: PropertyKey[] }[] } };
}

/**
 * Returns the parsed contents of the file at `path`, after checking them against a schema.
 *
 * @throws {DkvError} DATA_CORRUPT if the contents don't match the schema
 */
export function checked<T>(path: string, json: unknown, schema: Schema<T>): T {
  const result = schema.safeParse(json);
  if (result.success) return result.data;
  const field = result.error.issues[0]!.path.join(".") || "content";
  throw damaged(path, `its ${field} is missing or invalid`);
}

/** Like {@linkcode writeText}, for a value as indented JSON. */
export function writeJson(path: string, value: unknown): void {
  writeText(path, jsonText(value));
}

/** A value as indented JSON, with a line break at the end. */
export function jsonText(value: unknown): string {
  return `${JSON.stringify(value, null, 2)}\n`;
}

/** Like {@linkcode writeTexts}, for one file. */
export function writeText(path: string, text: string): void {
  writeTexts(dirname(path), { [basename(path)]: text });
}

/**
 * Durably creates or replaces files that only this user may read. `texts` has their contents by
 * name. After a crash, each file has either its old or its new contents. The files are replaced in
 * their order once all are written, so a full disk can't separate a certificate from its key.
 *
 * @throws {DkvError} CONFIG_INVALID if a name belongs to anything but a regular file
 */
export function writeTexts(
  directory: string,
  texts: Readonly<Record<string, string>>,
): void {
  const paths: string[] = [];
  try {
    for (const [name, text] of Object.entries(texts)) {
      const path = `${directory}/${name}`;
      checkReplaceable(path);
      paths.push(path);
      const { mode } = NEW_FILE;
      onFile(path, () => Deno.writeTextFileSync(`${path}.new`, text, { mode }));
      syncFile(`${path}.new`);
    }
    for (const path of paths) Deno.renameSync(`${path}.new`, path);
  } catch (error) {
    for (const path of paths) rmSync(`${path}.new`, { force: true });
    throw error;
  }
  syncDirectory(directory);
}

/** Without this check, a rename would replace a device such as `/dev/null`, or a named pipe. */
function checkReplaceable(path: string): void {
  if (statSync(path, { throwIfNoEntry: false })?.isFile() ?? true) return;
  throw new DkvError(
    "CONFIG_INVALID",
    `Cannot write ${path}: it is not a regular file`,
  );
}

/**
 * Durably creates a directory and its missing parents, which only this user may enter. Does nothing
 * if the directory exists.
 *
 * The name of a directory belongs to its parent, which Deno's permissions may hide. Then only the
 * new directory is synced, with which ext4 and XFS also save its name.
 */
export function makeDirectory(directory: string): void {
  const changed = new Set<string>();
  let path = directory;
  while (path !== dirname(path) && mayRead(path) && !existsSync(path)) {
    changed.add(path).add(dirname(path));
    path = dirname(path);
  }
  Deno.mkdirSync(directory, { recursive: true, mode: DIRECTORY_MODE });
  changed.values().filter(mayRead).forEach(syncDirectory);
}

function mayRead(path: string): boolean {
  return Deno.permissions.querySync({ name: "read", path }).state === "granted";
}

/** The error for a file with unexpected contents. */
export function damaged(
  path: string,
  how: string,
  options?: ErrorOptions,
): DkvError {
  return new DkvError(
    "DATA_CORRUPT",
    `${path} is damaged: ${how}. Move the data directory away, but keep it, and start the node again. ${MAJORITY_WARNING}`,
    options,
  );
}

/**
 * Creates or replaces a file that only this user may read. `write` fills a temporary file, which is
 * renamed to `path` once it is complete and durable. So a crash never leaves half a file there.
 *
 * @throws {DkvError} CONFIG_INVALID if the path belongs to anything but a regular file
 */
export async function replaceFile<Result>(
  path: string,
  write: (file: Deno.FsFile) => Promise<Result>,
): Promise<Result> {
  checkReplaceable(path);
  // The temporary name is random, so that two overlapping calls don't write into the same file.
  const partial = `${path}.${randomHex(4)}.partial`;
  using file = await onFile(path, () => Deno.open(partial, NEW_FILE));
  let result: Result;
  try {
    result = await onFile(path, () => write(file));
    await onFile(path, () => file.sync());
    await Deno.rename(partial, path);
  } catch (error) {
    await Deno.remove(partial);
    throw error;
  }
  syncDirectory(dirname(path));
  return result;
}

/** Gives a file another name in its directory, durably. */
export function renameFile(path: string, newPath: string): void {
  Deno.renameSync(path, newPath);
  syncDirectory(dirname(newPath));
}

/** Makes the contents of a file durable. */
export function syncFile(path: string): void {
  onFile(path, () => {
    using file = Deno.openSync(path, { read: true, write: true });
    file.syncSync();
  });
}

/**
 * Makes created, renamed and removed files durable. Syncing a file only syncs its contents: its
 * name belongs to the directory.
 */
export function syncDirectory(directory: string): void {
  onFile(directory, () => {
    using file = Deno.openSync(directory);
    file.syncSync();
  });
}

/** Recognizes a full disk: ENOSPC or EDQUOT. Deno has no error class for them. */
export function isNoSpace(error: unknown): boolean {
  const { code, message } = error as { code?: string; message?: string };
  return code === "ENOSPC" || code === "EDQUOT" ||
    /os error (28|122)/.test(message ?? "");
}

/** Runs a function that writes. Returns false if the disk is full. */
export function unlessFull(write: () => void): boolean {
  try {
    write();
    return true;
  } catch (error) {
    if (isNoSpace(error)) return false;
    throw error;
  }
}

/**
 * The first bytes of a file, padded with zeros if the file is shorter. All zeros if the path isn't
 * a regular file.
 */
export function headOf(path: string, bytes: number): Buffer {
  const head = Buffer.alloc(bytes);
  if (!statSync(path, { throwIfNoEntry: false })?.isFile()) return head;
  using file = Deno.openSync(path);
  onFile(path, () => file.readSync(head));
  return head;
}

/** Reads a file, or its bytes from `start` to `end`, in new buffers of at most `pieceBytes`. */
export async function* readPieces(
  path: string,
  pieceBytes: number,
  { start = 0, end = Infinity } = {},
): AsyncGenerator<Uint8Array> {
  using file = onFile(path, () => Deno.openSync(path));
  if (start > 0) onFile(path, () => file.seekSync(start, Deno.SeekMode.Start));
  for (let at = start; at < end;) {
    const piece = new Uint8Array(Math.min(pieceBytes, end - at));
    const length = await onFile(path, () => file.read(piece));
    if (length === null) return;
    at += length;
    yield piece.subarray(0, length);
  }
}

/**
 * Writes a scratch file, without a sync. With a stream, `Deno.writeFile` of Deno 2.9.11 may succeed
 * although the disk is full.
 */
export async function writePieces(
  path: string,
  pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
): Promise<void> {
  using file = onFile(path, () => Deno.openSync(path, NEW_FILE));
  for await (const piece of pieces) {
    await onFile(path, () => writeAll(file, piece));
  }
}

export async function writeAll(
  sink: Pick<Deno.FsFile, "write">,
  bytes: Uint8Array,
): Promise<void> {
  for (let at = 0; at < bytes.length;) {
    at += await sink.write(bytes.subarray(at));
  }
}
