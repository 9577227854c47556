/**
 * Tests the simulator and the exhaustive search: introduces one defect after the other into a copy
 * of the source, and prints how many seeds or states it takes to detect it. A mutant that survives
 * shows a gap. Each core has one copy, so that Deno compiles only the changed file again.
 *
 * @module
 */

import { CORE_MUTANTS } from "../tests/explore/mutants.ts";
import { type Mutant, MUTANTS } from "../tests/sim/mutants.ts";
import { TREE_MUTANTS } from "../tests/store/lsm/mutants.ts";
import { TEST_V8_FLAGS } from "./test_v8_flags.ts";

const FLAGS = `-q --no-prompt --v8-flags=${TEST_V8_FLAGS}`;
/** The arguments with which `deno` runs the simulator, and a test file. */
const SIM = `run ${FLAGS} -P=sim scripts/sim.ts`;
const TEST = `test ${FLAGS} --no-check --fail-fast -P=test`;
/** Folders without source. */
const SKIPPED_REGEXP = /^(\..*|data|dist|node_modules)$/;
/**
 * How much of each scenario the search explores, in several attempts: most mutants are detected
 * soon in one of the scenarios.
 */
const STATES_MAX: readonly number[] = [10_000, 100_000, 1_000_000];

/** How to look for a mutant. */
interface Options {
  /** Give up after this many seeds. */
  readonly seeds: number;
  /** Use the exhaustive search, instead of the simulator and the tests. */
  readonly isSearch: boolean;
}

interface Verdict {
  readonly isCaught: boolean;
  readonly text: string;
  /** The arguments of `deno` for the run that has failed, which must pass without the mutant. */
  readonly control?: string;
}

/** Whether a run passes without a mutant, by its arguments. */
const controls = new Map<string, Promise<{ success: boolean }>>();

/** Tries to detect the named mutants, or all. Sets the exit code if one survives. */
export async function runMutants(
  names: readonly string[],
  options: Options,
): Promise<void> {
  const ofCore = MUTANTS.filter(({ file }) => file.startsWith("replicate"));
  const all = options.isSearch
    ? [...ofCore, ...CORE_MUTANTS]
    : [...MUTANTS, ...TREE_MUTANTS];
  const mutants = all.filter(({ name }) =>
    names.length === 0 || names.includes(name)
  );
  const remaining = mutants.values();
  const copies = Math.min(navigator.hardwareConcurrency, mutants.length);
  let caught = 0;
  await Promise.all(Array.from({ length: copies }, async (_, at) => {
    const copy = `.tmp/mutants-${Deno.pid}-${at}`;
    copyFolder(".", copy);
    for (const mutant of remaining) {
      const startMs = performance.now();
      const { isCaught, text } = await judge(mutant, copy, options);
      const seconds = Math.round((performance.now() - startMs) / 1000);
      if (isCaught) caught++;
      console.log(`${mutant.name}: ${mutant.what} (${seconds} s)`);
      console.log(`    ${text.slice(0, 150)}`);
    }
    Deno.removeSync(copy, { recursive: true });
  }));
  const wanted = Math.max(mutants.length, names.length);
  console.log(`\n${caught} of ${wanted} mutants were caught`);
  if (caught < wanted) Deno.exitCode = 1;
}

/** Introduces a mutant into the folder `copy`, tries to detect it, and removes it again. */
async function judge(
  mutant: Mutant,
  copy: string,
  options: Options,
): Promise<Verdict> {
  const { file, find, replace, test } = mutant;
  const path = `${copy}/${file}`;
  const source = Deno.readTextFileSync(path);
  if (source.split(find).length !== 2) {
    return survived(`it doesn't apply to ${file}`);
  }
  Deno.writeTextFileSync(path, source.replace(find, replace));
  const verdict = options.isSearch
    ? await search(copy)
    : test !== undefined
    ? await runTest(test, copy, mutant)
    : await simulate(mutant, copy, options);
  Deno.writeTextFileSync(path, source);
  if (verdict.control === undefined) return verdict;
  const { success } = await controls.getOrInsertComputed(
    verdict.control,
    (args) => run(args, copy),
  );
  return success ? verdict : survived(`also without it: ${verdict.text}`);
}

function survived(reason: string): Verdict {
  return { isCaught: false, text: `SURVIVED ${reason}` };
}

async function simulate(
  { options = "--groups 1", seed: first = 1 }: Mutant,
  copy: string,
  { seeds }: Options,
): Promise<Verdict> {
  const args = `${SIM} --no-shorten --trace 0 ${options}`;
  const { text, problem } = await run(
    `${args} --seed ${first} --seeds ${seeds}`,
    copy,
  );
  const [, seed, rule] = /seed (\d+) fails after \d+ ms: (.*)/.exec(text) ?? [];
  if (seed === undefined) return survived(problem);
  return {
    isCaught: true,
    text: `seed ${seed}, attempt ${Number(seed) - first + 1}: ${rule}`,
    control: `${args} --seed ${seed}`,
  };
}

async function runTest(
  file: string,
  copy: string,
  { assertion }: Mutant,
): Promise<Verdict> {
  const args = `${TEST} ${file}`;
  const { success, text } = await run(args, copy);
  if (success) return survived(`${file} passes`);
  if (
    assertion !== undefined && !text.includes(`AssertionError: ${assertion}`)
  ) {
    return survived(`${file} fails, but not with "${assertion}"`);
  }
  return { isCaught: true, text: assertion ?? `${file} fails`, control: args };
}

async function search(copy: string): Promise<Verdict> {
  for (const states of STATES_MAX) {
    const args = `${SIM} explore --states ${states}`;
    const { text, problem, success } = await run(args, copy);
    if (success) continue;
    const [found] = /^\d+ states until a violation.*/m.exec(text) ?? [];
    if (found === undefined) return survived(problem);
    const rule = text.trimEnd().split("\n").at(-1);
    return { isCaught: true, text: `${found} ${rule}` };
  }
  return survived("");
}

/** Runs `deno` in the folder `cwd`, and returns its output. Spaces separate the arguments. */
async function run(args: string, cwd: string) {
  const command = new Deno.Command(Deno.execPath(), {
    args: args.split(" "),
    cwd,
  });
  const output = await command.output();
  const text = new TextDecoder().decode(output.stdout);
  const problem = new TextDecoder().decode(output.stderr);
  return { text, problem, success: output.success };
}

/** Copies the source files of a folder and its subfolders. */
function copyFolder(from: string, to: string): void {
  Deno.mkdirSync(to, { recursive: true });
  for (const { name, isFile, isDirectory } of Deno.readDirSync(from)) {
    if (isFile) {
      Deno.copyFileSync(`${from}/${name}`, `${to}/${name}`);
    } else if (isDirectory && !SKIPPED_REGEXP.test(name)) {
      copyFolder(`${from}/${name}`, `${to}/${name}`);
    }
  }
}
