/**
 * An archive is the table of contents of a backup file, or of a directory that
 * `dkv backup --follow` writes. Reading it verifies all checksums. Such a directory has full
 * backups, called bases, and files with incremental backups, called rounds:
 *
 * ```text
 *   000001.base       an ordinary backup
 *   000001.changes    incremental backups, each of which continues the previous backup
 *   000002.base       a later ordinary backup, which began at the same time as 000002.changes,
 *                     so the files before it can be deleted
 *   000002.changes    the incremental backups from then on
 *   000003.changes    a new file begins every two minutes, and when the command starts or stops.
 *                     Only the newest file changes: it grows, and its last append may be torn
 *                     (`changes_file.ts`)
 * ```
 *
 * Damage before the last append is an error, unless it has also destroyed all later appends. The
 * archive then ends there, with the same report as after a torn append.
 *
 * @module
 */

import type { GroupId } from "../../store/catalogue/catalogue.ts";
import { readChanges, type Tail } from "./changes_file.ts";
import {
  BackupFrameReader,
  childName,
  type GroupName,
  type Header,
  invalidBackup,
  notContinued,
  type Section,
} from "./frame.ts";
import {
  type BackupContents,
  type OnProgress,
  scan,
  type StoredSection,
} from "./scan.ts";

/**
 * Consecutive sections of a group are merged only while they began within this time. A search for a
 * point in time reads the whole timeline of one section, so a longer section would make it slow.
 */
const MERGED_MS = 5 * 60_000;

export interface ArchiveFile {
  readonly path: string;
  readonly number: number;
  readonly kind: "base" | "changes";
}

export interface ArchivedSection extends StoredSection {
  /**
   * The Unix time at which the backup with this section began. If several sections were merged, it
   * is the time of the first.
   */
  readonly beganMs: number;
  /**
   * The section has every write to its group that was acknowledged before this Unix time. The time
   * advances with each later incremental backup that finds no changes in the group.
   */
  confirmedMs: number;
}

export function archivePath(
  directory: string,
  { number, kind }: Omit<ArchiveFile, "path">,
): string {
  return `${directory}/${String(number).padStart(6, "0")}.${kind}`;
}

/** The files of a directory, oldest first. */
export function archiveFiles(directory: string): ArchiveFile[] {
  return [...Deno.readDirSync(directory)].flatMap(({ name }) => {
    const [, digits, kind] = name.match(/^(\d{6,})\.(base|changes)$/) ?? [];
    if (kind !== "base" && kind !== "changes") return [];
    const path = `${directory}/${name}`;
    return [{ path, number: Number(digits), kind } as const];
  }).sort((a, b) => a.number - b.number || a.kind.localeCompare(b.kind));
}

export class Archive {
  readonly path: string;
  /** The sections of each group, without the sections that a shard shares with its parent. */
  readonly sections = new Map<GroupId, ArchivedSection[]>();
  /**
   * For each group, the section that the next incremental backup continues. For a new shard without
   * a section of its own, it is a copy of a section of its parent.
   */
  readonly heads = new Map<GroupId, ArchivedSection>();
  readonly warnings: string[] = [];
  /** True if a file says that it lacks some or all of a group. */
  hasMissing = false;
  /** The header of the last backup that was read; null if there is none. */
  header: Header | null = null;
  /** The last append of the newest file, if that append is unfinished or torn. */
  tail: Tail | null = null;

  private constructor(path: string) {
    this.path = path;
  }

  /**
   * Reads and verifies a file, or all files of a directory from its oldest base on.
   *
   * @throws {DkvError} BACKUP_INVALID, FORMAT_UNSUPPORTED
   */
  static async read(path: string, onProgress?: OnProgress): Promise<Archive> {
    const archive = new Archive(path);
    const files = Deno.statSync(path).isDirectory
      ? archiveFiles(path)
      : [{ path, kind: "base" }];
    for (const file of files) {
      if (file.kind === "base") {
        await using reader = BackupFrameReader.open(file.path);
        archive.#add(await scan(reader, onProgress), file.path);
      } else if (archive.header !== null) {
        archive.tail = await readChanges(file.path, {
          previous: archive.header,
          isNewest: file === files.at(-1),
          onRound: (contents) => archive.#add(contents, file.path),
        });
        if (archive.tail === null) continue;
        archive.warnings.push(describeTail(file.path, archive.tail));
      }
    }
    return archive;
  }

  /**
   * The sections from which a group's states can be replayed. For a shard that was made by a split,
   * they begin with the parent's sections from before the split. Empty if the group has none of its
   * own.
   */
  historyOf(group: GroupId): ArchivedSection[] {
    const own = this.sections.get(group) ?? [];
    const parent = own[0]?.parent;
    if (parent === undefined) return own;
    return this.historyOf(parent.group)
      .filter(({ end }) => end.appliedIndex <= parent.index).concat(own);
  }

  #add(
    { header, sections, missing, warnings }: BackupContents,
    path: string,
  ): void {
    this.#checkContinues(header, path);
    // Only the first base and the incremental backups move the heads. The incremental backups
    // continue each other regardless of later bases, so that they also cover the time during which
    // a base was written.
    const movesHeads = header.isIncremental || this.header === null;
    this.header = header;
    this.warnings.push(...warnings);
    for (const stored of sections) {
      const beganMs = header.wallTimeMs;
      const section = { ...stored, beganMs, confirmedMs: beganMs };
      const own = this.sections.getOrInsert(section.group, []);
      append(own, section);
      if (movesHeads) this.#moveHead(own.at(-1)!);
    }
    this.hasMissing ||= missing.some(({ isDeleted }) => !isDeleted);
    if (!header.isIncremental) return;
    for (const absent of missing) {
      if (absent.isDeleted) this.heads.delete(absent.group);
    }
    const unreachable = new Set(missing.map(({ group }) => group));
    for (const [group, head] of this.heads) {
      if (unreachable.has(group)) continue;
      // Take the newest time even if it is earlier. If the clocks were ahead and have been
      // corrected, the maximum would keep their wrong time.
      head.confirmedMs = header.wallTimeMs;
    }
  }

  #moveHead(section: ArchivedSection): void {
    const previous = this.heads.get(section.group);
    this.heads.set(section.group, section);
    if (previous === undefined) return;
    for (const child of childrenSince(previous.end.appliedIndex, section)) {
      this.heads.getOrInsert(child.group, { ...previous, ...child });
    }
  }

  #checkContinues(header: Header, path: string): void {
    const previous = this.header;
    if (previous === null) {
      if (!header.isIncremental) return;
      throw invalidBackup(path, "has only changes: name its directory");
    }
    if (header.clusterId !== previous.clusterId) {
      throw invalidBackup(path, "is from another cluster than the other files");
    }
    if (header.round === previous.round + Number(header.isIncremental)) return;
    throw notContinued(path);
  }
}

/** Tells the operator which bytes of a file are left out. */
export function describeTail(path: string, { start, end }: Tail): string {
  return `${path} ends with unfinished changes, which are left out: bytes ${start} to ${end}`;
}

/**
 * The shards that were split off a section's shard at or after a log index. If the parent's
 * previous section ended at that index, the first sections of these shards can continue it, so that
 * they need no full copy, and every moment around the split stays restorable.
 */
export function childrenSince(index: number, section: Section): GroupName[] {
  const { splits = [] } = section;
  return splits.filter((split) => split.index >= index)
    .map((split) => childName(section, split));
}

/**
 * Adds a section to the sections of its group. If it continues the last section, the two are merged
 * to save memory: a day has 300,000 incremental backups, and a merged section adds only six offsets
 * to the `extents`, which locate its frames in the file. Sections aren't merged across a split,
 * because the child needs the parent's sections from before the split, and nothing after it.
 */
function append(sections: ArchivedSection[], next: ArchivedSection): void {
  const last = sections.at(-1);
  const continues = last?.path === next.path && last.sinceIndex !== null &&
    next.sinceIndex === last.end.appliedIndex &&
    childrenSince(last.end.appliedIndex, next).length === 0 &&
    Math.abs(next.beganMs - last.beganMs) < MERGED_MS;
  if (!continues) return void sections.push(next);
  for (const type of ["timeline", "messageLog", "versions"] as const) {
    (last.extents[type] ??= []).push(...next.extents[type] ?? []);
  }
  const { end, keys, contents, heldChild, confirmedMs } = next;
  const latest = { end, keys, contents, heldChild, confirmedMs };
  sections[sections.length - 1] = { ...last, ...latest };
}
