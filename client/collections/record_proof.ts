/**
 * What the read of one doubtful record proves (`agreement.ts`): about that record, about the same
 * record under other schemas, and about the other records of its kind.
 *
 * @module
 */

import {
  gapPathsOf,
  gapsOfKind,
  versionOfKind,
} from "../../proto/formats/index_doubt.ts";
import type { EntryRules } from "../../proto/formats/record_fields.ts";
import { toBytes } from "../calls/keys.ts";
import { isEqual } from "./difference.ts";
import { hasSameEntries, parseKind, readWhole } from "./entry_comparison.ts";
import { InvalidValueError } from "./invalid_value.ts";
import { decodeCurrent, encode, textOf } from "./encoding.ts";
import type { StoredJson, ValueFormat } from "./schema.ts";
import { describePath } from "./schema_description.ts";

/** Not `"null"`, because an index counts a gap as null anyway. */
const FILLING = ["default", "transform", "untrusted"];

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
  /** The results of `#mayFill`, by kind. */
  readonly #filled = new Map<string, boolean>();

  constructor(format: ValueFormat<unknown>, rules: EntryRules) {
    this.#format = format;
    this.#rules = rules;
  }

  async prove(stored: StoredJson, kind: string): Promise<RecordProof> {
    const upgrades = this.#format.upgrades?.length ?? 0;
    // A record of a newer version always disagrees if it has a gap, because an upgrade that this
    // client lacks may have renamed the field.
    if (versionOfKind(kind) > upgrades) {
      return { verdict: "disagrees", survivesUpgrades: true };
    }
    const upgraded = versionOfKind(kind) < upgrades
      ? this.#upgrade(stored, kind)
      : { json: stored, survivesUpgrades: true };
    if (upgraded === null) {
      return { verdict: "invalid", survivesUpgrades: false };
    }
    const { json, survivesUpgrades } = upgraded;
    const mayFill = this.#mayFill(kind);
    let whole;
    try {
      whole = await readWhole(json, this.#format);
    } catch (error) {
      // After any other error than InvalidValueError, the next read may succeed. That only
      // matters if the read could have other entries: because of an upgrade, or of a filled gap.
      const isSettled = error instanceof InvalidValueError ||
        (survivesUpgrades && !mayFill);
      return { verdict: isSettled ? "invalid" : "undecided", survivesUpgrades };
    }
    if (!hasSameEntries(stored, { whole, rules: this.#rules })) {
      return { verdict: "disagrees", survivesUpgrades };
    }
    return { verdict: mayFill ? "agrees" : "vouches", survivesUpgrades };
  }

  /** The record in the current version; null if an upgrade fails. */
  #upgrade(
    stored: StoredJson,
    kind: string,
  ): { json: StoredJson; survivesUpgrades: boolean } | null {
    const format = this.#format, rules = this.#rules;
    const { key } = stored, options = { place: stored, format };
    let whole, value;
    try {
      whole = decodeCurrent(textOf(stored, stored.value), options);
      value = toBytes(encode(whole, options));
    } catch (error) {
      if (error instanceof InvalidValueError) return null;
      throw error;
    }
    const known = gapsOfKind(kind), gaps = parseKind(value, rules)?.gaps;
    const survivesUpgrades = hasSameEntries(stored, { whole, rules }) &&
      !!gaps?.every((gap) => known.some((other) => isEqual(gap, other)));
    return { json: { key, value }, survivesUpgrades };
  }

  /** False if the schema is proved to fill the gaps of a kind with nothing but null. */
  #mayFill(kind: string): boolean {
    if (!this.#filled.has(kind)) {
      const paths = gapPathsOf(this.#rules), { schema } = this.#format;
      const mayFill = gapsOfKind(kind).some(([at, depth]) =>
        FILLING.includes(
          describePath(schema, paths[at]!.slice(0, depth + 1)).gap,
        )
      );
      this.#filled.set(kind, mayFill);
    }
    return this.#filled.get(kind)!;
  }
}
