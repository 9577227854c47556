/**
 * Asserts that a node has not logged something. A plain search of the log would pass for ever once
 * someone rewords the message. Prefer a metric, or another effect that the test can count.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { readdirSync } from "node:fs";
import { withoutComments } from "./imports.ts";
import { ROOT } from "./needs.ts";

/** The folders whose modules write to logs. */
const FOLDERS = ["cluster", "service", "cli", "base"] as const;

/**
 * Asserts that no line contains `text`, and that dkv still has a message with that text.
 *
 * @param text A part of a message as it stands in the code, so without the values in the message.
 */
export function assertNotLogged(lines: readonly string[], text: string): void {
  assert(isInCode(text), `dkv has no message with "${text}". Was it reworded?`);
  assertEquals(lines.filter((line) => line.includes(text)), []);
}

function isInCode(text: string): boolean {
  return FOLDERS.some((folder) =>
    readdirSync(ROOT + folder, { recursive: true, encoding: "utf8" })
      .filter((path) => path.endsWith(".ts"))
      .map((path) => Deno.readTextFileSync(`${ROOT}${folder}/${path}`))
      .some((code) => withoutComments(code).includes(text))
  );
}
