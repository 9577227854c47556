/**
 * An item (`layer.ts`) in a leaf of a run. It begins with its flags and its newest version. An item
 * with a history goes on with its other versions, and then with the references to its chunks.
 *
 * @module
 */

import type { Key } from "../range.ts";
import { ByteReader, ByteWriter } from "./buffers.ts";
import {
  addedKeysOf,
  type Chunk,
  EXISTED,
  EXISTS,
  isEffective,
  type Item,
  type IteratorOptions,
  type VersionList,
} from "./layer.ts";
import type { PageBatch, PageFile } from "./page_file.ts";
import { isPut, readVersion, type Version, writeVersion } from "./version.ts";

/** A flag next to `EXISTS` and `EXISTED`. */
const HAS_HISTORY = 4;

/** The contents of an item that a merge writes. `versions` isn't empty. */
export interface NewItem extends VersionList {
  readonly existed: boolean;
}

export function writeItem(
  writer: ByteWriter,
  { existed, versions, chunks }: NewItem,
): void {
  const newest = versions[0]!;
  const hasHistory = versions.length + chunks.length > 1;
  writer.varint(
    (isPut(newest) ? EXISTS : 0) | (existed ? EXISTED : 0) |
      (hasHistory ? HAS_HISTORY : 0),
  );
  writeVersion(writer, newest);
  if (!hasHistory) return;
  writer.varint(versions.length);
  for (let at = 1; at < versions.length; at++) {
    writeVersion(writer, versions[at]!);
  }
  writer.varint(chunks.length);
  for (const { page, count, oldestRevision } of chunks) {
    writer.varint(page);
    writer.varint(count);
    writer.varint(oldestRevision);
  }
}

/** Like `addedKeysOf`, without decoding the item. */
export function readAddedKeys(item: ByteReader): number {
  return addedKeysOf(item.varint());
}

/** True if an iterator selects an item, without decoding the item. */
export function isSelected(
  item: ByteReader,
  options: IteratorOptions,
): boolean {
  const flags = item.varint();
  return options.withPresent && isEffective(flags) ||
    item.varint() >= options.changedFrom;
}

export function writeChunk(
  batch: PageBatch,
  versions: readonly Version[],
): Chunk {
  const writer = new ByteWriter();
  for (const version of versions) writeVersion(writer, version);
  return {
    page: batch.add(writer.written()),
    count: versions.length,
    oldestRevision: versions.at(-1)!.modRevision,
  };
}

export function readChunk(
  file: PageFile,
  { page }: Chunk,
  key: Key,
): Version[] {
  const reader = new ByteReader(file.read(page, "leaf"));
  const versions: Version[] = [];
  while (reader.hasMore) versions.push(readVersion(reader, key));
  return versions;
}

export class StoredItem implements Item {
  readonly key: Key;
  readonly existed: boolean;
  readonly exists: boolean;
  readonly newest: Version;
  readonly #file: PageFile;
  /** Stands after the newest version; null if the item has no other. */
  readonly #history: ByteReader | null;

  constructor(file: PageFile, key: Key, value: ByteReader) {
    const flags = value.varint();
    this.key = key;
    this.existed = (flags & EXISTED) !== 0;
    this.exists = (flags & EXISTS) !== 0;
    this.newest = readVersion(value, key);
    this.#file = file;
    this.#history = flags & HAS_HISTORY ? value : null;
  }

  at(revision: number): Version | null {
    if (this.newest.modRevision <= revision) return this.newest;
    const isOldEnough = ({ modRevision }: Version) => modRevision <= revision;
    const { versions, chunks } = this.list();
    const inline = versions.find(isOldEnough);
    if (inline !== undefined) return inline;
    const chunk = chunks.find(({ oldestRevision }) =>
      oldestRevision <= revision
    );
    return chunk
      ? readChunk(this.#file, chunk, this.key).find(isOldEnough)!
      : null;
  }

  *since(revision: number): Iterable<Version> {
    const isNewEnough = ({ modRevision }: Version) => modRevision >= revision;
    if (!isNewEnough(this.newest)) return;
    const { versions, chunks } = this.list();
    for (let at = chunks.length - 1; at >= 0; at--) {
      const nextRevision = chunks[at - 1]?.oldestRevision ??
        versions.at(-1)!.modRevision;
      if (nextRevision <= revision) continue;
      yield* readChunk(this.#file, chunks[at]!, this.key).filter(isNewEnough)
        .reverse();
    }
    yield* versions.filter(isNewEnough).reverse();
  }

  list(): VersionList {
    const versions = [this.newest];
    const chunks: Chunk[] = [];
    if (this.#history === null) return { versions, chunks };
    const reader = new ByteReader(this.#history.data, this.#history.at);
    for (const count = reader.varint(); versions.length < count;) {
      versions.push(readVersion(reader, this.key));
    }
    for (const count = reader.varint(); chunks.length < count;) {
      chunks.push({
        page: reader.varint(),
        count: reader.varint(),
        oldestRevision: reader.varint(),
      });
    }
    return { versions, chunks };
  }
}
