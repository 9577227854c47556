/** What the flags of V8 do to the memory of a node. */

import { assertLess } from "@std/assert";
import { MIB } from "../../../base/limits.ts";
import { NODE_V8_FLAGS } from "../../../cli/launch/node_flags.ts";
import { needs } from "../../harness/needs.ts";
import { outputOf } from "../../harness/outcome.ts";

/**
 * Makes functions hot faster than V8 can optimize them, as the first requests of a node do. Prints
 * the most memory that V8 has had outside its heap.
 */
const WARM_UP = `
import { getHeapStatistics } from "node:v8";
const body = "if (n % 2) sum += list.indexOf(sum);".repeat(100);
let bytesMax = 0;
for (let at = 0; at < 500; at++) {
  const hot = new Function("n", "list", "let sum = " + at + ";" + body + "return sum;");
  for (let n = 0; n < 200; n++) hot(n, [n]);
  bytesMax = Math.max(bytesMax, getHeapStatistics().malloced_memory);
}
console.log(bytesMax);
`;

needs(
  ["run"],
  "flags: a busy optimizer frees the memory of its finished jobs",
  async () => {
    const flags = `--v8-flags=${NODE_V8_FLAGS}`;
    const bytes = await outputOf(["eval", "-q", "--no-config", flags, WARM_UP]);
    assertLess(parseInt(bytes), 40 * MIB);
  },
);
