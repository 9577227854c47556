/** A test for Jest without any configuration: CommonJS, in a context with its own globals. */

const { connect, DkvError } = require("@dkv/client");
const { openKv } = require("@dkv/client/kv");
const { startNode } = require("dkv");

test("a program uses a node of its own", async () => {
  const node = await startNode();
  const kv = await connect(node.address);
  const denoKv = await openKv(node.address);
  try {
    await kv.put(Buffer.from("key"), new TextEncoder().encode("value"));
    expect((await kv.get("key")).text()).toBe("value");
    await expect(kv.put("", "")).rejects.toBeInstanceOf(DkvError);
    await denoKv.set(["a", Uint8Array.of(1)], { when: new Date(5) });
    const { value } = await denoKv.get(["a", Uint8Array.of(1)]);
    expect(value.when.getTime()).toBe(5);
  } finally {
    denoKv.close();
    await kv.close();
    await node.stop();
  }
}, 120_000);
