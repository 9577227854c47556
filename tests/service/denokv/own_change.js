/**
 * Watches a key. When its input is closed, it changes the key, and exits once the watch has
 * reported that.
 *
 *     own_change.js URL
 *
 * @module
 */

import { args, inputEnd, open } from "./open.js";

const { kv } = await open(args[0]);
const key = [crypto.randomUUID()];
const reader = kv.watch([key]).getReader();
await reader.read();
console.log("watching");
const [{ value: [entry] }] = await Promise.all([
  reader.read(),
  inputEnd().then(() => kv.set(key, "changed")),
]);
console.log(entry.value);
await reader.cancel();
kv.close();
