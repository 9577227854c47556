/**
 * A real file system in an image for each node, which can lose its power. A killed process loses
 * nothing that it has written, so only this fault shows a missing sync. It needs Linux, permission
 * to mount, e2fsprogs and xfsprogs.
 *
 * ```text
 *   directory/node1.img   a sparse file, mounted through a loop device on
 *   directory/node1
 *     data                the data directory of the node
 *     switch              an empty file, through which the file system is shut down
 * ```
 *
 * @module
 */

import { assert } from "@std/assert";
import { KIB, MIB } from "../../base/limits.ts";
import type { TestCluster } from "../harness/cluster.ts";
import { tempDir } from "../harness/needs.ts";
import { Random } from "../sim/random.ts";

export const FILE_SYSTEMS = ["ext4", "xfs"] as const;
export type FileSystem = typeof FILE_SYSTEMS[number];

/** By default, ext4 forgives a missing sync before a rename, and commits every five seconds. */
const MOUNT_OPTIONS: Record<FileSystem, string> = {
  ext4: "loop,noauto_da_alloc,commit=600",
  xfs: "loop",
};
const IMAGE_BYTES = 2048 * MIB;
const PAGE_BYTES = 4 * KIB;
/** The most pieces into which a file is torn. Each piece is an argument of `xfs_io`. */
const PIECES_MAX = 512;

/** Runs a program, and returns its output. Throws if the program fails. */
async function run(program: string, ...args: string[]): Promise<string> {
  const output = await new Deno.Command(program, { args }).output();
  const decoder = new TextDecoder();
  assert(output.success, `${program}: ${decoder.decode(output.stderr)}`);
  return decoder.decode(output.stdout).trim();
}

/** Tries which file systems this machine can create, mount and shut down. */
export async function usableFileSystems(): Promise<FileSystem[]> {
  const usable: FileSystem[] = [];
  for (const fileSystem of FILE_SYSTEMS) {
    await using dir = await tempDir();
    await using images = new DiskImages(dir.path, fileSystem);
    const unsynced = images.dataDir("probe");
    try {
      await images.create("probe");
      await Deno.writeTextFile(unsynced, "unsynced");
      await images.cutPower("probe");
      await images.restorePower("probe");
    } catch {
      continue;
    }
    // A fault that loses nothing would let every run pass.
    const left = await Deno.readTextFile(unsynced).catch(() => "");
    if (left !== "unsynced") usable.push(fileSystem);
  }
  return usable;
}

export class DiskImages implements AsyncDisposable {
  readonly #directory: string;
  readonly #fileSystem: FileSystem;
  readonly #mounted = new Set<string>();

  constructor(directory: string, fileSystem: FileSystem) {
    this.#directory = directory;
    this.#fileSystem = fileSystem;
  }

  /** Creates and mounts the file system of a node. */
  async create(id: string): Promise<void> {
    await Deno.mkdir(this.#root(id));
    await Deno.writeTextFile(this.#image(id), "");
    await Deno.truncate(this.#image(id), IMAGE_BYTES);
    await run(`mkfs.${this.#fileSystem}`, "-q", this.#image(id));
    await this.#mount(id);
  }

  /** The data directory of a node. */
  dataDir(id: string): string {
    return `${this.#root(id)}/data`;
  }

  /** Ends these nodes by a loss of power, and makes their disks ready for the next start. */
  async interruptPower(
    ids: readonly string[],
    { cluster, isTorn, random }: {
      cluster: TestCluster;
      isTorn: boolean;
      random: Random;
    },
  ): Promise<void> {
    // The nodes stop at the same moment, and never see the errors of their file systems.
    for (const id of ids) cluster.freeze(id);
    await Promise.all(ids.map(async (id) => {
      // The sizes of the files vary between runs, and must not change the later faults of a seed.
      if (isTorn) await this.#tear(id, new Random(random.below(2 ** 30)));
      await this.cutPower(id);
      await cluster.kill(id);
      await this.restorePower(id);
    }));
  }

  /**
   * Lets a random part of the unsynced pages of a frozen node reach the disk, as the kernel may at
   * any time.
   */
  async #tear(id: string, random: Random): Promise<void> {
    for await (const { name, isFile } of Deno.readDir(this.dataDir(id))) {
      if (!isFile) continue;
      const path = `${this.dataDir(id)}/${name}`;
      const { size } = await Deno.stat(path);
      const pieceBytes = PAGE_BYTES * Math.ceil(size / PAGE_BYTES / PIECES_MAX);
      const writes: string[] = [];
      for (let at = 0; at < size; at += pieceBytes) {
        if (random.below(2) === 0) continue;
        writes.push("-c", `sync_range -w ${at} ${pieceBytes}`);
      }
      await run("xfs_io", ...writes, "-c", "sync_range -b 0 0", path);
    }
    if (random.below(2) === 0) return;
    // The sync of any new file also makes the names and sizes of other files durable.
    using other = await Deno.create(`${this.#root(id)}/${crypto.randomUUID()}`);
    await other.sync();
  }

  /** Stops the file system of a node at once. Everything that hasn't reached the image is lost. */
  async cutPower(id: string): Promise<void> {
    // The command would stop any file system, also the machine's own. So it gets a file that exists
    // only in the image: if the image were unmounted after this check, the command would fail.
    const path = this.#switch(id);
    const device = await run("findmnt", "-no", "SOURCE", "--target", path);
    const own = await run("losetup", "-nO", "NAME", "-j", this.#image(id));
    assert(
      own !== "" && own.split("\n").includes(device),
      `${path} is on ${device}, not in ${this.#image(id)}`,
    );
    await run("xfs_io", "-x", "-c", "shutdown", path);
  }

  /** Mounts the file system again, which replays its journal. The node must have exited. */
  async restorePower(id: string): Promise<void> {
    await run("umount", this.#root(id));
    this.#mounted.delete(id);
    await this.#mount(id);
  }

  /** Uses `--lazy`, because a killed process may still have open files. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const id of this.#mounted) {
      await run("umount", "--lazy", this.#root(id));
    }
  }

  async #mount(id: string): Promise<void> {
    const options = MOUNT_OPTIONS[this.#fileSystem];
    await run("mount", "-o", options, this.#image(id), this.#root(id));
    this.#mounted.add(id);
    await Deno.writeTextFile(this.#switch(id), "");
  }

  #root(id: string): string {
    return `${this.#directory}/${id}`;
  }

  #image(id: string): string {
    return `${this.#root(id)}.img`;
  }

  #switch(id: string): string {
    return `${this.#root(id)}/switch`;
  }
}
