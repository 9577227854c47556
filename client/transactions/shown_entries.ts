/**
 * The entries that the reads of a transaction have shown to its function. A collection's put looks
 * its key up here, to find out whether it saves a record that the program has read. Such a put is
 * refused if it would silently remove the record's TTL, or fields that the schema doesn't know
 * (`collections/replacement.ts`).
 *
 * @module
 */

import type { Entry } from "../calls/result.ts";

/** Beyond this size, the oldest entries are forgotten, or a long list would fill the memory. */
const SHOWN_BYTES_MAX = 32 * 1024 * 1024;
/** About the memory of an entry besides its key and value. */
const ENTRY_BYTES = 400;

/** What a key holds. @internal */
export interface Content {
  readonly value: Uint8Array;
  /** True if the key has a TTL or a lease. */
  readonly expires: boolean;
  /**
   * A schema that is known to keep all fields of the value. A put with this schema needn't look for
   * unknown fields again.
   */
  fitsSchema?: object | undefined;
}

/** @internal */
export class ShownEntries {
  /** By the name of the key, the oldest first. */
  readonly #contents = new Map<string, Content>();
  #bytes = 0;
  /** True once entries are missing here, so that any key may have been shown. */
  hasForgotten = false;

  add(name: string, entry: Entry): void {
    if (this.#contents.has(name)) return;
    const content = contentOfEntry(entry);
    this.#contents.set(name, content);
    this.#bytes += bytesOf(name, content);
    if (this.#bytes > SHOWN_BYTES_MAX) this.#forgetOlderHalf();
  }

  /** What the key held when it was first shown. */
  get(name: string): Content | undefined {
    return this.#contents.get(name);
  }

  #forgetOlderHalf(): void {
    this.hasForgotten = true;
    for (const [name, content] of this.#contents) {
      if (this.#bytes <= SHOWN_BYTES_MAX / 2) return;
      this.#contents.delete(name);
      this.#bytes -= bytesOf(name, content);
    }
  }
}

/** @internal */
export function contentOfEntry({ value, lease }: Entry): Content {
  return { value, expires: lease !== 0n, fitsSchema: undefined };
}

function bytesOf(name: string, { value }: Content): number {
  return ENTRY_BYTES + name.length + value.length;
}
