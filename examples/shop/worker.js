/** Writes a receipt for each order. Start as many workers as you like: they share the jobs. */

import { client, orders } from "./data.js";

// The commit also completes the job. So there is exactly one receipt, even after a crash.
await client.queue("receipts").listen((job, { transaction }) =>
  transaction(async (tx) => {
    const { user, item } = await orders.in(tx).get(job.text());
    tx.put(`receipts/${job.text()}`, `1 ${item} for ${user}`);
  }), { concurrency: 8 });
