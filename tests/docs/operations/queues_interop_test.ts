/** The commands of docs/operations/ for queues. */

import { assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { eventually } from "../../harness/cluster.ts";
import { operationsTest } from "../../harness/operations.ts";

operationsTest("operations: the jobs of a troubled queue run in the end", {
  nodes: 1,
  inProcess: true,
}, async (page) => {
  const { addresses, tls } = page.cluster;
  const options = { tls, database: "orders", timeoutMs: 30_000 };
  await using kv = await connect(addresses, options);
  const mail = kv.queue("mail");
  const handled: string[] = [];
  let isBroken = true;
  const listen = () =>
    mail.listen((job) => {
      if (isBroken) throw new Error("550 mailbox is full");
      handled.push(job.text());
    }, { concurrency: 8, leaseTtlMs: 60_000, onError() {} });

  await mail.enqueue("ann", { id: "welcome-ann", backoffMs: [] });
  const failing = await listen();
  await eventually("a dead letter", async () => (await mail.status()).dead > 0);
  await failing.stop();
  isBroken = false;
  await mail.enqueue("bob");
  await eventually("a wait", async () => (await mail.status()).ageMs > 0);
  await page.section("Check the queues").rest();

  await page.section("Pause a queue or slow it down").rest();
  assertEquals((await mail.settings()).rateLimit, { count: 50, perMs: 1000 });

  await using _listener = await listen();
  await eventually("the backlog is done", () => handled.length === 1);
  await page.section("A queue has an old backlog").rest();
  await page.section("A queue has dead letters").rest();
  await eventually("the dead letter is done", () => handled.length === 2);
  assertEquals(handled, ["bob", "ann"]);
});
