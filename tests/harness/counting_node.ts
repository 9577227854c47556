/**
 * Runs `dkv`, and counts the bytes of the arrays that dkv and its libraries allocate. It doesn't
 * see what Deno and SQLite allocate, such as the chunks of a socket. Each SIGUSR2 prints the line
 * `allocated N: BYTES`, with the number of the signal and the bytes since the previous signal.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { main } from "../../cli/main.ts";

const seen = new WeakSet<ArrayBufferLike>();
let bytes = 0;
let signals = 0;

function count(array: Uint8Array): Uint8Array {
  if (!seen.has(array.buffer)) bytes += array.buffer.byteLength;
  seen.add(array.buffer);
  return array;
}

/** Wraps a function that returns a new array, or a view if its argument is an `ArrayBuffer`. */
function counting<Create extends object>(create: Create): Create {
  const counted = (array: Uint8Array, [source]: unknown[]) =>
    source === array.buffer ? array : count(array);
  return new Proxy(create as Create & (() => Uint8Array), {
    apply: (target, self, args) =>
      counted(Reflect.apply(target, self, args), args),
    construct: (target, args) => counted(Reflect.construct(target, args), args),
  });
}

Uint8Array.prototype.slice = counting(Uint8Array.prototype.slice);
globalThis.Uint8Array = counting(Uint8Array);
Buffer.alloc = counting(Buffer.alloc);
Buffer.allocUnsafe = counting(Buffer.allocUnsafe);
Buffer.concat = counting(Buffer.concat);
Buffer.from = counting(Buffer.from);

Deno.addSignalListener("SIGUSR2", () => {
  console.error(`allocated ${++signals}: ${bytes}`);
  bytes = 0;
});

Deno.exit(await main(Deno.args));
