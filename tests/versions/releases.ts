/**
 * A stand-in for the next release: a copy of this code that also supports the next cluster version.
 *
 * @module
 */

import { assertNotEquals } from "@std/assert";
import { cpSync } from "node:fs";
import { CLUSTER_VERSION_MAX, RELEASE } from "../../base/version.ts";
import { ROOT } from "../harness/needs.ts";

/** The entries of the repository that a node doesn't need. */
const UNUSED_REGEXP = /^(\..*|data|dist|docs|examples|node_modules|tests)$/;

/** Writes it to an existing directory. */
export function writeNextRelease(directory: string): void {
  for (const { name } of Deno.readDirSync(ROOT)) {
    if (UNUSED_REGEXP.test(name)) continue;
    cpSync(ROOT + name, `${directory}/${name}`, { recursive: true });
  }
  const path = `${directory}/base/version.ts`;
  const source = Deno.readTextFileSync(path);
  const raised = source.replace(
    /(CLUSTER_VERSION_MAX =) \w+/,
    `$1 ${CLUSTER_VERSION_MAX + 1}`,
  );
  assertNotEquals(raised, source);
  Deno.writeTextFileSync(path, raised);
  const manifest = Deno.readTextFileSync(`${ROOT}deno.json`);
  Deno.writeTextFileSync(
    `${directory}/deno.json`,
    manifest.replace(`"${RELEASE}"`, '"99.0.0"'),
  );
}
