import { assert, assertEquals, assertThrows, fail } from "@std/assert";
import { existsSync } from "node:fs";
import { LIMITS } from "../../../base/limits.ts";
import { ObsoleteFiles } from "../../../cluster/disk/obsolete_files.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { eventually } from "../../harness/cluster.ts";
import { directoryTest } from "../../harness/needs.ts";
import { draftAt, finished } from "./drafts.ts";

const STEP_BYTES = LIMITS.freeStepBytes;

/** A file of some steps, which takes no space. The test can see its size after its name is gone. */
class Watched implements Disposable {
  readonly path: string;
  readonly #file: Deno.FsFile;

  constructor(path: string, steps: number) {
    this.path = path;
    this.#file = Deno.openSync(path, { create: true, write: true });
    this.#file.truncateSync(steps * STEP_BYTES);
  }

  get steps(): number {
    return this.#file.statSync().size / STEP_BYTES;
  }

  freed(): Promise<boolean> {
    return eventually(`${this.path} is freed`, () => this.steps === 0);
  }

  [Symbol.dispose](): void {
    this.#file.close();
  }
}

/**
 * Deletes one more large file, and waits until it is freed. Files are freed in order, so every
 * earlier file has then had its turn, unless that file waits for a reader.
 */
async function drain(obsolete: ObsoleteFiles, directory: string) {
  using last = new Watched(`${directory}/last`, 2);
  obsolete.remove(last.path);
  await last.freed();
}

directoryTest(
  "obsolete files: large files lose their names at once, and their space in steps with pauses",
  async (directory) => {
    using first = new Watched(`${directory}/g1.db`, 2.5);
    using second = new Watched(`${directory}/g1.db-wal`, 2);
    const sizes: number[][] = [];
    const obsolete = new ObsoleteFiles({
      availableBytes: () => Infinity,
      pause: () =>
        Promise.resolve(void sizes.push([first.steps, second.steps])),
    });
    obsolete.removeDatabase(first.path);
    assertEquals([...Deno.readDirSync(directory)], []);
    await eventually("the last pause", () => sizes.at(-1)?.[1] === 0);
    assertEquals(sizes, [[1.5, 2], [0.5, 2], [0, 2], [0, 1], [0, 0]]);
  },
);

directoryTest(
  "obsolete files: a disk that lacks space gets it back without pauses",
  async (directory) => {
    using file = new Watched(`${directory}/g1.db`, 3);
    const obsolete = new ObsoleteFiles({
      availableBytes: () => 0,
      pause: () => new Promise(() => {}),
    });
    obsolete.remove(file.path);
    await file.freed();
  },
);

directoryTest(
  "obsolete files: a file that still has a name keeps its contents",
  async (directory) => {
    using linked = new Watched(`${directory}/linked.db`, 2);
    using kept = new Watched(`${directory}/kept.db`, 2);
    const obsolete = new ObsoleteFiles({ availableBytes: () => 0 });
    Deno.linkSync(linked.path, `${directory}/second-name.db`);
    obsolete.remove(linked.path);
    assertThrows(
      () => obsolete.remove(kept.path, () => fail("no rename")),
      Error,
      "no rename",
    );
    await drain(obsolete, directory);
    assertEquals([linked.steps, kept.steps], [2, 2]);
    assert(!existsSync(linked.path));
  },
);

directoryTest(
  "obsolete files: a file keeps its contents while a worker reads it, and holds up no other file",
  async (directory) => {
    using file = new Watched(`${directory}/g1.db`, 2);
    using log = new Watched(`${directory}/g1.db-wal`, 2);
    const obsolete = new ObsoleteFiles({ availableBytes: () => 0 });
    const reading = Promise.withResolvers<void>();
    obsolete.keepFor(file.path, reading.promise);
    obsolete.removeDatabase(file.path);
    await drain(obsolete, directory);
    assertEquals([file.steps, log.steps], [2, 2]);
    reading.resolve();
    await file.freed();
    await log.freed();
  },
);

directoryTest(
  "obsolete files: a snapshot frees the file that it replaces, and its log, in steps",
  async (directory) => {
    const path = `${directory}/g1.db`;
    const obsolete = new ObsoleteFiles({ availableBytes: () => 0 });
    const rows = new SqliteRows({ path, obsolete });
    const incoming = draftAt(`${directory}/incoming.db`, path, obsolete);
    incoming.rows.save("hard", "new");
    // Without pages in the log, closing the file doesn't cut it to the size of its contents.
    rows.commits.checkpoint();
    using file = new Watched(path, 2);
    using log = new Watched(`${path}-wal`, 2);
    rows.reopen(await finished(incoming.adopt("g1")));
    assertEquals([file.steps, log.steps], [2, 2]);
    await file.freed();
    await log.freed();
    assertEquals(rows.saved("hard"), "new");
    rows.verify();
    rows.close();
  },
);
