/**
 * Combines test files into _batches_: modules that import several test files. `deno test` runs each
 * module that it is given in a new isolate, which loads dkv and compiles its hot functions again.
 * For most test files, that takes longer than their tests do.
 *
 * @module
 */

import { pathToFileURL } from "node:url";
import { LONGEST_FILES, suiteOf } from "./test_suites.ts";

/** The only part of `.tmp` that `deno.json` doesn't hide from `deno test`. */
const BATCHES = ".tmp/batches";

/** Creates a folder for the batches of one run, and returns its path. The caller removes it. */
export function createBatchFolder(): string {
  const folder = `${BATCHES}/${crypto.randomUUID()}`;
  Deno.mkdirSync(folder, { recursive: true });
  return folder;
}

/**
 * Finds the test files that need an isolate of their own, because they change or measure something
 * that all tests of an isolate share: the clock, the heap, timers, colors, tracing or hooks.
 */
const ALONE_REGEXP =
  /FakeTime|fake_node\.ts|performance\.now =|memoryUsage|sanitizeOps|setColorEnabled|setGlobal|Deno\.test\.(before|after)/;

/**
 * Writes the batches for some test files, and returns the modules to give to `deno test`: the
 * longest files first, and the other files that run alone last. Even a file that runs alone gets a
 * batch, because Deno 2.9.3 starts the files of deeper folders first, whatever their given order.
 *
 * @param files Paths relative to the checkout. Neighbors share a batch.
 * @param options `folder` receives the batches, each of at most `filesMax` files.
 */
export function writeBatches(
  files: readonly string[],
  { folder, filesMax }: { folder: string; filesMax: number },
): string[] {
  const longest = files.filter((file) => LONGEST_FILES.includes(file));
  const others = files.filter((file) => !longest.includes(file));
  const alone = others.filter((file) =>
    filesMax === 1 ||
    ALONE_REGEXP.test(Deno.readTextFileSync(file))
  );
  const rest = others.filter((file) => !alone.includes(file));
  const batches = longest.map((file) => [file]);
  while (rest.length > 0) {
    // The last batches are smaller, so that all cores finish at about the same time.
    const count = Math.min(filesMax, 2 + Math.floor(rest.length / 3));
    batches.push(rest.splice(0, count));
  }
  batches.push(...alone.map((file) => [file]));
  return batches.map((batch, at) => {
    // The harness reads the suite from the name of the main module.
    const suite = suiteOf(batch[0]!) ?? "ordinary";
    const path = `${folder}/batch_${at}_${suite}_test.js`;
    Deno.writeTextFileSync(path, sourceOf(batch));
    return path;
  });
}

/** Rewrites a line that `deno test` prints for a batch, as if the test's file had run alone. */
export function withoutBatch(line: string): string {
  return line.replace(/\S+\/batch_\d\w+\.js => /, "");
}

function sourceOf(files: readonly string[]): string {
  const urlOf = (path: string) => JSON.stringify(pathToFileURL(path));
  return [
    `import { beginFile } from ${urlOf("tests/harness/preload.ts")};`,
    ...files.map((file) =>
      `beginFile(${JSON.stringify(file)}); await import(${urlOf(file)});`
    ),
  ].join("\n");
}
