/**
 * What the read of one doubtful record proves (`agreement.ts`): about that record, about the same
 * record under other schemas, and about the other records of its kind.
 *
 * A _kind_ is all records with the same version and the same gaps. The gaps are _uniform_ if the
 * schema treats them alike in all these records (`schema_description.ts`). `doubt_check.ts` uses
 * the proofs to read as few records as possible.
 *
 * @module
 */

import { allSteps } from "../../base/resources/scheduler.ts";
import { UNMETERED } from "../../base/resources/work.ts";
import {
  gapPathsOf,
  gapsOf,
  gapsOfKind,
  versionOfKind,
} from "../../proto/formats/index_doubt.ts";
import {
  type EntryRules,
  type PropertyPath,
  RecordFields,
} from "../../proto/formats/record_fields.ts";
import { toBytes } from "../calls/keys.ts";
import { isEqual, partAt } from "./difference.ts";
import { hasSameEntries, readWithDefaults } from "./entry_comparison.ts";
import { InvalidValueError } from "./invalid_value.ts";
import {
  decodeCurrent,
  encode,
  type ReadValue,
  type StoredJson,
  textOf,
  type ValueFormat,
} from "./schema.ts";
import { describePath } from "./schema_description.ts";

/** @internal */
export interface RecordProof {
  /**
   * - `"agrees"`: the record has the entries that its read would have.
   * - `"vouches"`: it agrees, and the schema adds no entry to any record of its kind.
   * - `"disagrees"`: the index is stale.
   * - `"invalid"`: no read returns the record, so it has no value to disagree with.
   * - `"undecided"`: the schema has thrown, perhaps only this once, and its answer matters.
   */
  readonly verdict:
    | "agrees"
    | "vouches"
    | "disagrees"
    | "invalid"
    | "undecided";
  /**
   * True if the upgrades succeed, change no entry, and remove no indexed field. Any schema, even in
   * a later release of the program, can then only fill the gaps that the store knows of.
   */
  readonly survivesUpgrades: boolean;
}

/** Reads the doubtful records of one index. @internal */
export class RecordProver {
  readonly #format: ValueFormat<unknown>;
  readonly #rules: EntryRules;
  /** By kind: the paths of its gaps, or null if the schema may treat its records differently. */
  readonly #uniformGaps = new Map<string, readonly PropertyPath[] | null>();

  constructor(format: ValueFormat<unknown>, rules: EntryRules) {
    this.#format = format;
    this.#rules = rules;
  }

  async prove(stored: StoredJson, kind: string): Promise<RecordProof> {
    const upgraded = this.#upgrade(stored, kind);
    if (upgraded === null) {
      return { verdict: "invalid", survivesUpgrades: false };
    }
    const { json, survivesUpgrades } = upgraded;
    const gaps = this.#uniformGapsOf(kind);
    let read;
    try {
      read = await readWithDefaults(json, this.#format);
    } catch (error) {
      // After any other error than InvalidValueError, the next read may succeed. That only
      // matters if the read could have other entries: because of an upgrade, or of a gap that isn't
      // uniform. A uniform gap has no default but null, and an index counts a gap as null anyway.
      const isSettled = error instanceof InvalidValueError ||
        (survivesUpgrades && gaps !== null);
      return { verdict: isSettled ? "invalid" : "undecided", survivesUpgrades };
    }
    if (!hasSameEntries(stored, { whole: read.whole, rules: this.#rules })) {
      return { verdict: "disagrees", survivesUpgrades };
    }
    const vouches = gaps !== null && !fillsAny(read, gaps);
    return { verdict: vouches ? "vouches" : "agrees", survivesUpgrades };
  }

  /** The record in the current version; null if an upgrade fails. */
  #upgrade(
    stored: StoredJson,
    kind: string,
  ): { json: StoredJson; survivesUpgrades: boolean } | null {
    const format = this.#format, rules = this.#rules;
    if (versionOfKind(kind) >= (format.upgrades?.length ?? 0)) {
      return { json: stored, survivesUpgrades: true };
    }
    const { key } = stored, options = { place: stored, format };
    let whole, value;
    try {
      whole = decodeCurrent(textOf(stored, stored.value), options);
      value = toBytes(encode(whole, options));
    } catch (error) {
      if (error instanceof InvalidValueError) return null;
      throw error;
    }
    const survivesUpgrades = hasSameEntries(stored, { whole, rules }) &&
      hasOnlyGapsOf(kind, { value, rules });
    return { json: { key, value }, survivesUpgrades };
  }

  #uniformGapsOf(kind: string): readonly PropertyPath[] | null {
    let gaps = this.#uniformGaps.get(kind);
    if (gaps === undefined) {
      const { schema } = this.#format, all = gapPathsOf(this.#rules);
      gaps = gapsOfKind(kind).map(([at, depth]) =>
        all[at]!.slice(0, depth + 1)
      );
      if (gaps.some((gap) => !describePath(schema, gap).isUniform)) gaps = null;
      this.#uniformGaps.set(kind, gaps);
    }
    return gaps;
  }
}

function hasOnlyGapsOf(
  kind: string,
  { value, rules }: { value: Uint8Array; rules: EntryRules },
): boolean {
  const record = new RecordFields([rules], UNMETERED), known = gapsOfKind(kind);
  return allSteps(record.parse(value)) === "record" &&
    allSteps(gapsOf(record, rules))
      .every((gap) => known.some((other) => isEqual(gap, other)));
}

/**
 * True if a read has filled a gap with anything but null. The record may still agree, because
 * another element of its array has that value, but the next record needn't.
 */
function fillsAny(
  { whole, added }: ReadValue,
  gaps: readonly PropertyPath[],
): boolean {
  return added.some((path) => {
    const names = path.filter((step) => typeof step === "string");
    return partAt(whole, path) !== null &&
      gaps.some((gap) => isEqual(gap, names));
  });
}
