/** A Cloudflare Worker whose requests share one client. */

import * as dkv from "./entries.js";
import ADDRESSES from "./addresses";
import { useEveryFeature } from "./features.js";

const kv = await dkv.connect(ADDRESSES, { lazy: true, timeoutMs: 30_000 });
const collection = kv.collection("worker/");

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
    return collection.update("json", change);
  },
  async lock() {
    const lock = await kv.lock("worker/lock");
    const count = Number((await kv.get("worker/locked"))?.text() ?? 0);
    await kv.put("worker/locked", `${count + 1}`);
    await lock.release();
  },
  features: () => useEveryFeature(kv, dkv),
};

export default {
  fetch: async (request) =>
    new Response(
      `${await PAGES[new URL(request.url).pathname.slice(1)](request)}`,
    ),
};
