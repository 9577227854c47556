/**
 * `surface.txt` lists what programs can use, so that each change to it shows in a review. After an
 * intended change, run this test with `REWRITE=1`.
 */

import { assertEquals } from "@std/assert";
import { CLIENT_ENTRIES } from "../../scripts/client_entries.ts";
import { isRewriting } from "../harness/golden.ts";
import { needs, ROOT } from "../harness/needs.ts";
import { type Declaration, exportedBy } from "./surface.ts";

const PATH = `${ROOT}tests/client/surface.txt`;

function linesFor({ kind, name, members }: Declaration): string[] {
  const lines = members.map(({ name, isMethod }) =>
    `  ${name}${isMethod ? "()" : ""}`
  );
  return [`${kind} ${name}`, ...new Set(lines.sort())];
}

needs(
  ["read"],
  "surface: the library exports what surface.txt lists",
  () => {
    const lines = [...Object.values(CLIENT_ENTRIES), "mod.ts"].flatMap((
      path,
    ) => [`# ${path}`, ...exportedBy(path).flatMap(linesFor), ""]);
    if (isRewriting()) {
      Deno.writeTextFileSync(
        PATH,
        lines.join("\n"),
      );
    }
    assertEquals(lines, Deno.readTextFileSync(PATH).split("\n"));
  },
);
