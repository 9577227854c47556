/**
 * The {@linkcode Format} through which `dkv import` reads a file, and the helpers that its three
 * implementations share: `export_lines.ts`, `json_records.ts` and `csv_records.ts`.
 *
 * @module
 */

import type { KeyValueRecord } from "../../client/admin/export_format.ts";
import { CommandError } from "../exit.ts";
import { LineError } from "../text_input.ts";

export const EMPTY_INPUT =
  "the input is empty. Has the command that wrote it failed?";
export const NUMBERING_ADVICE = "To number the records, leave out --key";

/** Where the text of a record begins. */
export interface Place {
  readonly line: number;
  /** The position among the file's records, from 1. Only if a line may have several records. */
  readonly ordinal?: number | undefined;
}

/** A key with its value. */
export interface ImportedRecord extends KeyValueRecord, Place {}

/** The error for an invalid record, which names its place. */
export function errorAt({ line, ordinal }: Place, cause: string): LineError {
  return new LineError(line, ordinal ? `${cause} (record ${ordinal})` : cause);
}

/** The first or the last line of an export. */
export interface ExportFrame {
  /** A revision that the exported cluster had reached. */
  readonly revision: number;
}

/** The line of an export with the name of an erased tenant. */
export interface ClosedName {
  /** The name with its `/`. */
  readonly closedTenant: Uint8Array;
}

/**
 * Reads the pieces of a file's text, and yields many records at a time, which is much faster than
 * one by one. It leaves out the records that begin in the first `skipped` lines.
 *
 * @throws {LineError}
 */
export type Format = (
  pieces: AsyncIterable<string>,
  skipped: number,
) => AsyncIterable<readonly (ImportedRecord | ExportFrame | ClosedName)[]>;

/** How the rows of a table get their keys: the prefix, followed by the value of a field. */
export interface KeyRule {
  readonly prefix: string;
  /** Without a field, the rows are numbered from 1. */
  readonly key?: string | undefined;
}

const encoder = new TextEncoder();

/** @throws {CommandError} for a lone surrogate, which the encoder would replace. */
export function utf8Of(text: string, name: string): Uint8Array {
  if (text.isWellFormed()) return encoder.encode(text);
  throw new CommandError(`${name} contains a lone surrogate`);
}

/** @throws {CommandError} if the row has no id, so that its key would be the prefix itself. */
export function keyOfRow(
  id: string,
  { prefix, key = "the key" }: KeyRule,
): Uint8Array {
  if (id.trim() !== "") return utf8Of(prefix + id, key);
  throw new CommandError(
    `${key} is empty, so the record has no key. ${NUMBERING_ADVICE}`,
  );
}
