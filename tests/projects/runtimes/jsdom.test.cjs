/**
 * A test for Jest. jsdom has no `fetch` and no `TextEncoder`, and its own `Uint8Array`.
 *
 * @jest-environment jsdom
 */

const { Buffer } = require("node:buffer");
const process = require("node:process");
const { connect } = require("@dkv/client");
const { openKv } = require("@dkv/client/kv");
const { useEveryFeature } = require("./features.cjs");

const ADDRESS = process.env.DKV_ENDPOINTS;

test("the client works", async () => {
  const kv = await connect(ADDRESS, { timeoutMs: 30_000 });
  await useEveryFeature(kv, require("./entries.cjs"));
  await kv.put(Buffer.from("jsdom"), Buffer.from("value"));
  expect((await kv.get("jsdom")).value).toBeInstanceOf(Uint8Array);
  await kv.collection("jsdom/").put("a", { bytes: Buffer.of(1) });
  expect(await kv.collection("jsdom/").get("a")).toEqual({
    bytes: Uint8Array.of(1),
  });
  await kv.close();
}, 120_000);

test("the client for Deno KV works", async () => {
  const kv = await openKv(ADDRESS);
  const key = ["jsdom", Buffer.of(1)];
  await kv.set(key, { when: new Date(5) });
  for await (const [{ value }] of kv.watch([key])) {
    expect(value.when.getTime()).toBe(5);
    break;
  }
  kv.close();
}, 120_000);
