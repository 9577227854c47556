/**
 * Some top-level fields of a few records, packed for scans (`reads/scan_batches.ts`). Each field is
 * a column, which has the JSON text of each distinct value once:
 *
 * ```text
 *   codes   │ 0 │ 1 │ 0 │ 2 │           one for each record
 *   texts   │ "open" │ "solved" │  │    a missing field is an empty text
 * ```
 *
 * As objects, the values would take several times the memory, and nobody could tell how much.
 *
 * @module
 */

import { NO_BYTES } from "../base/encoding/protobuf.ts";
import { FieldPicker } from "../proto/formats/field_picker.ts";
import { mayBeRecord } from "../proto/formats/record_fields.ts";
import { dateMsOf, PickedDate } from "../proto/formats/sortable_value.ts";

/** A code is one byte, so columns have at most this many rows. */
export const ROWS_MAX = 256;
/** About what a typed array takes besides its elements: with its own buffer, and without. */
export const ARRAY_BYTES = 200;
const VIEW_BYTES = 120;

/**
 * What the stored value of a row is. `picked`: a record, whose fields are in the columns.
 * `unreadable`: the node can't parse it, but a client may read it as a record. `noRecord`: neither.
 */
export const ROW_KINDS = { picked: 0, unreadable: 1, noRecord: 2 } as const;

/** Follows each text. Otherwise, the digits of two numbers would run together. */
const SPACE = 0x20;
/** The size of the hash table in which a writer finds repeated texts. Few texts collide in it. */
const SLOTS = 4 * ROWS_MAX;
/** From this length on, native code copies a text faster than a loop. */
const NATIVE_BYTES_MIN = 64;
/** A picker without field names. It only serves to turn JSON texts into values. */
const NO_PICKER = new FieldPicker([]);
/**
 * The text of a date is a zero byte, with which no JSON begins, and the date's Unix time. Parsing
 * a date takes longer than all the rest of a scan.
 */
const DATE = { bytes: new Uint8Array(9), textBytesMax: 64 };
const DATE_VIEW = new DataView(DATE.bytes.buffer);
const OPEN_OBJECT = 0x7b, DOLLAR = 0x24, LETTER_D = 0x64;

interface Column {
  readonly codes: Uint8Array;
  readonly texts: Uint8Array;
  /** Where each text begins, and then where another text would begin. */
  readonly starts: Uint32Array;
}

export interface FieldColumns {
  readonly names: readonly string[];
  readonly columns: readonly Column[];
  /** For each row, one of {@linkcode ROW_KINDS}. Only a picked row has fields. */
  readonly kinds: Uint8Array;
}

/** About how much memory the columns take. */
export function bytesOfColumns(
  { names, columns, kinds }: FieldColumns,
): number {
  return columns.reduce(
    (sum, { codes, texts, starts }, at) =>
      sum + 3 * VIEW_BYTES + 2 * names[at]!.length + codes.length +
      texts.length + starts.byteLength,
    2 * ARRAY_BYTES + kinds.length,
  );
}

export function hasNames(
  fields: FieldColumns,
  names: readonly string[],
): boolean {
  return names.every((name) => fields.names.includes(name));
}

/** The columns with these names, in this order. Each of them must exist. */
export function columnsNamed(
  { names: all, columns, kinds }: FieldColumns,
  names: readonly string[],
): FieldColumns {
  const named = names.map((name) => columns[all.indexOf(name)]!);
  return { names, columns: named, kinds };
}

/**
 * Makes the columns of one batch after another. It keeps its buffers, which are slow to allocate.
 */
export class FieldWriter {
  readonly #columns: ColumnWriter[] = [];
  #names: readonly string[] = [];
  #picker = NO_PICKER;
  #kinds = NO_BYTES;

  /** Begins new columns. The caller then sets each row once, in any order. */
  begin(names: readonly string[], rows: number): void {
    this.#names = names;
    this.#picker = new FieldPicker(names);
    this.#kinds = new Uint8Array(rows);
    for (let at = 0; at < names.length; at++) {
      (this.#columns[at] ??= new ColumnWriter()).begin();
    }
  }

  /** Takes a row's fields from a stored value. Returns their size. */
  pick(row: number, value: Uint8Array): number {
    const spans = this.#picker.find(value), columns = this.#columns;
    if (spans === null) {
      const { unreadable, noRecord } = ROW_KINDS;
      this.#kinds[row] = mayBeRecord(value) ? unreadable : noRecord;
      return 0;
    }
    let bytes = 0;
    for (let at = 0; at < this.#names.length; at++) {
      const start = spans[2 * at]!, end = spans[2 * at + 1]!;
      const ms = dateMsAt(value, { start, end });
      if (Number.isNaN(ms)) columns[at]!.set(row, value, start, end);
      else {
        DATE_VIEW.setFloat64(1, ms);
        columns[at]!.set(row, DATE.bytes, 0, DATE.bytes.length);
      }
      bytes += end - start;
    }
    return bytes;
  }

  /** Like {@linkcode pick}, from a row of columns with the same names in the same order. */
  copy(row: number, from: { fields: FieldColumns; row: number }): number {
    const { columns, kinds } = from.fields;
    if ((this.#kinds[row] = kinds[from.row]!) !== ROW_KINDS.picked) return 0;
    let bytes = 0;
    for (let at = 0; at < columns.length; at++) {
      const { codes, texts, starts } = columns[at]!, code = codes[from.row]!;
      const start = starts[code]!, end = starts[code + 1]! - 1;
      this.#columns[at]!.set(row, texts, start, end);
      bytes += end - start;
    }
    return bytes;
  }

  /** All columns share one buffer. */
  finish(): FieldColumns {
    const names = this.#names, kinds = this.#kinds, rows = kinds.length;
    const writers = this.#columns.slice(0, names.length), offsets = [0];
    for (const writer of writers) {
      offsets.push(offsets.at(-1)! + 4 * writer.wordsFor(rows));
    }
    const buffer = new ArrayBuffer(offsets.at(-1)!);
    const columns = writers.map((writer, at) =>
      writer.finish(buffer, { offset: offsets[at]!, rows })
    );
    return { names, columns, kinds };
  }
}

class ColumnWriter {
  readonly #codes = new Uint8Array(ROWS_MAX);
  readonly #starts = new Uint32Array(ROWS_MAX + 1);
  #texts = new Uint8Array(SLOTS);
  /** The number of texts. */
  #count = 0;
  /**
   * By the hash of a text, the code that may have this text. After a collision, a text is stored
   * again, so no choice of values can make the writer slow. A slot may be left from an earlier
   * batch, which is harmless, because `set` compares the texts.
   */
  readonly #slots = new Uint8Array(SLOTS);

  begin(): void {
    this.#count = 0;
  }

  set(row: number, bytes: Uint8Array, start: number, end: number): void {
    let hash = 0;
    for (let at = start; at < end; at++) {
      hash = Math.imul(hash ^ bytes[at]!, 0x9e3779b1);
    }
    const slot = (hash >>> 16) % SLOTS, starts = this.#starts;
    // `own` turns an offset in `bytes` into the matching offset in `#texts`, here and in `#append`.
    const code = this.#slots[slot]!, own = starts[code]! - start;
    if (code < this.#count && starts[code + 1]! - 1 - own === end) {
      const texts = this.#texts;
      let at = start;
      while (at < end && texts[own + at] === bytes[at]) at++;
      if (at === end) return void (this.#codes[row] = code);
    }
    this.#codes[row] = this.#slots[slot] = this.#count;
    this.#append(bytes, start, end);
  }

  /** The size of the column, in words of four bytes. */
  wordsFor(rows: number): number {
    const count = this.#count;
    return count + 1 + Math.ceil((rows + this.#starts[count]!) / 4);
  }

  /** Copies the column into a buffer, from an offset in bytes on. */
  finish(
    buffer: ArrayBuffer,
    { offset, rows }: { offset: number; rows: number },
  ): Column {
    const count = this.#count, textBytes = this.#starts[count]!;
    const starts = new Uint32Array(buffer, offset, count + 1);
    const codes = new Uint8Array(buffer, offset += starts.byteLength, rows);
    const texts = new Uint8Array(buffer, offset + rows, textBytes);
    starts.set(this.#starts.subarray(0, count + 1));
    codes.set(this.#codes.subarray(0, rows));
    texts.set(this.#texts.subarray(0, textBytes));
    return { codes, texts, starts };
  }

  #append(bytes: Uint8Array, start: number, end: number): void {
    const own = this.#starts[this.#count]! - start, length = own + end + 1;
    if (length > this.#texts.length) {
      const larger = new Uint8Array(2 * length);
      larger.set(this.#texts);
      this.#texts = larger;
    }
    const texts = this.#texts;
    if (end - start >= NATIVE_BYTES_MIN) {
      texts.set(bytes.subarray(start, end), own + start);
    } else for (let at = start; at < end; at++) texts[own + at] = bytes[at]!;
    texts[length - 1] = SPACE;
    this.#starts[++this.#count] = length;
  }
}

/** Reads the rows of columns. It builds each distinct value once, when a row first needs it. */
export class FieldReader {
  readonly #columns: readonly Column[];
  /** For each column, the values by their codes. */
  readonly #values: unknown[][];
  readonly #fields: unknown[];

  constructor({ columns }: FieldColumns) {
    this.#columns = columns;
    this.#values = columns.map(({ starts }) => new Array(starts.length));
    this.#fields = columns.map(() => undefined);
  }

  /**
   * The size of a picked row's fields, each multiplied by its weight. A scan estimates its work by
   * this size, and a weight is how many of its conditions and totals look at the field.
   */
  bytesAt(row: number, weights: readonly number[]): number {
    const columns = this.#columns;
    let bytes = 0;
    for (let at = 0; at < columns.length; at++) {
      const { codes, starts } = columns[at]!, code = codes[row]!;
      bytes += weights[at]! * (starts[code + 1]! - 1 - starts[code]!);
    }
    return bytes;
  }

  /** The values of a picked row. The next call overwrites the array. */
  fieldsAt(row: number): readonly unknown[] {
    const columns = this.#columns, fields = this.#fields;
    for (let at = 0; at < columns.length; at++) {
      const { codes, texts, starts } = columns[at]!, code = codes[row]!;
      const values = this.#values[at]!;
      let value = values[code];
      if (value === undefined) {
        const start = starts[code]!, end = starts[code + 1]! - 1;
        if (end > start) value = values[code] = valueAt(texts, { start, end });
      }
      fields[at] = value;
    }
    return fields;
  }
}

type TextSpan = { readonly start: number; readonly end: number };

/** NaN unless a JSON text is a date that begins as clients write dates, with `{"$d`. */
function dateMsAt(bytes: Uint8Array, span: TextSpan): number {
  const { start, end } = span;
  const mayBeDate = end > start && end - start <= DATE.textBytesMax &&
    bytes[start] === OPEN_OBJECT && bytes[start + 2] === DOLLAR &&
    bytes[start + 3] === LETTER_D;
  return mayBeDate ? dateMsOf(NO_PICKER.build(bytes, span)) : NaN;
}

function valueAt(texts: Uint8Array, span: TextSpan): unknown {
  if (texts[span.start] !== 0) return NO_PICKER.build(texts, span);
  for (let at = 1; at < DATE.bytes.length; at++) {
    DATE.bytes[at] = texts[span.start + at]!;
  }
  return new PickedDate(DATE_VIEW.getFloat64(1));
}
