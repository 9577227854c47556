/**
 * Writes and compares binary data in tests.
 *
 * @module
 */

/** Parses hexadecimal digits, which may be grouped by spaces. */
export function hex(text: string): Uint8Array<ArrayBuffer> {
  const pairs = text.replaceAll(" ", "").match(/../g) ?? [];
  return Uint8Array.from(pairs, (pair) => Number.parseInt(pair, 16));
}

/**
 * Replaces all bytes in a value by arrays, so that a `Buffer` equals a `Uint8Array`. Drops
 * undefined properties, and all properties with the name `omitted`.
 */
export function plain(value: unknown, omitted?: string): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (value instanceof Uint8Array) return Array.from(value);
  if (Array.isArray(value)) return value.map((item) => plain(item, omitted));
  const copy: Record<string, unknown> = {};
  for (const [name, member] of Object.entries(value)) {
    if (member === undefined || name === omitted) continue;
    copy[name] = plain(member, omitted);
  }
  return copy;
}
