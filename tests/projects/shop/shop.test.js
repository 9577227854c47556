import assert from "node:assert/strict";
import { once } from "node:events";
import process from "node:process";
import { test } from "node:test";
import { startNode } from "dkv";

test("the worker confirms a purchase that the web server has taken", async () => {
  const node = await startNode();
  process.env.DKV_ENDPOINTS = node.address;
  const { kv, listener, purchases } = await import("./shop.mts");
  const { server } = await import("./server.js");
  try {
    await once(server.listen(0, "127.0.0.1"), "listening");
    const url =
      `http://127.0.0.1:${server.address().port}/7/bob@example.com/pear`;
    const response = await fetch(url, { method: "POST" });
    await response.text();
    assert.equal(response.status, 201);
    const signal = AbortSignal.timeout(60_000);
    for await (
      const { value } of purchases.watch({
        key: "7",
        withCurrent: true,
        signal,
      })
    ) {
      if (value.state === "confirmed") break;
    }
    const { cents, state } = await purchases.get("7");
    assert.deepEqual([cents, state], [90, "confirmed"]);
  } finally {
    server.close();
    await listener.stop();
    await kv.close();
    await node.stop();
  }
});
