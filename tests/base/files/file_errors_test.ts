/** The errors of files name their paths. */

import { assertEquals, assertRejects, assertThrows } from "@std/assert";
import { onFile } from "../../../base/files/file_errors.ts";
import { readJson, readPieces } from "../../../base/files/files.ts";
import { scratchDirectory } from "../../../cli/backup.ts";
import { report } from "../../../cli/run.ts";
import { directoryTest } from "../../harness/needs.ts";
import { statSync } from "node:fs";

const { IsADirectory, NotFound, PermissionDenied } = Deno.errors;

function refuse(): never {
  throw new PermissionDenied("Permission denied (os error 13)");
}

Deno.test("file errors: the innermost work names its path, once", async () => {
  const { message } = await assertRejects(
    () =>
      onFile(
        "outer",
        () => Promise.resolve().then(() => onFile("inner", refuse)),
      ),
    PermissionDenied,
  );
  assertEquals(message, "Cannot use inner: Permission denied (os error 13)");
});

Deno.test("file errors: a file in a directory that may not be entered", () => {
  // Permissions don't bind root, who may run this test.
  const { readTextFileSync } = Deno;
  Deno.readTextFileSync = refuse;
  try {
    assertThrows(() => readJson("data/a"), PermissionDenied, "data/a");
  } finally {
    Deno.readTextFileSync = readTextFileSync;
  }
});

directoryTest(
  "file errors: an open file, and a temporary one",
  async (path) => {
    await assertRejects(() => readPieces(path, 1).next(), IsADirectory, path);
    const dir = `${path}/missing`;
    assertThrows(() => scratchDirectory({ dir }), NotFound, dir);
  },
);

directoryTest("file errors: those of node:fs are no defects of dkv", (path) => {
  const error = assertThrows(() => statSync(`${path}/missing`));
  const lines: string[] = [];
  report(error, "backup", { print: (line) => void lines.push(line) });
  assertEquals(lines, [`dkv: ${(error as Error).message}`]);
});
