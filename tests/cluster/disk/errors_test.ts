import { assertEquals, assertThrows } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../../../base/errors.ts";
import { translateErrors } from "../../../cluster/disk/errors.ts";
import { needs, tempDir } from "../../harness/needs.ts";

function codeOf(run: () => unknown): string {
  return assertThrows(() => translateErrors("a.db", run), DkvError).code;
}

Deno.test("disk errors: a busy handle means a lack of descriptors, not another process", () => {
  const write = () => {
    throw new Deno.errors.Busy("file busy");
  };
  assertThrows(() => translateErrors("a.db", write), DkvError, "open files");
});

needs(
  ["read", "write"],
  "disk errors: a disk that can't be written isn't a bug of dkv",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/a.db`;
    new DatabaseSync(path).close();
    using db = new DatabaseSync(path, { readOnly: true });
    assertEquals(codeOf(() => db.exec("CREATE TABLE t (a)")), "CONFIG_INVALID");
    // The same error as for a file system that is mounted read-only.
    const open = () => new DatabaseSync(`${dir.path}/missing/a.db`);
    assertEquals(codeOf(open), "CONFIG_INVALID");
    const failing = () => {
      throw new Error("disk I/O error");
    };
    const { code } = assertThrows(
      () => translateErrors(path, failing),
      DkvError,
    );
    assertEquals(code, "DISK_FAILED");
  },
);
