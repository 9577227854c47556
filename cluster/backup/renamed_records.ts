/**
 * Keeps `dkv restore --as` from breaking an index. That restore renames the keys of Deno KV, which
 * contain the name of their database. Deno KV's own values are never indexed. But a JSON object
 * that a program has put among its keys may be. Under its new name, it may come into an index that
 * has never checked it, or leave a flaw behind, because a restore derives the entries without any
 * check (`store/indexes/derivation.ts`). A _flaw_ is the mark with which an index for all tenants
 * notes old records that the index would have refused (`store/indexes/flaws.ts`).
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { isDeclaration } from "../../proto/formats/tenant.ts";
import { isWithin, type Key } from "../../store/range.ts";
import { describeIndex, quoteKey } from "../../store/indexes/entries.ts";
import { decodeDefinition } from "../../store/indexes/index_reader.ts";
import { definitionsRange } from "../../store/indexes/layout.ts";
import type { BackupVersion } from "./backup.ts";

/** All keys that a restore renames begin with this text. */
const RENAMED = "denokv";
const DEFINITIONS = definitionsRange("");

/** Sees the versions of one group, in any order. */
export class RenamedRecords {
  /** The description of an index that may cover renamed keys. */
  #index: string | null = null;
  /** A renamed key whose value looks like a JSON object. */
  #record: Key | null = null;

  /** @throws {DkvError} RESTORE_REFUSED once it has seen both such an index and such a key */
  check({ key, value }: BackupVersion, isRenamed: boolean): void {
    if (isRenamed && key.startsWith(RENAMED)) {
      const first = value.find((byte) => byte > 0x20);
      if (first === "{".charCodeAt(0)) this.#record = key;
    } else if (isWithin(DEFINITIONS, key) && value.length > 0) {
      const { index } = decodeDefinition(value);
      const overlaps = isDeclaration(index.prefix) || RENAMED.startsWith(
        index.prefix.slice(0, RENAMED.length),
      );
      if (overlaps) this.#index = describeIndex(index);
    }
    if (this.#index === null || this.#record === null) return;
    throw new DkvError(
      "RESTORE_REFUSED",
      `Another name for the database would rename ${quoteKey(this.#record)}, ` +
        `which may be in the ${this.#index}. Restore the database under its own name`,
    );
  }
}
