import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { availableBytes } from "../../../cluster/disk/free_space.ts";
import { needs, tempDir } from "../../harness/needs.ts";

needs(
  ["read", "write", "statfs"],
  "free space: a directory that is gone isn't a bug of dkv",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/gone`;
    const { code } = assertThrows(() => availableBytes(path), DkvError, path);
    assertEquals(code, "DISK_FAILED");
  },
);
