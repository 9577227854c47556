/**
 * Connects, waits until its input is closed, and then writes the value that ends `watcher.js`.
 *
 *     late_writer.js URL
 *
 * @module
 */

import { args, open } from "./open.js";

const { kv } = await open(args[0]);
await kv.get(["w", 2]);
console.log("connected");
await new Response(Deno.stdin.readable).text();
const write = () => kv.set(["w", 2], "end");
// The outcome of a write that was under way when its node was cut off is unknown.
await write().catch(write);
console.log("written");
kv.close();
