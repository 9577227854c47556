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
 * undefined properties.
 */
export function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return [...value];
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(
    Object.entries(value).filter(([, one]) => one !== undefined).map((
      [name, one],
    ) => [name, plain(one)]),
  );
}
