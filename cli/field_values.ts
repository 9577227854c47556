/**
 * Finds the fields that a command line names in stored records, and refuses a misspelled name.
 *
 * @module
 */

import { listed } from "../base/encoding/text.ts";
import {
  hasStoredValue,
  listStored,
  type StoredScanOptions,
} from "../client/admin/stored_scan.ts";
import type { Entry } from "../client/calls/result.ts";
import type { Client } from "../client/client.ts";
import { describeNames } from "../proto/formats/field_path.ts";
import { jsonTextOf, membersOf } from "../proto/formats/json_text.ts";
import type { PropertyPath } from "../proto/formats/record_fields.ts";
import { CommandError } from "./exit.ts";
import { closestName } from "./typos.ts";

/** The JSON of each field of an object, as it is stored, so that numbers keep their digits. */
export type Fields = ReadonlyMap<string, string>;

/** {@linkcode jsonAt} is recursive, so it passes at most this many arrays. */
const ARRAY_DEPTH_MAX = 100;
/** A misspelled name is compared with at most this many names of the records. */
const KNOWN_NAMES_MAX = 1000;

/** Null if the value isn't a JSON object. */
export function fieldsOfEntry({ value }: Entry): Fields | null {
  try {
    const text = jsonTextOf(value).trimStart();
    JSON.parse(text);
    return fieldsOfJson(text);
  } catch {
    return null;
  }
}

function fieldsOfJson(json: string): Fields | null {
  if (!json.startsWith("{")) return null;
  return new Map(membersOf(json).map(({ step, value }) => [`${step}`, value]));
}

/**
 * The JSON at a path; undefined if the record lacks the field. A path through an array gives an
 * array, with null for each element that lacks the field.
 */
export function jsonAt(
  fields: Fields | null,
  [name, ...rest]: PropertyPath,
): string | undefined {
  const within = (json: string | undefined, depth = 0): string | undefined => {
    if (json === undefined || rest.length === 0) return json;
    if (!json.startsWith("[")) return jsonAt(fieldsOfJson(json), rest);
    if (depth === ARRAY_DEPTH_MAX) {
      throw new CommandError(
        `${name} has more than ${ARRAY_DEPTH_MAX} levels of arrays. Name ${name} as a whole`,
      );
    }
    const found = membersOf(json).map(({ value }) => within(value, depth + 1));
    return found.some(Boolean)
      ? `[${found.map((value) => value ?? "null").join()}]`
      : undefined;
  };
  return within(fields?.get(name!));
}

/**
 * Refuses the paths that none of a scan's records has, whether or not these match. A misspelled
 * field would count as null: `stauts!=void` would match everything, and a sum would be 0.
 *
 * @throws {CommandError} unless the scan has no records at all.
 */
export async function checkFields(
  client: Client,
  { paths, ...scan }: StoredScanOptions & { paths: readonly PropertyPath[] },
): Promise<void> {
  const distinct = new Map(paths.map((path) => [path.join("."), path]));
  const all = { ...scan, conditions: [], limit: undefined };
  // The nodes usually find a value in the first record. They can't tell a stored null from a
  // missing field, so the records have to come here if a field has no other value.
  const found = await Promise.all(
    distinct.values().map((path) => hasStoredValue(client, { ...all, path })),
  );
  let missing = [...distinct.values()].filter((_, at) => !found[at]);
  if (missing.length === 0) return;
  let hasRecords = false;
  const known = new Set<string>();
  for await (const entry of listStored(client, all)) {
    const fields = fieldsOfEntry(entry);
    missing = missing.filter((path) => jsonAt(fields, path) === undefined);
    if (missing.length === 0) return;
    hasRecords ||= fields !== null;
    for (const name of fields?.keys() ?? []) {
      if (known.size < KNOWN_NAMES_MAX) known.add(name);
    }
  }
  if (!hasRecords) return;
  const meant = missing.flatMap(([first, ...rest]) => {
    const name = closestName(first!, [...known]) ?? first!;
    return name === first ? [] : describeNames([name, ...rest]);
  });
  throw new CommandError(
    `None of these records has ${listed(missing.map(describeNames))}. ` +
      (meant.length > 0
        ? `Did you mean ${listed(meant)}?`
        : "Correct the name, or leave it out; dkv list shows the records"),
  );
}
