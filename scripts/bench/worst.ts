/**
 * The part `worst` of `stall.ts`: one user sends the most expensive requests (`tests/costs/`) to
 * three small nodes, while another database and another tenant make small requests.
 *
 * As a program, this module is that user. It needs a process of its own, because encoding its
 * requests would delay the small requests.
 *
 * @module
 */

import { resolve } from "node:path";
import { MIB } from "../../base/limits.ts";
import { type Client, connect } from "../../client/client.ts";
import { sendChecked } from "../../tests/costs/scenario.ts";
import { SCENARIOS } from "../../tests/costs/scenarios.ts";
import { addUser, ROOT, User } from "../../tests/costs/user.ts";
import { TestCluster, withOutput } from "../../tests/harness/cluster.ts";
import { peakBytesOf } from "../../tests/harness/memory.ts";
import { LARGE_WRITES } from "./large_writes.ts";
import { openLoop } from "./open_loop.ts";
import type { Options } from "./options.ts";
import { runProgram } from "./program.ts";
import * as report from "./report.ts";

const NODE_BYTES = 512 * MIB;
const PROBES_PER_SECOND = 20;

/** A period, in Unix time. */
interface Span {
  readonly startMs: number;
  readonly endMs: number;
}
type NamedSpan = Span & { readonly name: string };

/** Prints the waits beside ordinary large writes, and then beside the most expensive requests. */
export async function worst(options: Options): Promise<never[]> {
  const against = options.text("against");
  report.printTables({
    [`Longest waits beside large writes, in ${against ?? "this checkout"}`]:
      await besideLargeWrites(
        against && resolve(against),
        options.number("rounds", 3),
      ),
  });
  await using cluster = await TestCluster.start({
    settings: { memoryBytesMax: NODE_BYTES },
    kvConnect: {},
  });
  const user = await addUser(cluster, 1);
  await using tenant = await connect(cluster.addresses, ROOT);
  await tenant.databases.create("other");
  await using other = await connect(cluster.addresses, {
    ...ROOT,
    database: "other",
  });
  await other.put("small", "");
  const terms = async () =>
    (await tenant.status()).term + (await other.status()).term;
  const before = await terms();
  const plan = JSON.stringify({
    user,
    forMs: 1000 * options.number("seconds", 600),
    only: options.text("scenario"),
  });
  const waits = await waitsDuring(
    { tenant, other },
    async () => JSON.parse(await runProgram(import.meta.url, [plan])),
  ).catch((error) => {
    throw withOutput(error, cluster);
  });
  const logs = cluster.ids.flatMap((id) => cluster.node(id).lines);
  console.log(
    logs.filter((line) => line.includes("became leader")).sort().join("\n"),
  );
  const peaks = await Promise.all(
    cluster.ids.map((id) => peakBytesOf(cluster.node(id).pid)),
  );
  report.printTables({
    "Longest waits beside the most expensive requests": waits,
    "Nodes": [{
      "elections": await terms() - before,
      "peak MiB": Math.max(...peaks) / MIB,
      "limit MiB": NODE_BYTES / MIB,
    }],
  });
  return [];
}

async function besideLargeWrites(
  checkout: string | undefined,
  rounds: number,
): Promise<report.Cells[]> {
  await using cluster = await TestCluster.start({ checkout: () => checkout });
  const { timeoutMs } = ROOT;
  await using other = await connect(cluster.addresses, { timeoutMs });
  await other.databases.create("large");
  await using tenant = await connect(cluster.addresses, {
    database: "large",
    timeoutMs,
  });
  await tenant.put("small", "");
  return await waitsDuring({ tenant, other }, async () => {
    const spans: NamedSpan[] = [];
    for (let round = 0; round < rounds; round++) {
      for (const name of Object.keys(LARGE_WRITES)) {
        const write = () =>
          runProgram(import.meta.resolve("./large_writes.ts"), [
            name,
            ...cluster.addresses,
          ]);
        spans.push({ name, ...await spanOf(write) });
      }
    }
    return spans;
  });
}

/** The longest wait of each client during each kind of work that `run` reports. */
async function waitsDuring(
  clients: Record<"tenant" | "other", Client>,
  run: () => Promise<NamedSpan[]>,
): Promise<report.Cells[]> {
  const stop = new AbortController();
  const [spans, ofTenant, ofOther] = await Promise.all([
    run().finally(() => stop.abort()),
    probe(clients.tenant, stop.signal),
    probe(clients.other, stop.signal),
  ]);
  const longestMs = (some: readonly Span[]) =>
    some.reduce((ms, { startMs, endMs }) => Math.max(ms, endMs - startMs), 0);
  return Array.from(Map.groupBy(spans, ({ name }) => name), ([name, own]) => {
    const isDuring = (call: Span) =>
      own.some(({ startMs, endMs }) =>
        call.startMs < endMs && startMs < call.startMs
      );
    return {
      "Work": name,
      "times": own.length,
      "own ms": longestMs(own),
      "other database ms": longestMs(ofOther.filter(isDuring)),
      "other tenant ms": longestMs(ofTenant.filter(isDuring)),
      "failed":
        [...ofOther, ...ofTenant].filter((call) =>
          call.hasFailed && isDuring(call)
        ).length,
    };
  });
}

/** Sends small puts and gets at a fixed rate. Calls on one key would wait for each other. */
async function probe(kv: Client, signal: AbortSignal) {
  const calls: (Span & { hasFailed: boolean })[] = [];
  await openLoop(async (n) => {
    const key = `neighbour/${n % 1000}`;
    let hasFailed = false;
    const span = await spanOf(() =>
      (n % 2 ? kv.get(key) : kv.put(key, "")).catch((error) => {
        hasFailed = true;
        console.error(`${new Date().toISOString()} ${error}`);
      })
    );
    calls.push({ ...span, hasFailed });
  }, { perSecond: PROBES_PER_SECOND, signal });
  return calls;
}

async function spanOf(run: () => Promise<unknown>): Promise<Span> {
  const startMs = Date.now();
  await run();
  return { startMs, endMs: Date.now() };
}

if (import.meta.main) {
  const plan = JSON.parse(Deno.args[0]!);
  await using user = await User.connect(plan.user);
  const scenarios = SCENARIOS.filter(({ name }) =>
    name === (plan.only ?? name)
  );
  const spans: NamedSpan[] = [];
  const startMs = Date.now();
  for (
    let at = 0;
    at < scenarios.length || Date.now() < startMs + plan.forMs;
    at++
  ) {
    for await (const request of scenarios[at % scenarios.length]!(user)) {
      const { name } = request;
      spans.push({ name, ...await spanOf(() => sendChecked(request)) });
    }
    await user.clear();
  }
  spans.push({
    name: "all, with the making of the states",
    startMs,
    endMs: Date.now(),
  });
  console.log(JSON.stringify(spans));
}
