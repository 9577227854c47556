/** The client takes Temporal's exact times wherever it takes a date. */

import { assert, assertEquals, assertRejects, assertThrows } from "@std/assert";
import { z } from "zod";
import { buckets, is } from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { clientSteps } from "../helpers.ts";

const FIRST = Temporal.PlainDate.from("2026-10-24");
/** Summer time ends on the second day. */
const MIDNIGHTS = [0, 1, 2, 3].map((days) =>
  FIRST.add({ days }).toZonedDateTime("Europe/Oslo")
);
const SALES = ["24T21:59:59", "24T22:00:00", "25T22:30:00", "25T23:00:00"];

clientSteps("times of Temporal", {
  "filters, queries and buckets take them": async (kv) => {
    const sales = kv.collection("sale/", z.object({ at: z.date() }), {
      indexes: { at: { unique: true } },
    });
    for (const at of SALES) {
      await sales.put(at, { at: new Date(`2026-10-${at}Z`) });
    }
    const byTime = sales.by("at");
    for (const days of [MIDNIGHTS, MIDNIGHTS.map((day) => day.toInstant())]) {
      const gte = days[1]!, lt = days[2]!;
      const totals = await sales.totals({
        groupBy: buckets("at", [days[0]!, gte, lt, days[3]!]),
      });
      assertEquals(
        totals.map(({ group, count }) => [group?.getTime(), count]),
        [1, 2, 1].map((count, at) => [days[at]!.epochMilliseconds, count]),
      );
      assertEquals(await sales.count({ where: { at: is({ gte, lt }) } }), 2);
      assertEquals(await sales.count({ where: { at: gte } }), 1);
      assertEquals(await byTime.count({ range: { gte, lt } }), 2);
      assertEquals(await byTime.count({ anyOf: [gte, lt] }), 2);
      assertEquals(
        (await byTime.getRecord(gte.add({ microseconds: 999 })))?.key,
        SALES[1],
      );
      assertEquals(
        await kv.transaction((tx) =>
          sales.in(tx).by("at").count({ range: { gte } })
        ),
        3,
      );
    }
    assertEquals(await byTime.delete({ range: { lt: MIDNIGHTS[1]! } }), {
      deleted: 1,
    });
    assertThrows(() => is({ gte: FIRST }), TypeError, "needs toZonedDateTime");
    await assertRejects(
      // @ts-expect-error: a day without a zone is no moment.
      () => byTime.delete({ range: { lt: FIRST } }),
      TypeError,
      "needs toZonedDateTime",
    );
  },

  "the history takes them": async (kv) => {
    const history = new History(kv), key = "price";
    await kv.put(key, "2");
    const { timeMs } = (await history.lastChange({ key }))!;
    const instant = Temporal.Instant.fromEpochMilliseconds(timeMs!);
    assertEquals(
      await history.revisionAt(instant, { key }),
      await history.revisionAt(new Date(timeMs!), { key }),
    );
    const diff = await history.diff({
      key,
      since: instant.toZonedDateTimeISO("UTC"),
    });
    assertEquals((await Array.fromAsync(diff.list())).length, 1);
  },

  "a job can be due at a date": async (kv) => {
    const queue = kv.queue("dated");
    const instant = Temporal.Now.instant().add({ hours: 24 });
    const dueMs = instant.epochMilliseconds;
    await queue.enqueue("", { dueAt: new Date(dueMs) });
    await kv.atomic().enqueue(queue, "", { dueAt: instant }).commit();
    await kv.transaction((tx) =>
      tx.enqueue(queue, "", { dueAt: instant.toZonedDateTimeISO("Asia/Tokyo") })
    );
    const delayed = await queue.messages("delayed").toArray();
    assertEquals(delayed.length, 3);
    assert(delayed.every(({ dueAtMs }) => Math.abs(dueAtMs - dueMs) < 60_000));
    await queue.enqueue("", { dueAt: new Date(0) });
    assertEquals((await queue.messages("ready").toArray()).length, 1);
    for (
      const [options, text] of [
        [{ dueAt: instant, delayMs: 0 }, "not both"],
        [{ dueAt: new Date(NaN) }, "an invalid Date"],
        [{ dueAt: dueMs }, "must be a Date"],
      ] as const
    ) {
      await assertRejects(
        () => queue.enqueue("", options as never),
        TypeError,
        text,
      );
    }
  },
});
