/** A node that starts with a database `default` that takes long to load. */

import { assertEquals, assertRejects, assertStringIncludes } from "@std/assert";
import { parseConfig } from "../../../base/config.ts";
import { Logger } from "../../../base/monitoring/log.ts";
import { connect } from "../../../client/client.ts";
import { StoreLoader } from "../../../store/store_loader.ts";
import { eventually } from "../../harness/cluster.ts";
import { needs, NODE_NEEDS, tempDir } from "../../harness/needs.ts";
import { freeAddresses } from "../../harness/ports.ts";

/** Until the result is disposed, every replica seems to have more keys to load. */
function endlessKeys(): Disposable {
  const { step } = StoreLoader.prototype;
  StoreLoader.prototype.step = () => true;
  return { [Symbol.dispose]: () => StoreLoader.prototype.step = step };
}

needs(
  NODE_NEEDS,
  "start: while a node loads default, it is alive, isn't ready, and can be stopped",
  async () => {
    const { Node } = await import("../../../node.ts");
    await using dir = await tempDir();
    const [address = ""] = freeAddresses(1);
    const file = { cluster: "c", nodes: [{ id: "node1", address }] };
    const start = (signal = new AbortController().signal) =>
      Node.start({
        config: parseConfig(JSON.stringify(file), "test"),
        id: "node1",
        directory: dir.path,
        logger: new Logger({ node: "node1", sink: () => {} }),
        signal,
      });
    const probe = async (path: string) => {
      const response = await fetch(`http://${address}${path}`);
      return { status: response.status, text: await response.text() };
    };
    const patient = { timeoutMs: 30_000 };
    const startAborted = async () => {
      const node = await start(AbortSignal.abort());
      await using stack = new AsyncDisposableStack();
      stack.defer(() => node.stop());
      await assertRejects(() => probe("/livez"), TypeError);
      assertEquals(await node.ended, undefined);
    };
    await startAborted();
    {
      const node = await start();
      await using stack = new AsyncDisposableStack();
      stack.defer(() => node.stop());
      await stack.use(await connect(address, patient)).put("a", "1");
    }

    {
      using _ = endlessKeys();
      const stop = new AbortController();
      const starting = start(stop.signal);
      try {
        const { status } = await eventually("a probe", () => probe("/livez"));
        assertEquals(status, 200);
        const readiness = await probe("/readyz");
        assertEquals(readiness.status, 503);
        assertStringIncludes(readiness.text, "loading the database");
      } finally {
        stop.abort();
      }
      assertEquals(await (await starting).ended, undefined);
    }

    await startAborted();

    // The stopped node has released its port and its files.
    const node = await start();
    await using stack = new AsyncDisposableStack();
    stack.defer(() => node.stop());
    const kv = stack.use(await connect(address, patient));
    assertEquals((await kv.get("a"))?.text(), "1");
  },
);
