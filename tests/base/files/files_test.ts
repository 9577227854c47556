/** Files and directories are on the disk when the functions that write them return. */

import { assertEquals, assertRejects, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import {
  makeDirectory,
  replaceFile,
  writeAll,
  writeText,
  writeTexts,
} from "../../../base/files/files.ts";
import { CertificateFolder } from "../../../cli/certificate_folder.ts";
import { checkConfig } from "../../../base/config.ts";
import { directoryTest } from "../../harness/needs.ts";

/** The text of a file, or the inodes in a directory by name. */
type Inode = string | Map<string, number>;
/** The text of a file, or the entries of a directory; null if its contents were never synced. */
type Tree = string | null | { [name: string]: Tree };

/** Everything at and below a path, by the number of its inode. */
function inodesIn(path: string, found = new Map<number, Inode>()) {
  const { ino, isFile } = Deno.statSync(path);
  if (isFile) return found.set(ino!, Deno.readTextFileSync(path));
  const entries = new Map<string, number>();
  for (const { name } of Deno.readDirSync(path)) {
    entries.set(name, Deno.statSync(`${path}/${name}`).ino!);
    inodesIn(`${path}/${name}`, found);
  }
  return found.set(ino!, entries);
}

function treeOf(inodes: Map<number, Inode>, number: number): Tree {
  const inode = inodes.get(number);
  if (!(inode instanceof Map)) return inode ?? null;
  return Object.fromEntries(
    inode.entries().map(([name, child]) => [name, treeOf(inodes, child)]),
  );
}

/** Asserts that a disk that keeps only what was synced has all that `write` puts below `root`. */
async function assertDurable(root: string, write: () => Promise<void>) {
  const synced = new Map<number, Inode>();
  const { prototype } = Deno.FsFile;
  const { sync, syncSync } = prototype;
  function record(this: Deno.FsFile) {
    const number = this.statSync().ino!;
    synced.set(number, inodesIn(root).get(number)!);
  }
  Object.assign(prototype, { sync: record, syncSync: record });
  try {
    await write();
  } finally {
    Object.assign(prototype, { sync, syncSync });
  }
  const number = Deno.statSync(root).ino!;
  assertEquals(treeOf(synced, number), treeOf(inodesIn(root), number));
}

directoryTest(
  "files: a streamed file in new directories survives a loss of power",
  (root) =>
    assertDurable(root, () => {
      makeDirectory(`${root}/a/b`);
      return replaceFile(
        `${root}/a/b/c`,
        (file) => writeAll(file, Uint8Array.of(65)),
      );
    }),
);

directoryTest("files: new certificates survive a loss of power", (root) => {
  const nodes = [{ id: "a", address: "127.0.0.1:1" }];
  const config = checkConfig({ cluster: "test", nodes }, "");
  const folder = new CertificateFolder(`${root}/data/certs`);
  return assertDurable(root, () => folder.init(config, undefined));
});

directoryTest(
  "files: a failed write changes no file, and leaves no draft",
  async (root) => {
    writeText(`${root}/key`, "old");
    makeDirectory(`${root}/folder`);
    const before = inodesIn(root);
    assertThrows(
      () => writeTexts(root, { key: "new", folder: "new" }),
      DkvError,
    );
    await assertRejects(
      () => replaceFile(`${root}/folder`, () => Promise.resolve()),
      DkvError,
    );
    assertEquals(inodesIn(root), before);
  },
);
