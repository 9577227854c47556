/**
 * `deno task diff etcd`: sends the same random requests to dkv and to a real etcd, and compares
 * every field of every response.
 *
 * @module
 */

import { type Difference, KNOWN_DIFFERENCES } from "./compare.ts";
import { generate } from "./generate.ts";
import { Pair } from "./pair.ts";
import { comparePermissions } from "./permissions.ts";
import { missingProgram } from "../../harness/programs.ts";
import { startEtcd } from "./real_etcd.ts";
import type { Step } from "./steps.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { NEW_SEED, optionsOf } from "../../harness/options.ts";

const USAGE = `Usage: deno task diff etcd -- [options]

Starts etcd and dkv, sends the same random sequences of requests to both, and compares every field
of every response, over gRPC and the HTTP/JSON gateway. Also compares the framing: the trailers of
gRPC calls with their order, and whether each message of the gateway arrives as one chunk.
The exit status is 0 if there is no difference.

  --seed N          the seed of the random sequences (default: from the clock; it is printed)
  --sequences N     the number of sequences (default 5000)
  --first N         the number of the first sequence (default 0)
  --requests N      requests per sequence (default 50)
  --against A       the server to compare with etcd:
                      dkv        a new cluster (default)
                      etcd       a second etcd, to check that the comparison itself is right
                      HOST:PORT  a running server; this deletes everything that it stores
  --nodes N         the size of the dkv cluster (default 3); requests go to its first node
  --users N         then enable authentication and compare N requests of several users, while
                    their roles change (default 5000); not with --against HOST:PORT
  --differences N   stop after N kinds of difference (default 5)
  --shrink N        play at most N sequences to shorten one with a difference (default 400)
  --replay FILE     play the sequence in a file that an earlier run has written
  --help            print this text

Known differences, which are ignored or avoided:
`;
/** How long it may take to shrink a sequence with a difference. */
const SHRINK_MS_MAX = 40_000;
const LINE_CHARACTERS_MAX = 1000;
const PROGRESS_MS = 10_000;

/** The server to compare with etcd; disposing it stops it if this run started it. */
interface Other extends AsyncDisposable {
  readonly address: string;
}

/** See {@linkcode USAGE}. */
const DEFAULTS = {
  seed: NEW_SEED,
  first: 0,
  sequences: 5000,
  requests: 50,
  differences: 5,
  shrink: 400,
};
type Options = typeof DEFAULTS;

/** The result of a run. */
export interface Summary {
  readonly sequences: number;
  readonly requests: number;
  /** How many of them went through the gateway. */
  readonly jsonRequests: number;
  readonly seconds: number;
  /** One difference of each kind, shrunk if that succeeded. */
  readonly found: readonly Found[];
}

/** A difference, and a sequence that shows it. */
export interface Found {
  readonly sequence: number;
  readonly steps: readonly Step[];
  readonly differences: readonly Difference[];
}

/** Plays sequences on both servers until enough kinds of difference are found. */
export async function compareServers(
  pair: Pair,
  options: Options,
  print: (line: string) => void = () => {},
): Promise<Summary> {
  const { seed, first, sequences, requests } = options;
  const shrink = { attempts: options.shrink, milliseconds: SHRINK_MS_MAX };
  const startMs = performance.now();
  let printedMs = startMs;
  const found = new Map<string, Found>();
  let sequence = first;
  const sent = { requests: 0, jsonRequests: 0 };
  await pair.equalize();
  for (; sequence < first + sequences; sequence++) {
    if (found.size >= options.differences) break;
    const steps = generate({ seed, sequence, requests });
    sent.requests += steps.length;
    sent.jsonRequests += steps.filter(({ isJson }) => isJson).length;
    const differences = await pair.play(steps);
    const [difference] = differences;
    if (difference !== undefined) {
      if (!found.has(difference.kind)) {
        const shrunk = await pair.shrink(steps, difference, shrink);
        const one = { sequence, ...(shrunk ?? { steps, differences }) };
        found.set(difference.kind, one);
        print(describe(one));
      }
      await pair.equalize();
    }
    if (performance.now() - printedMs > PROGRESS_MS) {
      printedMs = performance.now();
      print(`${sequence + 1 - first} sequences, ${found.size} differences`);
    }
  }
  const played = sequence - first;
  return {
    sequences: played,
    ...sent,
    seconds: (performance.now() - startMs) / 1000,
    found: [...found.values()],
  };
}

/** Describes a difference in several lines of text. */
export function describe({ differences, steps, sequence }: Found): string {
  const [first] = differences;
  return [
    `── sequence ${sequence}: ${first?.kind ?? ""}`,
    ...steps.map((step, at) =>
      `${at === first?.step ? "→" : " "} ${JSON.stringify(step)}`
    ),
    ...first?.step === null
      ? [`→ ${first.left?.call} ${JSON.stringify(first.left?.request)}`]
      : [],
    ...(first?.lines ?? []).map((line) => `  ${line}`),
    `  left:  ${JSON.stringify(first?.left?.outcome)}`,
    `  right: ${JSON.stringify(first?.right?.outcome)}`,
  ].map((line) => line.slice(0, LINE_CHARACTERS_MAX)).join("\n");
}

async function main(): Promise<void> {
  const options = optionsOf({
    ...DEFAULTS,
    against: "dkv",
    nodes: 3,
    users: 5000,
    replay: "",
    help: false,
  });
  if (options.help) return console.log(usage());
  const missing = missingProgram("etcd");
  if (missing !== null) {
    console.error(`diff etcd: ${missing}`);
    Deno.exitCode = 2;
    return;
  }
  const { against, seed } = options;
  await using etcd = await startEtcd();
  await using other = await startOther(against, options.nodes);
  using pair = await Pair.open(etcd.address, other.address);
  if (options.replay !== "") return await replay(pair, options.replay);
  console.log(`diff etcd: seed ${seed}; left: etcd, right: ${against}`);
  try {
    const summary = await compareServers(pair, options, console.log);
    await printSummary(summary, options);
    if (summary.found.length > 0 || against.includes(":")) return;
    const { allowed, refused } = await comparePermissions(
      [etcd.address, other.address],
      { seed, requests: options.users },
    );
    console.log(
      `requests of users: ${allowed} allowed, ${refused} refused, no difference`,
    );
  } catch (error) {
    console.error(`etcd printed last:\n${etcd.processes[0]?.output}`);
    throw error;
  }
}

async function printSummary(
  { sequences, requests, jsonRequests, seconds, found }: Summary,
  { seed }: Options,
): Promise<void> {
  for (const one of found) {
    const path = `.tmp/etcd-diff-${seed}-${one.sequence}.jsonl`;
    await Deno.mkdir(".tmp", { recursive: true });
    await Deno.writeTextFile(
      path,
      one.steps.map((step) => `${JSON.stringify(step)}\n`).join(""),
    );
    console.log(
      `to play sequence ${one.sequence} again: deno task diff etcd -- --replay ${path}`,
    );
  }
  console.log(
    `seed ${seed}: ${sequences} sequences, ${requests} requests (${jsonRequests} through the gateway) in ` +
      `${seconds.toFixed(1)} s (${Math.round(requests / seconds)}/s), ` +
      `${found.length} differences`,
  );
  if (found.length > 0) Deno.exitCode = 1;
}

async function replay(pair: Pair, path: string): Promise<void> {
  const text = await Deno.readTextFile(path);
  const steps = text.trim().split("\n").map((line) => JSON.parse(line) as Step);
  await pair.equalize();
  const differences = await pair.play(steps);
  for (const difference of differences) {
    console.log(describe({ sequence: 0, steps, differences: [difference] }));
  }
  console.log(`${steps.length} requests, ${differences.length} differences`);
  if (differences.length > 0) Deno.exitCode = 1;
}

async function startOther(name: string, nodes: number): Promise<Other> {
  if (name === "etcd") return await startEtcd();
  if (name !== "dkv") {
    return { address: name, [Symbol.asyncDispose]: () => Promise.resolve() };
  }
  const cluster = await TestCluster.start({ nodes });
  return {
    address: cluster.address("node1"),
    [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose](),
  };
}

function usage(): string {
  const known = Object.entries(KNOWN_DIFFERENCES).map(([what, reason]) =>
    `  ${what}\n    ${reason}`
  );
  return `${USAGE}${known.join("\n")}`;
}

if (import.meta.main) await main();
