/** A sum that a number can't hold is refused, so that a program may repeat the call. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import type { Client } from "../../client/client.ts";
import { CommandLine } from "../cli/command_line.ts";
import { clientSteps, rejectsWith } from "./helpers.ts";

const LARGEST = BigInt(Number.MAX_SAFE_INTEGER);

type Add = (kv: Client, by: number | bigint) => Promise<unknown>;

/** Each way to add to the key `sum`. */
const ADDITIONS: readonly Add[] = [
  (kv, by) => kv.increment("sum", { by }),
  (kv, by) => kv.atomic().increment("sum", { by }).commit(),
  (kv, by) => kv.transaction((tx) => tx.increment("sum", { by })),
  (kv, by) =>
    kv.transaction(async (tx) => {
      tx.increment("sum", { by: 0 });
      tx.increment("sum", { by });
      await tx.get("sum");
    }),
];

async function sumIn(kv: Client): Promise<bigint> {
  return BigInt((await kv.get("sum"))!.text());
}

clientSteps("large sums", {
  async "a number counts up to 2^53 - 1, and a bigint beyond"(kv) {
    for (const add of ADDITIONS) {
      for (const step of [1n, -1n]) {
        await kv.put("sum", `${step * (LARGEST - 1n)}`);
        await add(kv, Number(step));
        const error = await rejectsWith("VALUE_INVALID", add(kv, Number(step)));
        assert(error.noEffect);
        assertStringIncludes(error.message, "bigint");
        assertEquals(await sumIn(kv), step * LARGEST);
        await add(kv, step);
        assertEquals(await sumIn(kv), step * (LARGEST + 1n));
      }
    }
  },

  async "min and max need a bigint for a large result, and dkv incr has one"(
    kv,
    cluster,
  ) {
    const { revision } = await kv.put("sum", `${2n ** 60n}`);
    await rejectsWith("VALUE_INVALID", kv.max("sum", 5));
    assertEquals((await kv.get("sum"))?.modRevision, revision);
    await new CommandLine(cluster).prints("incr sum", `${2n ** 60n + 1n}\n`);
    assertEquals(await kv.min("sum", 5), 5);
  },
});
