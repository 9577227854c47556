/**
 * Tests the simulator and the exhaustive search: introduces one defect after the other into a copy
 * of the source, and prints how many seeds or states it takes to detect it. A mutant that survives
 * shows a gap.
 *
 * @module
 */

import { CORE_MUTANTS } from "../tests/explore/mutants.ts";
import { type Mutant, MUTANTS } from "../tests/sim/mutants.ts";

/** All mutants share one copy, so that Deno compiles only the changed file again. */
const COPY = `.tmp/mutants-${Deno.pid}`;
/** Folders without source. */
const SKIPPED_REGEXP = /^(\..*|data|dist|node_modules)$/;
/**
 * How much of each scenario the search explores, in several attempts: most mutants are detected
 * soon in one of the scenarios.
 */
const STATES_MAX: readonly number[] = [10_000, 100_000, 1_000_000];

/** The runs that have passed without a mutant. */
const passed = new Set<string>();

/** Tries to detect the named mutants, or all. Sets the exit code if one survives. */
export function runMutants(
  names: readonly string[],
  { seeds, isSearch }: { seeds: number; isSearch: boolean },
): void {
  const ofCore = MUTANTS.filter(({ file }) => file.startsWith("replicate"));
  const mutants = (isSearch ? [...ofCore, ...CORE_MUTANTS] : MUTANTS)
    .filter(({ name }) => names.length === 0 || names.includes(name));
  let caught = 0;
  copyFolder("");
  for (const mutant of mutants) {
    const { name, what, file, find, replace } = mutant;
    const path = `${COPY}/${file}`;
    const source = Deno.readTextFileSync(path);
    Deno.writeTextFileSync(path, source.replace(find, replace));
    const { isCaught, text } = source.split(find).length !== 2
      ? survived(`it doesn't apply to ${file}`)
      : isSearch
      ? search()
      : mutant.test !== undefined
      ? runTest(mutant.test)
      : simulate(mutant, seeds);
    Deno.writeTextFileSync(path, source);
    if (isCaught) caught++;
    console.log(`${name}: ${what}\n    ${text.slice(0, 150)}`);
  }
  Deno.removeSync(COPY, { recursive: true });
  const wanted = Math.max(mutants.length, names.length);
  console.log(`\n${caught} of ${wanted} mutants were caught`);
  if (caught < wanted) Deno.exitCode = 1;
}

function survived(reason: string) {
  return { isCaught: false, text: `SURVIVED ${reason}` };
}

function simulate(
  { options = "--groups 1", seed: first = 1 }: Mutant,
  seeds: number,
) {
  const rest = `--no-shorten --trace 0 ${options}`;
  const { text, problem } = run(
    `--seed ${first} --seeds ${seeds} ${rest}`,
    COPY,
  );
  const [, seed, rule] = /seed (\d+) fails after \d+ ms: (.*)/.exec(text) ?? [];
  if (seed === undefined) return survived(problem);
  const control = `--seed ${seed} ${rest}`;
  if (!passed.has(control) && run(control, ".").success) passed.add(control);
  return passed.has(control)
    ? {
      isCaught: true,
      text: `seed ${seed}, attempt ${Number(seed) - first + 1}: ${rule}`,
    }
    : survived(`seed ${seed} also fails without the mutant: ${rule}`);
}

function runTest(file: string) {
  const args = ["test", "-q", "--no-check", "--fail-fast", "-P=test", file];
  const passesIn = (cwd: string) =>
    new Deno.Command("deno", { args, cwd }).outputSync().success;
  if (passesIn(COPY)) return survived(`${file} passes`);
  if (!passed.has(file) && passesIn(".")) passed.add(file);
  return passed.has(file)
    ? { isCaught: true, text: `${file} fails` }
    : survived(`${file} also fails without the mutant`);
}

function search() {
  for (const states of STATES_MAX) {
    const { text, problem, success } = run(`explore --states ${states}`, COPY);
    if (success) continue;
    const [found] = /^\d+ states until a violation.*/m.exec(text) ?? [];
    if (found === undefined) return survived(problem);
    const rule = text.trimEnd().split("\n").at(-1);
    return { isCaught: true, text: `${found} ${rule}` };
  }
  return survived("");
}

/** Runs the simulator in the folder `cwd`, and returns the simulator's output. */
function run(options: string, cwd: string) {
  const args = `run -q --no-prompt -P=sim scripts/sim.ts ${options}`.split(" ");
  const output = new Deno.Command("deno", { args, cwd }).outputSync();
  const text = new TextDecoder().decode(output.stdout);
  const problem = new TextDecoder().decode(output.stderr);
  return { text, problem, success: output.success };
}

/** Copies the source files of a folder and its subfolders; `path` is empty or ends with a slash. */
function copyFolder(path: string): void {
  Deno.mkdirSync(`${COPY}/${path}`, { recursive: true });
  for (const { name, isFile, isDirectory } of Deno.readDirSync(`./${path}`)) {
    if (isFile && /\.(ts|js|json|lock|proto)$/.test(name)) {
      Deno.copyFileSync(`${path}${name}`, `${COPY}/${path}${name}`);
    } else if (isDirectory && !SKIPPED_REGEXP.test(name)) {
      copyFolder(`${path}${name}/`);
    }
  }
}
