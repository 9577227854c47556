/**
 * A listener of `queue.ts`. Each message is a number. Its handler counts it, and appends it to the
 * list of its key, in the commit that completes the message. It also prints when the store
 * delivered the message and when the handler began, so that deliveries count even if this process
 * is killed before their commit.
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
import { connect } from "../../client/client.ts";
import { keysOf } from "./keyspaces.ts";

const [endpoints, database = ""] = Deno.args;
const client = await connect(endpoints, { database, timeoutMs: 60_000 });
const kv = keysOf(client, database);

await kv.queue("jobs").listen(async (message, { atomic }) => {
  console.log(`began ${message.deliveredAtMs} ${Date.now()}`);
  await delay(Number(message.text()) % 10);
  await atomic().increment("handled")
    .increment("repeated", { by: message.attempt > 1 ? 1 : 0 })
    .append(`order/${message.key}`, `${message.text()} `)
    .complete().commit();
}, { concurrency: 32, leaseTtlMs: 3000, onError: () => {} });
