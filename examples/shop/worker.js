/** Writes a receipt for each order. Start as many workers as you like: they share the jobs. */

import { connect } from "@dkv/client";

const kv = await connect();

await kv.queue("receipts").listen(async (message) => {
  const key = message.text();
  const { user, item } = (await kv.get(key)).json();
  // After a crash, a job can be delivered again. Then its receipt may exist already.
  if (await kv.putIfAbsent(`receipts/${key}`, `1 ${item} for ${user}`)) {
    console.log(`Receipt for ${user}: 1 ${item}`);
  }
}, { concurrency: 8 });
