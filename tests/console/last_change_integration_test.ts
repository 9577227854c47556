/** Which writes the page History takes for one change. */

import { assertEquals } from "@std/assert";
import type { Client } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { startOfLastChange } from "../../console/last_change.ts";
import { clientSteps, inEachKind, passedMoment } from "../client/helpers.ts";

/** The number of keys that the last change below `k` has deleted. */
async function deletedLast(kv: Client): Promise<number> {
  const [history, prefix] = [new History(kv), "k"];
  const { revision, timeMs } =
    (await startOfLastChange(history, { prefix, partial: true }))!;
  const since = revision ? revision - 1 : new Date(timeMs!);
  const diff = await history.diff({
    prefix,
    partial: true,
    since,
    deletedOnly: true,
  });
  return (await diff.count()).deleted;
}

clientSteps("last change", {
  "a delete includes the batches before it, but no single deletes": inEachKind(
    async (kv) => {
      const keys = Array.from({ length: 60 }, (_, at) => `k${at % 3}/${at}`);
      await Promise.all(["k/a", "k/b", ...keys].map((key) => kv.put(key, "")));
      const expect = async (write: Promise<unknown>, deleted: number) => {
        await write;
        assertEquals(await deletedLast(kv), deleted);
        await passedMoment(kv);
      };
      await expect(kv.delete("k/a"), 1);
      await expect(kv.delete("k/b"), 1);
      await expect(kv.deleteRange({ prefix: "k1/" }), 20);
      await expect(kv.put("k/meanwhile", ""), 0);
      await expect(kv.deleteRange({ prefix: "k0/" }), 40);
      await expect(kv.deleteRange({ prefix: "k2/" }), 60);
    },
  ),
});
