/**
 * `dkv bench`: measures the throughput and latency of puts and gets from one client process. It is
 * deliberately simple, for comparing machines or networks; the real benchmarks are in `scripts/bench/`.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { type Arguments, EXIT, UsageError } from "../arguments.ts";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import { connectClient, exitCodeOf, type Invocation } from "../invocation.ts";
import { note, oneLine, StopSignals, table } from "../terminal.ts";
import { formatCount } from "../../base/text.ts";
import { closedLoop, type Sample } from "../load.ts";

const CLIENTS = 64;
const CLIENTS_MAX = 10_000;
const SECONDS = 3;
const SECONDS_MAX = 3600;
const VALUE_BYTES = 100;
/** Few, so that the gets read keys that the puts have written. */
const KEYS_PER_CLIENT = 16;

/** The result for one kind of operation. */
type Measurement = Sample & { operation: string; failed: number };

/** `dkv bench`: uses keys under a random prefix and deletes them at the end. */
export async function bench(invocation: Invocation): Promise<number> {
  const { args } = invocation;
  args.expect();
  const clients = args.number("clients", { min: 1, max: CLIENTS_MAX }) ??
    CLIENTS;
  const seconds = secondsOf(args);
  const valueBytes = args.number("value-bytes", {
    max: LIMITS.valueBytesMax,
  }) ?? VALUE_BYTES;
  const pattern = crypto.getRandomValues(new Uint8Array(64));
  using stop = new StopSignals();
  await using client = await connectClient(args, { stop });
  const prefix = `bench/${crypto.randomUUID()}/`;
  const value = Buffer.alloc(valueBytes, pattern);
  const load = {
    inFlight: clients,
    forMs: 1000 * seconds,
    signal: stop.abortSignal,
  };
  try {
    const rows: Measurement[] = [];
    let error: DkvError | undefined;
    for (const operation of ["put", "get"]) {
      let failed = 0;
      const sample = await closedLoop((n) => {
        const key = `${prefix}${n % (clients * KEYS_PER_CLIENT)}`;
        const call = operation === "put"
          ? client.put(key, value)
          : client.get(key);
        return call.catch((thrown) => {
          if (!(thrown instanceof DkvError)) throw thrown;
          failed++;
          error ??= thrown;
          return false;
        });
      }, load);
      rows.push({ operation, count: sample.count, failed, ...rounded(sample) });
    }
    if (stop.received !== null) return exitCodeOf(stop.received);
    await report(invocation, rows);
    if (error !== undefined) {
      note(`dkv: ${oneLine(error.message)} (${error.code})`);
    }
    return error === undefined ? EXIT.done : EXIT.error;
  } finally {
    await client.delete({ prefix });
  }
}

function secondsOf(args: Arguments): number {
  const text = args.text("seconds");
  if (text === undefined) return SECONDS;
  const seconds = Number(text);
  if (/^[0-9.]+$/.test(text) && seconds > 0 && seconds <= SECONDS_MAX) {
    return seconds;
  }
  throw new UsageError(
    `--seconds takes a number up to ${SECONDS_MAX}, not ${text}`,
  );
}

function rounded({ perSecond, p50Ms, p99Ms, maxMs }: Sample) {
  const round = (ms: number) => Number(ms.toPrecision(3));
  return {
    perSecond: Math.round(perSecond),
    p50Ms: round(p50Ms),
    p99Ms: round(p99Ms),
    maxMs: round(maxMs),
  };
}

async function report(
  { args, out }: Invocation,
  rows: readonly Measurement[],
): Promise<void> {
  if (args.flag("json")) {
    for (const row of rows) await out.line(JSON.stringify(row));
    return;
  }
  const headings = ["OPERATION", "PER SECOND", "P50 MS", "P99 MS", "MAX MS"];
  const cells = rows.map(({ operation, perSecond, p50Ms, p99Ms, maxMs }) => [
    operation,
    formatCount(perSecond),
    String(p50Ms),
    String(p99Ms),
    String(maxMs),
  ]);
  for (const line of table(headings, cells)) await out.line(line);
  const failed = rows.reduce((sum, row) => sum + row.failed, 0);
  if (failed > 0) await out.line(`${formatCount(failed)} operations failed`);
}
