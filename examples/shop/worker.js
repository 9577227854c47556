/** Writes a receipt for each order. Start as many workers as you like: they share the jobs. */

import { client, orders } from "./data.js";

// One commit writes the receipt and completes the job, so a crash can't cause a second receipt.
await client.queue("receipts").listen((job, { transaction }) =>
  transaction(async (tx) => {
    const { user, item } = await orders.in(tx).get(job.text());
    tx.put(`receipts/${job.text()}`, `1 ${item} for ${user}`);
    tx.complete();
  }), { concurrency: 8 });
