/**
 * A drill runs a command of the operator's pages in three ways:
 *
 * - twice in a row;
 * - after an interruption, once for each of its steps;
 * - on a full disk.
 *
 * Each attempt at a change gets a new cluster, and must lead to the same result.
 * tests/docs/operations/page_test.ts demands a drill for each command.
 *
 * @module
 */

import { assert, assertMatch } from "@std/assert";
import { eventually, eventuallyMatches, withOutput } from "./cluster.ts";
import { type Command, type Disk, DrillSite } from "./drill_site.ts";
import { type Program, programTest } from "./programs.ts";
import { mayMount } from "./small_disks.ts";

/** A command line that must succeed, a line with the output to wait for, or a function. */
export type Action =
  | string
  | readonly [line: string, output: RegExp]
  | ((site: DrillSite) => unknown);

export interface Drill extends Command {
  /** Default: 1. */
  readonly nodes?: number;
  readonly programs?: readonly Program[];
  /** Creates the situation in which the operator needs the command. */
  readonly before?: readonly Action[];
  /** Checks the result. Absent if the command only reads: then one interruption is enough. */
  readonly after?: readonly Action[];
  /** The output of every run that succeeds. */
  readonly prints?: RegExp;
  /** The error of a command whose work is already done. Default: it succeeds again. */
  readonly again?: RegExp;
  /** Checks what must hold even after an interrupted or refused run. */
  readonly meanwhile?: readonly Action[];
  /**
   * The command adds data to this disk, so it may fail until the disk has room. It must work while
   * any other disk is full.
   */
  readonly fills?: Disk;
  /** The error while that disk is full. Default: any error about a full disk. */
  readonly whenFull?: RegExp;
}

const NO_ROOM =
  /DISK_FULL|disk or the quota is full|no space left|database space exceeded/i;
const STEPS_MAX = 60;

/** Registers a test for each drill. */
export function drillTests(drills: readonly Drill[]): void {
  const canMount = mayMount();
  for (const drill of drills) {
    const name = `drill: ${drill.line}`;
    if (!canMount) {
      Deno.test.ignore(
        `${name} (ignored: needs permission to mount)`,
        () => {},
      );
      continue;
    }
    programTest(
      ["bash", ...drill.programs ?? []],
      name,
      () => drill.after === undefined ? drillRead(drill) : drillChange(drill),
    );
  }
}

function drillRead(drill: Drill): Promise<void> {
  return attempt(drill, async (site) => {
    await site.succeeds(drill, drill.prints);
    await site.interrupt(drill, 0);
    await repeat(site, drill);
    await runOnFullDisks(site, drill);
  });
}

async function drillChange(drill: Drill): Promise<void> {
  const interruptAt = (step: number) =>
    attempt(drill, async (site) => {
      const isInterrupted = await site.interrupt(drill, step);
      await perform(site, drill.meanwhile);
      await repeat(site, drill);
      return isInterrupted;
    });
  // In the last of these attempts, the command reaches its end, and so runs twice.
  let steps = 0;
  while (await interruptAt(steps + 1)) {
    assert(++steps < STEPS_MAX, "The command has too many steps");
  }
  assert(steps > 0, "The command was never interrupted");
  await attempt(drill, (site) => runOnFullDisks(site, drill));
}

async function runOnFullDisks(site: DrillSite, drill: Drill): Promise<void> {
  await site.fill("node1");
  await site.fill("operator");
  const works = async () => {
    const { code, output } = await site.run(drill);
    assert(code === 0 || drill.fills !== undefined, `On full disks: ${output}`);
    const { prints = /(?:)/, whenFull = NO_ROOM } = drill;
    assertMatch(output, code === 0 ? prints : whenFull);
    return code === 0;
  };
  if (!await works()) {
    await perform(site, drill.meanwhile);
    site.free(drill.fills!);
    await eventually("the command works with room", works);
  }
  site.free("node1");
  site.free("operator");
}

/** Prepares a new site, calls `run`, and checks the result. */
async function attempt<Result>(
  drill: Drill,
  run: (site: DrillSite) => Promise<Result>,
): Promise<Result> {
  await using stack = new AsyncDisposableStack();
  const site = await DrillSite.start(stack, drill.nodes ?? 1);
  try {
    await perform(site, drill.before);
    const result = await run(site);
    await perform(site, drill.meanwhile);
    await perform(site, drill.after);
    return result;
  } catch (error) {
    throw withOutput(error, site.cluster);
  }
}

/** Repeats the command. If its error ends with the command for the rest, runs that command. */
async function repeat(site: DrillSite, drill: Drill): Promise<void> {
  const { code, output } = await site.run(drill);
  if (code === 0) return assertMatch(output, drill.prints ?? /(?:)/);
  const [, line] = output.match(/finish with: (dkv .*) \(\w+\)$/m) ?? [];
  if (line !== undefined) await site.succeeds({ line });
  else {
    assert(
      drill.again?.test(output),
      `The repetition has failed: ${output}`,
    );
  }
}

async function perform(
  site: DrillSite,
  actions: readonly Action[] = [],
): Promise<void> {
  for (const action of actions) {
    if (typeof action === "function") await action(site);
    else if (typeof action === "string") await site.succeeds({ line: action });
    else {
      const [line, expected] = action;
      await eventuallyMatches(
        async () => (await site.run({ line })).output,
        expected,
      );
    }
  }
}
