/**
 * Watches two keys and prints their values as a line of JSON after each change, until the second
 * one is "end".
 *
 *     watcher.js URL
 *
 * @module
 */

import { args, open } from "./open.js";

const { kv } = await open(args[0]);
// Leaving a `for await` loop does not cancel the stream with every client.
const reader = kv.watch([["w", 1], ["w", 2]]).getReader();
while (true) {
  const { value: entries } = await reader.read();
  console.log(JSON.stringify(entries.map(({ value }) => value)));
  if (entries[1].value === "end") break;
}
await reader.cancel();
kv.close();
