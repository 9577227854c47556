/**
 * Imports the lines of an export (`client/admin/export_format.ts`), and the entries that
 * `dkv list --json` or `JSON.stringify` writes.
 *
 * A line with any other field is refused. Other stores also write `key` and `value`, but their
 * further fields say that the value is base64, or that the key expires.
 *
 * The first and the last line of an export are its _frame_. They have the revision of the cluster,
 * and the last line has a checksum.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { crc32 } from "node:zlib";
import { joinBytes } from "../../base/encoding/bytes.ts";
import { toLatin1 } from "../../base/encoding/latin1.ts";
import { shortened } from "../../base/encoding/text.ts";
import type { KeyValueRecord } from "../../client/admin/export_format.ts";
import { tenantPrefixOf } from "../../proto/formats/tenant.ts";
import { timeProblem, typedTime } from "../../proto/formats/typed_time.ts";
import { CommandError } from "../exit.ts";
import { atLine, LineError } from "../text_input.ts";
import {
  type ClosedName,
  EMPTY_INPUT,
  type ExportFrame,
  type Format,
  utf8Of,
} from "./format.ts";
import { atObject, fieldsOf, readObjects } from "./json_objects.ts";

/** The JSON of each field of a line, by name. */
type Fields = ReadonlyMap<string, string>;

const RECORD_FIELDS: ReadonlySet<string> = new Set([
  ...["key", "keyBase64", "value", "valueBase64", "expiresAt", "expiresAtMs"],
  // These only describe an entry. The target gives each key its own numbers.
  ...["createRevision", "modRevision", "version", "denoKey", "denoValue"],
]);
const FRAME_FIELDS: ReadonlySet<string> = new Set(
  ["revision", "endsWithChecksum", "crc32"],
);
const FORM =
  'A line is {"key":"…","value":"…"}, perhaps with "expiresAt". To store whole objects, pass --prefix P --key FIELD';

/** The first or the last line of an export. */
const FRAME_REGEXP =
  /^{"revision":\d+,("endsWithChecksum":true|"crc32":(\d+))}$/;
const CLOSED_NAME_REGEXP = /^{\s*"closedTenant(Base64)?"/;
const SLASH = Buffer.from("/");
const IF_EDITED = "If you have edited it, add --unverified";

/**
 * A moment of 1973. A lower `expiresAtMs` is a time in seconds, a duration, or stands for "never".
 * Taken as it is, it would drop its key as expired.
 */
const UNIX_MS_MIN = 1e11;

/** Replaces the beginning of each key. */
interface Move {
  readonly from: string;
  readonly to: string;
}

export function exportLines(
  { isUnverified, move }: { isUnverified: boolean; move?: Move | undefined },
): Format {
  const place = move === undefined ? (key: Uint8Array) => key : mover(move);
  return async function* (pieces, skipped) {
    const checksum = isUnverified ? null : new ExportChecksum();
    let lastLine = 0;
    for await (const objects of readObjects(pieces)) {
      yield objects.flatMap((object) =>
        atObject(object, () => {
          const { line, ordinal, text } = object;
          lastLine = line;
          checksum?.add(text);
          // The names are closed last, so a continued import needs the skipped names, too.
          if (line <= skipped && !CLOSED_NAME_REGEXP.test(text)) return [];
          const record = parseRecord(text);
          if ("revision" in record) return record;
          if ("closedTenant" in record) {
            const closedTenant = place(record.closedTenant);
            // Below a longer prefix, the name is no tenant.
            return isTenantPrefix(closedTenant) ? { closedTenant } : [];
          }
          return { ...record, key: place(record.key), line, ordinal };
        })
      );
    }
    // An export that fails before its first key writes nothing, and a pipe hides its exit code.
    if (lastLine === 0) throw new LineError(1, EMPTY_INPUT);
    atLine(lastLine, () => checksum?.end());
  };
}

/** Returns a function that gives a key its new prefix, and refuses a key without the old prefix. */
function mover({ from, to }: Move): (key: Uint8Array) => Uint8Array {
  const [oldPrefix, newPrefix] = [Buffer.from(from), Buffer.from(to)];
  return (key) => {
    if (oldPrefix.equals(key.subarray(0, oldPrefix.length))) {
      return joinBytes([newPrefix, key.subarray(oldPrefix.length)]);
    }
    throw new CommandError(`the key doesn't start with --old-prefix ${from}`);
  };
}

/**
 * Verifies the CRC-32 of an export, which covers the lines from its first line to its
 * last line. JSON lines from other sources lack these two lines, and aren't checked.
 */
class ExportChecksum {
  /** The checksum so far. Null before the first line of an export, and after its last line. */
  #crc: number | null = null;

  /**
   * Adds a line to the checksum. If it is the last line of an export, verifies the checksum.
   *
   * @throws {CommandError} if the export has been changed.
   */
  add(line: string): void {
    const [, field, crc] = line.match(FRAME_REGEXP) ?? [];
    if (field === undefined) {
      if (this.#crc !== null) this.#crc = crc32(line, this.#crc);
    } else if (crc === undefined) {
      this.end();
      this.#crc = crc32(line);
    } else if (Number(crc) === this.#crc) this.#crc = null;
    else throw new CommandError(`the export fails its checksum. ${IF_EDITED}`);
  }

  /** @throws {CommandError} if an export lacks its last line */
  end(): void {
    if (this.#crc === null) return;
    throw new CommandError(`the export is truncated. ${IF_EDITED}`);
  }
}

/**
 * Parses one line.
 *
 * @throws {CommandError} if the line is invalid. The caller adds the line number.
 */
export function parseRecord(
  line: string,
): KeyValueRecord | ExportFrame | ClosedName {
  const fields = fieldsOf(line);
  if (isFrame(fields)) {
    const revision = valueOf(fields, "revision");
    if (Number.isSafeInteger(revision)) return { revision: Number(revision) };
    throw new CommandError("revision is not an integer");
  }
  if (isClosedName(fields)) {
    const closedTenant = joinBytes([bytesOf(fields, "closedTenant"), SLASH]);
    if (isTenantPrefix(closedTenant)) return { closedTenant };
    throw new CommandError("closedTenant is empty, or has a /");
  }
  refuseOtherFields(fields);
  const key = bytesOf(fields, "key");
  if (key.length === 0) throw new CommandError("key is empty");
  const value = bytesOf(fields, "value");
  const expiresAtMs = expiryOf(fields);
  return expiresAtMs === null ? { key, value } : { key, value, expiresAtMs };
}

function isFrame(fields: Fields): boolean {
  return fields.has("revision") &&
    fields.keys().every((name) => FRAME_FIELDS.has(name));
}

function isClosedName(fields: Fields): boolean {
  return fields.size === 1 &&
    (fields.has("closedTenant") || fields.has("closedTenantBase64"));
}

function isTenantPrefix(bytes: Uint8Array): boolean {
  const prefix = toLatin1(bytes);
  return tenantPrefixOf(prefix) === prefix && prefix !== "";
}

/** True if an object has the form that this module reads. */
export function isExportLine(fields: Fields): boolean {
  const has = (name: string) => fields.has(name) || fields.has(`${name}Base64`);
  return isFrame(fields) ||
    (has("key") && has("value") &&
      fields.keys().every((name) => RECORD_FIELDS.has(name)));
}

function refuseOtherFields(fields: Fields): void {
  for (const name of fields.keys()) {
    if (RECORD_FIELDS.has(name)) continue;
    throw new CommandError(
      name === "lease"
        ? "the key has a lease, and the line doesn't say when it ends. Write the file with dkv export"
        : `unknown field ${shortened(JSON.stringify(name), 60)}. ${FORM}`,
    );
  }
}

/** Undefined if the line lacks the field. */
function valueOf(fields: Fields, name: string): unknown {
  const json = fields.get(name);
  return json === undefined ? undefined : JSON.parse(json);
}

function bytesOf(
  fields: Fields,
  name: "key" | "value" | "closedTenant",
): Uint8Array {
  const json = fields.get(name);
  const base64 = valueOf(fields, `${name}Base64`);
  if (json !== undefined && base64 !== undefined) {
    throw new CommandError(`has both ${name} and ${name}Base64`);
  }
  if (base64 !== undefined) {
    const bytes = Buffer.from(`${base64}`, "base64");
    if (bytes.toString("base64") === base64) return new Uint8Array(bytes);
    throw new CommandError(`${name}Base64 is not base64`);
  }
  if (json === undefined) throw new CommandError(`${name} is missing`);
  if (json.startsWith('"')) return utf8Of(JSON.parse(json), name);
  // An object or an array is stored as its text, so that its numbers keep their digits.
  if (name === "value" && /^[{[]/.test(json)) return utf8Of(json, name);
  const others = name === "value" ? ", an object or an array" : "";
  throw new CommandError(`${name} is not a string${others}`);
}

/** When the key expires, in Unix milliseconds; null if it doesn't. */
function expiryOf(fields: Fields): number | null {
  const text = valueOf(fields, "expiresAt") ?? null;
  const ms = valueOf(fields, "expiresAtMs") ?? null;
  if (text !== null && ms !== null) {
    throw new CommandError("has both expiresAt and expiresAtMs");
  }
  if (text === null) {
    if (ms === null) return null;
    if (Number.isSafeInteger(ms) && Number(ms) >= UNIX_MS_MIN) {
      return Number(ms);
    }
    throw new CommandError(
      "expiresAtMs is not a Unix time in milliseconds, such as 1798193700000",
    );
  }
  const typed = typeof text === "string" ? text : "";
  const time = typedTime(typed);
  if (time !== null) return time.getTime();
  throw new CommandError(`expiresAt ${timeProblem(typed)}`);
}
