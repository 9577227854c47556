/**
 * The lines that `dkv export` and the console write, and that `dkv import` reads.
 *
 *     {"revision":1234,"endsWithChecksum":true}
 *     {"key":"user/ann","value":"Ann"}
 *     {"key":"code","value":"42","expiresAt":"2026-12-25T10:15:00.000Z"}
 *     {"keyBase64":"/wA=","valueBase64":"AAEC"}
 *     {"closedTenant":"acme"}
 *     {"revision":1234,"crc32":2768625435}
 *
 * The first line of an export has a revision that the cluster had reached. An import into an unused
 * database continues above that revision, so that the fencing tokens of locks don't recur. The line
 * also announces the checksum, so that an import notices an export that was cut short.
 *
 * Bytes that aren't UTF-8 are encoded as base64, in a field with another name, so that an import
 * restores the same bytes. The checksum covers all lines before the last line, without the newline
 * characters.
 *
 * @module
 */

import { escaped } from "../../base/encoding/text.ts";
import { bytesField } from "../calls/result.ts";

/** A key and its value. */
export interface KeyValueRecord {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** When the key expires, as a Unix time; absent if it never does. */
  readonly expiresAtMs?: number | undefined;
}

/** Continues a CRC-32 with the UTF-8 of a text, as `node:zlib` does, which browsers lack. */
type Crc32 = (text: string, crc: number) => number;

/** Formats the lines of one export, without their newlines. An empty export has no line. */
export class ExportWriter {
  readonly #revision: number;
  readonly #crc32: Crc32;
  #crc = 0;
  #records = 0;
  #isEmpty = true;

  constructor(revision: number, crc32: Crc32) {
    this.#revision = revision;
    this.#crc32 = crc32;
  }

  /** How many records were added. */
  get records(): number {
    return this.#records;
  }

  /** True until a record or a closed name is added. */
  get isEmpty(): boolean {
    return this.#isEmpty;
  }

  /** Returns the line of a record, after the first line of the export if that is still missing. */
  add(record: KeyValueRecord): string[] {
    this.#records++;
    return this.#addLine(formatRecord(record));
  }

  /** Like `add`, for the name of an erased tenant. `prefix` is that name with its `/`. */
  addClosedTenant(prefix: Uint8Array): string[] {
    const fields = bytesField("closedTenant", prefix.subarray(0, -1));
    return this.#addLine(escaped(JSON.stringify(fields)));
  }

  #addLine(added: string): string[] {
    const lines = [added];
    if (this.#isEmpty) {
      this.#isEmpty = false;
      lines.unshift(
        JSON.stringify({ revision: this.#revision, endsWithChecksum: true }),
      );
    }
    for (const line of lines) this.#crc = this.#crc32(line, this.#crc);
    return lines;
  }

  /** Returns the last line, unless the export is empty. */
  end(): string[] {
    if (this.#isEmpty) return [];
    return [JSON.stringify({ revision: this.#revision, crc32: this.#crc })];
  }
}

/** Formats the line of a record, without the newline. */
export function formatRecord(
  { key, value, expiresAtMs }: KeyValueRecord,
): string {
  const record = {
    ...bytesField("key", key),
    ...bytesField("value", value),
    ...expiresAtMs !== undefined && { expiresAt: new Date(expiresAtMs) },
  };
  return escaped(JSON.stringify(record));
}
