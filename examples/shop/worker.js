/** Writes a receipt for each order. Start as many workers as you like: they share the jobs. */

import { connect } from "@dkv/client";

const kv = await connect();

await kv.queue("receipts").listen(async (message, { atomic }) => {
  const key = message.text();
  const { user, item } = (await kv.get(key)).json();
  // This commit also completes the job. So there is exactly one receipt, even after a crash.
  await atomic().put(`receipts/${key}`, `1 ${item} for ${user}`).commit();
  console.log(`Receipt for ${user}: 1 ${item}`);
}, { concurrency: 8 });
