/** A Cloudflare Worker whose requests share one client. `client.ts` runs it in workerd. */

import { connect } from "./web.js";
import ADDRESSES from "./addresses";

const kv = await connect(ADDRESSES, { lazy: true, timeoutMs: 30_000 });

const PAGES = {
  async increment() {
    await kv.increment("worker/count");
    return (await kv.get("worker/count")).text();
  },
  update(request) {
    // Only the request itself may read its body, so this fails if another request runs `change`.
    let body;
    const change = async (count) =>
      (count ?? 0) + await (body ??= request.json());
    return kv.json("worker/").update("json", change);
  },
  async lock() {
    const lock = await kv.lock("worker/lock");
    const count = Number((await kv.get("worker/locked"))?.text() ?? 0);
    await kv.put("worker/locked", `${count + 1}`);
    await lock.release();
  },
  async watch() {
    const watch = kv.watch({ key: "worker/watched" });
    await watch.started();
    await kv.put("worker/watched", "changed");
    for await (const { entry } of watch) return entry.text();
  },
  async queue() {
    const queue = kv.queue("jobs");
    const { promise, resolve } = Promise.withResolvers();
    const listener = await queue.listen(() => resolve("done"));
    await queue.enqueue("job");
    await promise;
    await listener[Symbol.asyncDispose]();
    return promise;
  },
};

export default {
  fetch: async (request) =>
    new Response(
      `${await PAGES[new URL(request.url).pathname.slice(1)](request)}`,
    ),
};
