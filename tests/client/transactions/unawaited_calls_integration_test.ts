/** A forgotten `await` loses no write of a transaction or a job, and freezes no live view. */

import { assertEquals, assertRejects, assertStringIncludes } from "@std/assert";
import { z } from "zod";
import { type Client, DkvError, type Tx } from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import { clientSteps, keysOf, rejectsWith } from "../helpers.ts";
import { Viewer } from "../live/helpers.ts";

const Stock = z.object({ left: z.number() });

const stockOf = (kv: Client, prefix = "stock/") =>
  kv.collection(prefix, Stock, { indexes: { left: {} } });

/** Each kind of read, of what the put of `stock/pear` changes. */
function readsOf(kv: Client): ((tx: Tx) => Promise<unknown>)[] {
  const stock = stockOf(kv);
  return [
    (tx) => tx.get("stock/pear"),
    (tx) => tx.count({ prefix: "stock/" }),
    (tx) => stock.in(tx).getMany(["pear", "plum"]),
    (tx) => stock.in(tx).list().toArray(),
    (tx) => stock.in(tx).count({ where: { left: 10 } }),
    (tx) => stock.in(tx).totals({ of: "left" }),
    (tx) => stock.in(tx).by("left").page({ limit: 5 }),
  ];
}

/** Does what `forEach(async …)` does, and expects that nothing is committed. */
async function assertNothingCommits(
  kv: Client,
  { before, callback }: {
    before?: (tx: Tx) => Promise<unknown>;
    callback: (tx: Tx) => Promise<unknown>;
  },
): Promise<void> {
  const transaction = kv.transaction(async (tx) => {
    await before?.(tx);
    tx.put("order/1", "pear");
    callback(tx).catch(() => {});
  });
  const error = await rejectsWith("CANCELLED", transaction);
  assertStringIncludes(error.advice, "forEach");
  assertEquals(await kv.get("order/1"), null);
}

clientSteps("unawaited calls", {
  async "a call that follows an unawaited read fails the transaction"(kv) {
    const stock = stockOf(kv);
    await stock.put("pear", { left: 10 });
    await stock.ready();
    const nextCalls: ((tx: Tx) => unknown)[] = [
      (tx) => stock.in(tx).put("pear", { left: 9 }),
      (tx) => stock.in(tx).put("pear", { left: "invalid" } as never),
      (tx) => tx.enqueue("mails", "pear"),
      (tx) => tx.get("price/pear"),
    ];
    for (const read of readsOf(kv)) {
      for (const next of nextCalls) {
        const callback = (tx: Tx) => read(tx).then(() => next(tx));
        await assertNothingCommits(kv, { callback });
      }
    }
    assertEquals(await stock.get("pear"), { left: 10 });
  },

  async "so does a call that follows a read which needs no request"(kv) {
    const stock = kv.collection(
      "stock/",
      Stock.refine(() => Promise.resolve(1)),
    );
    await stock.put("pear", { left: 10 });
    await assertNothingCommits(kv, {
      before: (tx) => stock.in(tx).get("pear"),
      async callback(tx) {
        for (let reads = 0; reads < 10; reads++) await stock.in(tx).get("pear");
        await stock.in(tx).put("pear", { left: 9 });
      },
    });
  },

  async "so does a call that follows the wait for a new index"(kv) {
    const stock = stockOf(kv, "new/");
    await assertNothingCommits(kv, {
      async callback(tx) {
        await stock.in(tx).by("left").count();
        tx.put("order/2", "plum");
      },
    });
  },

  async "an invalid write fails the transaction, even if the write begins just after the function returns"(
    kv,
  ) {
    const stock = stockOf(kv);
    for (let microtasks = 0; microtasks < 20; microtasks++) {
      const putLater = async (tx: Tx) => {
        for (let left = microtasks; left > 0; left--) await null;
        const put = stock.in(tx).put("pear", { left: "invalid" } as never);
        // A `catch` within the transaction would count as the program's handling of the error.
        Promise.prototype.then.call(put, null, () => {});
      };
      const transaction = kv.transaction((tx) => {
        tx.put("order/1", "pear");
        void putLater(tx);
      });
      await assertRejects(() => transaction, DkvError);
    }
    assertEquals(await kv.get("order/1"), null);
  },

  async "a read that the function no longer needs doesn't fail it"(kv) {
    await stockOf(kv).ready();
    for (const read of readsOf(kv)) {
      await kv.transaction((tx) => {
        void read(tx);
        tx.increment("orders");
      });
    }
    assertEquals((await kv.get("orders"))?.text(), `${readsOf(kv).length}`);
  },

  async "a live view follows a read that its function hasn't awaited"(kv) {
    const stock = stockOf(kv);
    await stock.ready();
    for (const read of readsOf(kv)) {
      await stock.delete("pear");
      // The second view waits for the answers of the first.
      const unawaited = (tx: Tx) => ({ answer: read(tx) });
      await using first = new Viewer(kv, unawaited);
      await using second = new Viewer(kv, unawaited);
      const haveResults = (count: number) =>
        eventually(
          `${count} results`,
          () => [first, second].every(({ results }) => results.length >= count),
        );
      await haveResults(1);
      await stock.put("pear", { left: 10 });
      await haveResults(2);
      const expected = await kv.transaction(read);
      assertEquals(await first.results[1]!.answer, expected);
      assertEquals(await second.results[1]!.answer, expected);
    }
  },

  async "a call that follows an unawaited read ends a live view"(kv) {
    await using view = kv.live((tx) => {
      tx.get("stock/pear").then(() => tx.get("price/pear")).catch(() => {});
    });
    await rejectsWith("CANCELLED", view.next());
  },

  async "the commit doesn't wait for a callback's other work, and the callback's later write throws"(
    kv,
  ) {
    const work = Promise.withResolvers<void>();
    const { late } = await kv.transaction((tx) => {
      tx.put("order/1", "pear");
      return { late: work.promise.then(() => tx.put("order/2", "plum")) };
    });
    work.resolve();
    await rejectsWith("CANCELLED", late);
    assertEquals(await keysOf(kv, "order/"), ["order/1"]);
  },

  async "a job waits for the transaction that its handler hasn't awaited"(kv) {
    const queue = kv.queue("orders"), attempts: number[] = [];
    await queue.enqueue("pear", { backoffMs: [0] });
    await using _ = await queue.listen(({ attempt }, { transaction }) => {
      attempts.push(attempt);
      transaction(async (tx) => {
        await tx.get("stock/pear");
        if (attempt === 1) throw new Error("Not yet");
        tx.put("order/1", "pear");
      }).catch(() => {});
    }, { onError() {} });
    await eventually(
      "the completion",
      async () => (await queue.status()).completedTotal === 1,
    );
    assertEquals(attempts, [1, 2]);
    assertEquals((await kv.get("order/1"))?.text(), "pear");
  },
});
