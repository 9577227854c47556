import { assertEquals } from "@std/assert";
import {
  FREED_AT_ONCE_BYTES,
  freeInBackground,
} from "../../../cluster/disk/obsolete_files.ts";
import { eventually } from "../../harness/cluster.ts";
import { directoryTest } from "../../harness/needs.ts";

directoryTest(
  "obsolete files: a large file keeps a second name while it is deleted, and then loses that too",
  async (directory) => {
    const path = `${directory}/g1.db`;
    for (const [bytes, names] of [[1, 1], [FREED_AT_ONCE_BYTES + 1, 2]]) {
      Deno.writeTextFileSync(path, "");
      Deno.truncateSync(path, bytes);
      freeInBackground(path, () => {
        assertEquals(Deno.statSync(path).nlink, names);
        Deno.removeSync(path);
      });
      await eventually(
        "no file is left",
        () => [...Deno.readDirSync(directory)].length === 0,
      );
    }
  },
);
