import { assertEquals } from "@std/assert";
import { crc32 } from "node:zlib";
import { offlineBackup } from "../../backup/offline.ts";
import { openBackup } from "../../backup/open.ts";
import { saveBackup } from "../../backup/save.ts";
import { KINDS } from "../harness/kinds.ts";
import { needs, tempDir } from "../harness/needs.ts";
import { unpack } from "../versions/fixture.ts";
import { savedKeys } from "./contents.ts";

needs(
  ["read", "write"],
  "backup/offline: reads the files and the journal of a killed node of 0.1.0",
  async () => {
    await using dir = await tempDir();
    const [data, path] = [`${dir.path}/data`, `${dir.path}/file`];
    unpack("0.1.0", data);
    await saveBackup(offlineBackup([data], dir.path), { path });
    const { users, warnings } = await openBackup(path);
    assertEquals(warnings, []);
    assertEquals(users.map(({ name }) => name).sort(), [
      "ann",
      "app",
      "reader",
      "root",
    ]);
    const keys = await savedKeys(path);
    for (const { name } of KINDS) {
      assertEquals(parseInt(keys[name]!["d/1"]!), crc32("SIGKILL"), name);
    }
  },
);
