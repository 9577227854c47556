// Keeps the table `invoices` of PostgreSQL equal to the collection `invoice/`.

import { setImmediate, setTimeout } from "node:timers/promises";
import { connect } from "@dkv/client";
import { Table } from "./table.js";

const BATCH_RECORDS = 1000;

const kv = await connect();
const invoices = kv.collection("invoice/");

/** Replaces all rows in one SQL transaction, so that no report sees a part of them. */
async function load(table) {
  // The watch begins before the list, so its token leads to each change that the list misses.
  await using watch = invoices.watch();
  await watch.started();
  const { token } = watch;
  await table.commit(token, async () => {
    await table.clear();
    const batch = [];
    for await (const record of invoices.list()) {
      if (batch.push(record) === BATCH_RECORDS) {
        await table.write(batch.splice(0));
      }
    }
    await table.write(batch);
  });
  console.log("Loaded all invoices");
  return token;
}

/** Stores the changes after a token. Those that have arrived together share an SQL transaction. */
async function follow(table, from) {
  await using watch = invoices.watch({ from });
  for (let next = watch.next(); true;) {
    const batch = [];
    let token;
    for (let result = await next; result;) {
      batch.push(result.value);
      token = watch.token; // Read it now: the next change moves it.
      next = watch.next();
      next.catch(() => {}); // Awaiting it throws the error.
      result = batch.length < BATCH_RECORDS &&
        await Promise.race([next, setImmediate()]);
    }
    await table.commit(token, () => table.write(batch));
  }
}

let isHistoryGone = false;

async function copy() {
  await using table = await Table.open();
  const saved = isHistoryGone ? undefined : await table.token();
  const token = saved ?? await load(table);
  isHistoryGone = false;
  await follow(table, token);
}

while (true) {
  try {
    await copy();
  } catch (error) {
    isHistoryGone ||= error.code === "REVISION_COMPACTED";
    console.error(`Starting again in a second: ${error.message || error.code}`);
    await setTimeout(1000);
  }
}
