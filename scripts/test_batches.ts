/**
 * Combines test files into _batches_: modules that import several test files. `deno test` runs each
 * module that it is given in a new isolate, which loads dkv and compiles its hot functions again.
 * For most test files, that takes longer than their tests do.
 *
 * @module
 */

import { pathToFileURL } from "node:url";
import { LONGEST_FILES } from "./test_suites.ts";

/**
 * Finds the test files that need an isolate of their own, because they change or measure something
 * that all tests of an isolate share: the clock, the heap, pending timers, colors, tracing or hooks.
 */
const ALONE_REGEXP =
  /FakeTime|fake_node\.ts|performance\.now =|memoryUsage|sanitizeOps|setColorEnabled|setGlobal|Deno\.test\.(before|after)/;

/**
 * Writes the batches for some test files, and returns the modules to give to `deno test`: first the
 * batches, then the files that run alone, which keep all cores busy until the end.
 *
 * @param files Paths relative to the checkout. Neighbors share a batch.
 * @param options `folder` receives the batches, each of at most `filesMax` files.
 */
export function writeBatches(
  files: readonly string[],
  { folder, filesMax }: { folder: string; filesMax: number },
): string[] {
  const alone = files.filter((file) =>
    filesMax === 1 || LONGEST_FILES.includes(file) ||
    ALONE_REGEXP.test(Deno.readTextFileSync(file))
  );
  const rest = files.filter((file) => !alone.includes(file));
  const batches: string[] = [];
  while (rest.length > 0) {
    const path = `${folder}/batch_${batches.length}.js`;
    Deno.writeTextFileSync(path, sourceOf(rest.splice(0, filesMax)));
    batches.push(path);
  }
  return [...batches, ...alone];
}

/** Rewrites a line that `deno test` prints for a batch, as if the test's file had run alone. */
export function withoutBatch(line: string): string {
  return line.replace(/\S+\/batch_\d+\.js => /, "");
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
