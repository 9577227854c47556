/**
 * Measures how many bytes the client library adds to a bundled program.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { resolve } from "node:path";
import { gzipSync } from "node:zlib";
import { ROOT } from "../../tests/harness/needs.ts";
import { outputOf } from "../../tests/harness/outcome.ts";
import { BUNDLER } from "../../tests/harness/packed.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";

export const size: Benchmark = {
  usage:
    `the size of a bundled program that only connects, puts and gets (seconds)
  --against DIR    also with the client library of another checkout`,
  async run(options) {
    const tables = {
      "A program that only connects, puts and gets": await measure(ROOT),
    };
    report.printTables(tables);
    const against = options.text("against");
    if (against) {
      report.printTables({ [`In ${against}`]: await measure(against) });
    }
    console.log("Bundled from the source and minified by esbuild.");
  },
};

async function measure(checkout: string): Promise<report.Cells[]> {
  const output = await outputOf([
    ...["run", ...BUNDLER, "--frozen", "-RE", "--allow-run"],
    ...["scripts/pack/client_size.ts", resolve(checkout)],
  ]);
  return Object.entries<string>(JSON.parse(output)).map(([runtime, code]) => ({
    "For": runtime,
    "Bytes": Buffer.byteLength(code).toLocaleString("en-US"),
    "Gzipped": gzipSync(code, { level: 9 }).length.toLocaleString("en-US"),
  }));
}
