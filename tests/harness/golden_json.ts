/**
 * Keeps generated JSON files current.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { isRewriting } from "./golden.ts";

/** Compares a file of the checkout with a value. With `REWRITE=1`, writes the file first. */
export function assertGoldenJson(path: string, value: object): void {
  const url = new URL(`../../${path}`, import.meta.url);
  const text = JSON.stringify(value);
  if (isRewriting()) Deno.writeTextFileSync(url, text);
  assertEquals(
    JSON.parse(Deno.readTextFileSync(url)),
    JSON.parse(text),
    `${path} is outdated: run this test with REWRITE=1, then deno fmt`,
  );
}
