/** Each callback runs in the async context of the call that the program has given it to. */

import { AsyncLocalStorage } from "node:async_hooks";
import { assertEquals } from "@std/assert";
import { z } from "zod";
import { connect } from "../../client/client.ts";
import { eventually } from "../harness/cluster.ts";
import { aborted, clientSteps } from "./helpers.ts";

const user = new AsyncLocalStorage<string>();

/** Notes which users each callback has seen. */
class Sightings {
  readonly #seen = new Set<string>();

  note(callback: string): true {
    this.#seen.add(`${callback}: ${user.getStore()}`);
    return true;
  }

  /** Waits until each of the callbacks has run, and asserts that none has seen anyone but Ann. */
  async assertAnn(...callbacks: string[]): Promise<void> {
    await eventually(
      "the callbacks",
      () => this.#seen.size >= callbacks.length,
    );
    assertEquals(this.#seen, new Set(callbacks.map((name) => `${name}: ann`)));
  }
}

clientSteps("async context", {
  "a listener's callbacks have the context of listen": async (kv) => {
    const seen = new Sightings();
    const schema = z.string().refine(() => seen.note("schema"));
    const options = { onError: () => void seen.note("onError") };
    await using _ = await user.run(
      "ann",
      () =>
        kv.queue("jobs", schema).listen(async (_, { signal }) => {
          seen.note("handler");
          user.enterWith("the previous job");
          signal.addEventListener("abort", () => seen.note("abort"));
          await aborted(signal);
        }, options),
    );
    await using _all = await user.run(
      "ann",
      () => kv.tenants.queue("shared").listen(() => seen.note("tenants")),
    );
    await user.run("bob", async () => {
      const jobs = kv.queue("jobs");
      await jobs.enqueue('""', { timeLimitMs: 1, backoffMs: [0] });
      await kv.prefix("acme/").queue("shared").enqueue("");
      await eventually("its end", async () => (await jobs.status()).dead === 1);
    });
    await seen.assertAnn("schema", "handler", "abort", "onError", "tenants");
  },

  "a live view and a watch keep their contexts, whoever iterates": async (
    kv,
  ) => {
    const seen = new Sightings();
    const schema = z.object({}).refine(() => seen.note("schema"));
    const tasks = kv.collection("task/", schema);
    await using watch = user.run("ann", () => tasks.watch());
    await using view = user.run(
      "ann",
      () => kv.live((tx) => seen.note("view") && tx.count({ prefix: "task/" })),
    );
    await Promise.all([view.next(), watch.started()]);
    await user.run("bob", async () => {
      await kv.put("task/1", "{}");
      assertEquals((await view.next()).value, 1);
      await watch.next();
    });
    await seen.assertAnn("view", "schema");
  },

  "onProgress has the context of result": async (kv) => {
    const seen = new Sightings(), queue = kv.queue("progress");
    const reported = Promise.withResolvers<boolean>();
    await using _ = await queue.listen(async (_, { progress, complete }) => {
      await progress("half");
      await reported.promise;
      await complete("done");
    });
    const id = await queue.enqueue("");
    const onProgress = () => reported.resolve(seen.note("onProgress"));
    await user.run("ann", () => queue.result(id, { onProgress }));
    await seen.assertAnn("onProgress");
  },

  "a mirror checks new records in the context that has opened it": async (
    kv,
  ) => {
    const seen = new Sightings();
    const schema = z.object({}).refine(() => seen.note("schema"));
    await using _ = await user.run(
      "ann",
      () => kv.collection("flags/", schema).mirror(),
    );
    await user.run("bob", () => kv.put("flags/new", "{}"));
    await seen.assertAnn("schema");
  },

  "the password function and the signals of leases and locks ignore who causes their call":
    async (_, cluster) => {
      const seen = new Sightings();
      const password = () => seen.note("password") && "secret";
      const options = { lazy: true, user: "app", password, timeoutMs: 60_000 };
      const kv = await user.run(
        "ann",
        () => connect(cluster.addresses, options),
      );
      await user.run("bob", () => kv.get("page"));
      const lease = await user.run("ann", () => kv.lease({ ttlMs: 60_000 }));
      const lock = await user.run("ann", () => kv.lock("report"));
      lease.signal.addEventListener("abort", () => seen.note("lease"));
      lock.signal.addEventListener("abort", () => seen.note("lock"));
      await user.run("bob", () => kv.close());
      await seen.assertAnn("password", "lease", "lock");
    },

  "calls that wait for each other, or run again, keep their own contexts":
    async (kv) => {
      const strangers: string[] = [];
      await Promise.all(
        Array.from("abcdef", (name) =>
          user.run(name, async () => {
            const own = <Value>(callback: string, value: Value): Value => {
              if (user.getStore() !== name) strangers.push(callback);
              return value;
            };
            const schema = z.object({ by: z.string() })
              .refine(() => own("schema", true));
            const records = kv.collection("records/", schema);
            const onProgress = () => own("onProgress", undefined);
            await Promise.all([
              records.put("one", { by: name }),
              records.get("one"),
              kv.update("count", () => own("update", name)),
              kv.put(`gone/${name}`, ""),
              kv.deleteRange({ prefix: "gone/" }, { onProgress }),
            ]);
            await records.update("one", () => own("change", { by: name }));
            await Array.fromAsync(records.list());
            await kv.transaction(async (tx) => {
              await records.in(tx).get(own("transaction", "one"));
              tx.put("records/one", own("transaction", '{"by":""}'));
            });
          })),
      );
      assertEquals(strangers, []);
    },
});
