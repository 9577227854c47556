/**
 * The file or pipe that `dkv import` reads, and the progress of its import in FILE.progress.
 *
 * @module
 */

import { onFile } from "../../base/files/file_errors.ts";
import { readPieces, replaceFile, writeAll } from "../../base/files/files.ts";
import { KIB } from "../../base/limits.ts";
import { CommandError, UsageError } from "../exit.ts";
import { isPipe, openFile, streamOf } from "../input.ts";
import { systemTempDirectory } from "../installation.ts";
import { inFile, readText } from "../text_input.ts";
import type { Format, ImportedRecord } from "./format.ts";

/** How often the progress of an import is saved. */
const SAVE_MS = 1000;
const READ_BYTES = 64 * KIB;

/** The content of FILE.progress. */
interface Progress extends FileVersion {
  /** All lines up to this line are imported. */
  readonly line: number;
  /** The cluster and database into which the lines were imported, and the options for reading. */
  readonly target: string | undefined;
}

/** Size and modification time show whether a file has changed. */
interface FileVersion {
  readonly bytes: number;
  readonly modifiedMs: number;
}

/** The file or stream to import, and the progress made. */
export class ImportSource {
  readonly path: string;
  readonly #format: Format;
  readonly #encoding: string;
  /** Null for a pipe. */
  readonly #file: FileVersion | null;
  /**
   * For a pipe: a temporary copy of its contents. The input is read twice, to validate and to
   * import it, and a pipe can be read only once.
   */
  #copy: Deno.FsFile | null = null;
  /** The number of lines at the beginning that are not imported. */
  readonly #skipped: number;
  /** All lines up to this line are imported; 0 if none are. */
  doneLine = 0;
  /**
   * The records of all lines up to this line have been passed to `take`, but may not be written
   * yet. A line can have several records, so it only counts once a record of a later line comes.
   */
  takenLine = 0;
  /** The revision of the exported cluster; 0 if the lines read so far don't contain it. */
  revision = 0;
  /** The prefixes of the export's closed tenants, as far as the lines have been read. */
  closedTenants: Uint8Array[] = [];
  #target: string | undefined;
  #readBytes = 0;
  #savedMs = performance.now();
  /** False once saving the progress has failed, or once the import is complete. */
  #savesProgress = true;

  /** @throws {UsageError | CommandError} if the options don't fit the file. */
  constructor(
    path: string,
    { isResumed, skipped, format, encoding = "utf-8" }: {
      isResumed: boolean;
      skipped: number | undefined;
      format: Format;
      encoding?: string | undefined;
    },
  ) {
    if (skipped !== undefined && isResumed) {
      throw new UsageError("import takes --resume or --skip-lines, not both");
    }
    this.#file = isPipe(path) ? null : versionOf(path);
    if (this.#file === null && isResumed) {
      throw new UsageError(`import ${path} takes --skip-lines N, not --resume`);
    }
    this.path = path;
    this.#format = format;
    this.#encoding = encoding;
    this.#skipped = skipped ?? 0;
    if (!isResumed) return;
    const { line, target, bytes, modifiedMs } = readProgress(path);
    if (bytes !== this.#file?.bytes || modifiedMs !== this.#file.modifiedMs) {
      throw new CommandError(
        `${path} has changed since its import was interrupted at line ${line}`,
      );
    }
    this.#skipped = this.doneLine = line;
    this.#target = target;
  }

  /**
   * Notes where the records go.
   *
   * @throws {CommandError} if an import is resumed with another target, where the rest of the file
   *   could overwrite unrelated data.
   */
  setTarget(target: string): void {
    if ((this.#target ??= target) === target) return;
    throw new CommandError(
      `The start of ${this.path} was imported into ${this.#target}, not into ${target}. ` +
        "Resume with the options of the first command",
    );
  }

  /** True if an earlier command may have imported the beginning. */
  get isContinued(): boolean {
    return this.#skipped > 0;
  }

  /** The fraction of the file that was read, from 0 to 1; null for a pipe. */
  get fraction(): number | null {
    return this.#file === null ? null : this.#readBytes / this.#file.bytes;
  }

  /**
   * Calls `take` with every record, until the signal is aborted.
   *
   * @throws {CommandError} with the path and number of an invalid line.
   */
  each(
    signal: AbortSignal,
    take: (record: ImportedRecord) => Promise<void> | void,
  ): Promise<void> {
    return inFile(this.path, async () => {
      const text = readText(this.#bytes(), this.#encoding);
      const batches = this.#format(text, this.#skipped);
      let lastLine = this.takenLine = 0;
      this.closedTenants = [];
      for await (const records of batches) {
        for (const record of records) {
          if ("revision" in record) this.revision = record.revision;
          else if ("closedTenant" in record) {
            this.closedTenants.push(record.closedTenant);
          } else {
            lastLine = record.line;
            this.takenLine = lastLine - 1;
            if (signal.aborted) return;
            // `await` only when needed: for most records, `take` doesn't return a promise.
            const taken = take(record);
            if (taken) await taken;
          }
        }
        if (signal.aborted) return;
      }
      this.takenLine = lastLine;
    });
  }

  async *#bytes(): AsyncGenerator<Uint8Array> {
    const chunks = this.#file === null
      ? this.#copy?.readable ?? this.#readAndCopy()
      : readPieces(this.path, READ_BYTES);
    this.#readBytes = 0;
    for await (const chunk of chunks) {
      this.#readBytes += chunk.length;
      yield chunk;
    }
  }

  /**
   * Reads a pipe, and copies it to a temporary file. The file is deleted at once and stays open, so
   * it disappears with the process, however that ends.
   */
  async *#readAndCopy(): AsyncGenerator<Uint8Array> {
    const path = onFile(
      systemTempDirectory(),
      () => Deno.makeTempFileSync({ prefix: "dkv-import-" }),
    );
    using sink = Deno.openSync(path, { write: true });
    this.#copy = Deno.openSync(path);
    Deno.removeSync(path);
    for await (const piece of streamOf(this.path)) {
      await onFile(path, () => writeAll(sink, piece));
      yield piece;
    }
  }

  /**
   * Records that all lines up to this line are imported, and saves the progress from time to time.
   */
  async done(line: number): Promise<void> {
    this.doneLine = line;
    if (performance.now() - this.#savedMs >= SAVE_MS) await this.save();
  }

  async save(): Promise<void> {
    if (this.#file === null || !this.#savesProgress || this.doneLine === 0) {
      return;
    }
    this.#savedMs = performance.now();
    const saved = { line: this.doneLine, ...this.#file, target: this.#target };
    const bytes = new TextEncoder().encode(JSON.stringify(saved));
    try {
      await replaceFile(
        `${this.path}.progress`,
        (file) => writeAll(file, bytes),
      );
    } catch {
      // For example, the directory is read-only. The import itself can continue.
      this.#savesProgress = false;
    }
  }

  /** Tells the user how to continue after an interruption. */
  hint(): string {
    const line = Math.max(this.doneLine, this.#skipped);
    const option =
      this.#file !== null && this.#savesProgress && this.doneLine > 0
        ? "--resume"
        : `--skip-lines ${line}`;
    return `imported up to line ${line}, and later lines may be imported, too; to continue, repeat the command with ${option}`;
  }

  /** Deletes FILE.progress after a complete import. */
  async removeProgress(): Promise<void> {
    if (this.#file === null) return;
    this.#savesProgress = false;
    // The file may not exist, because a short import never saves its progress.
    await Deno.remove(`${this.path}.progress`).catch(() => {});
  }
}

function versionOf(path: string): FileVersion {
  using file = openFile(path);
  const { size: bytes, mtime } = file.statSync();
  return { bytes, modifiedMs: mtime?.getTime() ?? 0 };
}

function readProgress(path: string): Progress {
  const name = `${path}.progress`;
  try {
    const progress = JSON.parse(Deno.readTextFileSync(name));
    const { line, bytes, modifiedMs } = progress as Record<string, unknown>;
    const isWhole = [line, bytes, modifiedMs].every(Number.isFinite);
    if (isWhole) return progress as Progress;
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) {
      throw new CommandError(`Nothing to resume: ${name} does not exist`);
    }
    if (!(error instanceof SyntaxError)) throw error;
  }
  throw new CommandError(`Nothing to resume: ${name} is invalid`);
}
