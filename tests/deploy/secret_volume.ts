/**
 * Writes files the way the kubelet updates the volume of a Secret (`atomic_writer.go` in
 * Kubernetes):
 *
 * ```text
 *   ..VERSION/NAME        the files, in a new directory for each update
 *   ..data -> ..VERSION   replaced with one rename
 *   NAME -> ..data/NAME
 * ```
 *
 * @module
 */

import { dirname } from "node:path";
import { assertEquals } from "@std/assert";
import { run } from "../harness/programs.ts";

/** Deno creates links only with unlimited permissions. */
const SWAP = `
  old=$(readlink ..data || true)
  ln -s "$0" ..data_tmp && mv -T ..data_tmp ..data
  for path in ..data/*; do [[ -L \${path#*/} ]] || ln -s "$path" .; done
  [[ -z $old ]] || rm -r "$old"`;

/** @param options `files` has the text of each path in the volume. */
export async function writeSecretVolume(
  volume: string,
  { files, mode }: { files: Readonly<Record<string, string>>; mode: number },
): Promise<void> {
  const version = `..${crypto.randomUUID()}`;
  for (const [name, text] of Object.entries(files)) {
    const path = `${volume}/${version}/${name}`;
    Deno.mkdirSync(dirname(path), { recursive: true });
    Deno.writeTextFileSync(path, text, { mode });
  }
  const { code } = await run("bash", ["-ec", SWAP, version], { cwd: volume });
  assertEquals(code, 0);
}
