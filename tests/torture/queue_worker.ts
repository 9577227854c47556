/**
 * A listener of `queue.ts`. Prints `LEASE MESSAGE ATTEMPT` for each delivery, and `LEASE lost`.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { connect } from "../../client/client.ts";

const kv = await connect(Deno.args[0], { timeoutMs: 60_000 });
/** The messages of one lease share a signal. */
const leases = new Map<AbortSignal, number>();

await kv.queue("jobs").listen(async (message, { signal }) => {
  if (!leases.has(signal)) {
    const lease = leases.size;
    leases.set(signal, lease);
    if (signal.aborted) console.log(`${lease} lost`);
    signal.addEventListener("abort", () => console.log(`${lease} lost`));
  }
  console.log(`${leases.get(signal)} ${message.text()} ${message.attempt}`);
  await delay(Number(message.text()) % 10 + 1);
}, { concurrency: 32, leaseTtlMs: 3000, onError: () => {} });
