/**
 * `deno task torture files`: damages files of each kind that dkv reads, and prints what becomes of
 * them. It fails if damage to a format with checksums goes unnoticed, or if it can't make a kind
 * of file that `--only` leaves in.
 *
 * @module
 */

import { assert } from "@std/assert";
import { parseArgs } from "@std/cli/parse-args";
import { forTerminal, table } from "../../cli/terminal.ts";
import { fuzzFiles, OUTCOMES } from "../cluster/backup/damage.ts";
import {
  denoKvSamples,
  dkvSamples,
  etcdSamples,
} from "../cluster/backup/samples.ts";
import { tempDir } from "../harness/needs.ts";
import { missingProgram } from "../harness/programs.ts";

const args = parseArgs(Deno.args, { string: ["files", "seed", "only"] });
const seed = Number(args.seed ?? Date.now() % 2 ** 31);
const count = Number(args.files ?? 1000);
console.log(`seed ${seed}, ${count} damaged files of each kind`);

const only = args.only?.split(",");
const needsEtcd = only?.some((kind) => kind.startsWith("etcd-")) ?? true;
const missing = missingProgram("etcd") ?? missingProgram("etcdctl");
if (needsEtcd && missing !== null) {
  console.error(
    `Cannot make the files of etcd: ${missing}. To leave them out, name the other kinds in --only`,
  );
  Deno.exit(1);
}

await using dir = await tempDir();
const samples = [
  ...await dkvSamples(dir.path),
  ...await denoKvSamples(dir.path),
  ...needsEtcd ? await etcdSamples(dir.path) : [],
];
const kinds = samples.map(({ kind }) => kind);
for (const kind of only ?? []) {
  assert(kinds.includes(kind), `--only has no "${kind}". Available: ${kinds}`);
}
for (const sample of samples) {
  if (only?.includes(sample.kind) === false) continue;
  const counts = Object.entries(await fuzzFiles(sample, { seed, count }));
  const rows = counts.map((
    [damage, one],
  ) => [damage, ...OUTCOMES.map((name) => `${one[name]}`)]);
  console.log(
    forTerminal(["", ...table([sample.kind, ...OUTCOMES], rows)].join("\n")),
  );
  const isUnnoticed = counts.some(([, { different }]) => different > 0);
  if (isUnnoticed && sample.hasChecksums) Deno.exitCode = 1;
}
