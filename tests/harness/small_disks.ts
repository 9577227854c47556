/**
 * Small in-memory file systems, one for each node, for tests of full disks. They need permission to
 * mount, which usually only root has; see {@linkcode mayMount}.
 *
 * ```text
 *   directory/node1   tmpfs of a fixed size
 *     data            the data directory of the node
 *     ballast         a file that fills the disk, except for the requested free space
 * ```
 *
 * @module
 */

import { assert } from "@std/assert";
import { rmSync, statfsSync } from "node:fs";
import { isNoSpace } from "../../base/files/files.ts";
import { TestCluster, type TestClusterOptions, withOutput } from "./cluster.ts";
import { CLUSTER_NEEDS, has, needs, ROOT, tempDir } from "./needs.ts";

const MIB = 1024 * 1024;

function run(command: string, args: readonly string[]): boolean {
  const { success } = new Deno.Command(command, {
    args: [...args],
    stdout: "null",
    stderr: "null",
  }).outputSync();
  return success;
}

function mount(path: string, sizeBytes: number): boolean {
  Deno.mkdirSync(path, { recursive: true });
  const options = `size=${sizeBytes},mode=0700`;
  return run("mount", ["-t", "tmpfs", "-o", options, "tmpfs", path]);
}

/** Returns true if mounting is possible, by trying it. */
export function mayMount(): boolean {
  if (!has(["read", "write", "mount"])) return false;
  const path = `${ROOT}.tmp/may-mount-${crypto.randomUUID()}`;
  try {
    return mount(path, MIB) && run("umount", [path]);
  } finally {
    Deno.removeSync(path);
  }
}

/**
 * Registers a test with a cluster whose nodes have disks of `diskBytes`. It is ignored if mounting
 * fails.
 */
export function smallDisksTest(
  name: string,
  { diskBytes, ...options }: TestClusterOptions & {
    readonly diskBytes: number;
  },
  fn: (cluster: TestCluster, disks: SmallDisks) => Promise<void>,
): void {
  if (!mayMount()) {
    return Deno.test.ignore(
      `${name} (ignored: needs permission to mount)`,
      () => {},
    );
  }
  needs(CLUSTER_NEEDS, name, async () => {
    await using dir = await tempDir();
    const ids = Array.from(
      { length: options.nodes ?? 3 },
      (_, at) => `node${at + 1}`,
    );
    using disks = new SmallDisks(dir.path, { ids, bytes: diskBytes });
    await using cluster = await TestCluster.start({
      ...options,
      dataDir: (id) => disks.dataDir(id),
    });
    await fn(cluster, disks).catch((error) => {
      throw withOutput(error, cluster);
    });
  });
}

export class SmallDisks implements Disposable {
  readonly #directory: string;
  readonly #ids: readonly string[];

  /** Mounts a file system of `bytes` for each node, in `directory`. */
  constructor(
    directory: string,
    { ids, bytes }: { ids: readonly string[]; bytes: number },
  ) {
    this.#directory = directory;
    this.#ids = ids;
    try {
      for (const id of ids) assert(mount(this.#path(id), bytes), id);
    } catch (error) {
      this[Symbol.dispose]();
      throw error;
    }
  }

  /** The data directory of a node. */
  dataDir(id: string): string {
    return `${this.#path(id)}/data`;
  }

  /**
   * Fills the disk of a node, except for `freeBytes`. Not even for a moment is less free: a node
   * that noticed it would refuse a write, and accept the next one.
   */
  addBallast(id: string, freeBytes: number): void {
    const piece = new Uint8Array(MIB).fill(1);
    const path = this.#ballast(id);
    using file = Deno.openSync(path, { create: true, append: true });
    for (;;) {
      const { bavail, bsize } = statfsSync(path);
      const bytes = bavail * bsize - freeBytes;
      if (bytes <= 0) return;
      try {
        file.writeSync(piece.subarray(0, bytes));
      } catch (error) {
        if (!isNoSpace(error)) throw error; // Otherwise, the node was faster.
      }
    }
  }

  /** Gives all disks another size, while the nodes run. */
  resize(bytes: number): void {
    for (const id of this.#ids) {
      assert(run("mount", ["-o", `remount,size=${bytes}`, this.#path(id)]), id);
    }
  }

  /** Undoes {@linkcode addBallast}. */
  dropBallast(id: string): void {
    rmSync(this.#ballast(id), { force: true });
  }

  /** Uses `--lazy`, because a killed process may still have open files. */
  [Symbol.dispose](): void {
    for (const id of this.#ids) run("umount", ["--lazy", this.#path(id)]);
  }

  #path(id: string): string {
    return `${this.#directory}/${id}`;
  }

  #ballast(id: string): string {
    return `${this.#path(id)}/ballast`;
  }
}
