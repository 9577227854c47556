import { assertEquals, assertRejects, assertStringIncludes } from "@std/assert";
import {
  copyFileSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from "node:fs";
import { keepOlderFile } from "../../../cluster/backup/last_copy.ts";
import { saveBackup } from "../../../cluster/backup/save.ts";
import { headerOf } from "../../../cluster/backup/scan.ts";
import { directoryTest } from "../../harness/needs.ts";

/** The frozen backups of two releases, which come from different clusters. */
const [FIRST, SECOND] = ["0.3.0", "0.4.0"].map((release) =>
  `${import.meta.dirname}/../../versions/${release}/all.backup`
) as [string, string];

const LOST_SHARD = {
  group: "g1",
  name: "orders",
  isDeleted: false,
  reason: "",
};

function save(source: string, path: string, bytes = Infinity) {
  const chunk = new Uint8Array(readFileSync(source)).slice(0, bytes);
  return saveBackup(new Blob([chunk]).stream(), { path });
}

directoryTest(
  "backup/last_copy: a backup replaces only its own cluster's file",
  async (directory) => {
    const path = `${directory}/all`,
      names = () => readdirSync(directory).sort();
    const [first, second] = await Promise.all(
      [FIRST, SECOND].map(async (file) =>
        `all.${(await headerOf(file)).clusterId}`
      ),
    );
    writeFileSync(path, "");
    await save(FIRST, path);
    await save(FIRST, path);
    await assertRejects(() => save(SECOND, path, 5000), Error, "truncated");
    assertEquals(names(), ["all"]);

    assertStringIncludes((await save(SECOND, path)).warnings.at(-1)!, first!);
    assertEquals(readFileSync(`${directory}/${first}`), readFileSync(FIRST));
    assertEquals(readFileSync(path), readFileSync(SECOND));
    await save(FIRST, path);
    await save(SECOND, path);
    assertEquals(names(), ["all", first, `${first}.2`, second].sort());
  },
);

directoryTest(
  "backup/last_copy: a file that is no backup is kept",
  async (directory) => {
    const path = `${directory}/app.db`;
    writeFileSync(path, "SQLite format 3");
    await save(FIRST, path);
    assertEquals(readFileSync(`${path}.unknown`, "utf8"), "SQLite format 3");
  },
);

directoryTest(
  "backup/last_copy: a backup that lacks a shard replaces nothing",
  async (directory) => {
    const path = `${directory}/all`, header = await headerOf(FIRST);
    copyFileSync(FIRST, path);
    await keepOlderFile(path, {
      header,
      missing: [LOST_SHARD],
    });
    assertEquals(readdirSync(directory), [`all.${header.clusterId}`]);
  },
);
