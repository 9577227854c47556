/** Writes over `fetch` that a proxy delays or repeats, from the console and from the library. */

import { assertEquals } from "@std/assert";
import { hasCode } from "../../../base/errors.ts";
import { SingleNode } from "../../../client/admin/single_node.ts";
import { type CallOptions, connect } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { type Send, WriteProxy } from "../../harness/write_proxy.ts";
import { rejectsWith } from "../helpers.ts";

clusterTest(
  "console: a write is retried, and a late or repeated copy has no effect",
  ONE_NODE,
  async (cluster) => {
    const [address = ""] = cluster.addresses;
    await using kv = await connect(address, { timeoutMs: 30_000 });
    await using proxy = new WriteProxy(address);
    const node = new SingleNode(proxy.url, "");
    await using clients = new AsyncDisposableStack();
    const put = async (
      value: string,
      { database = "default", ...options }: CallOptions & {
        database?: string;
      } = {},
    ) => clients.use(await node.client(database)).put("price", value, options);
    const timedOut = () => new Response("timed out", { status: 504 });
    /** Gives up a put while the proxy has it. Returns the function that delivers the put. */
    const delayedPut = async (value: string) => {
      const delayed = Promise.withResolvers<Send>();
      const stop = new AbortController();
      proxy.onNextWrite = (send) => {
        delayed.resolve(send);
        stop.abort();
        return Promise.resolve(timedOut());
      };
      await rejectsWith("OUTCOME_UNKNOWN", put(value, { signal: stop.signal }));
      return await delayed.promise;
    };
    const price = async () => (await kv.get("price"))?.text();

    proxy.onNextWrite = (send) => send().then(timedOut);
    await put("retried");
    assertEquals((await kv.get("price"))?.version, 1);

    // A read isn't retried, so that the page shows an outage at once.
    proxy.onNextWrite = () => Promise.resolve(timedOut());
    await rejectsWith("UNREACHABLE", (await node.client("default")).count());

    // The page outlives a database, and writes to the next database with that name.
    for (const options of [{}, { shards: 2 }]) {
      await kv.databases.create("shop", options);
      assertEquals((await put("new", { database: "shop" })).version, 1);
      await kv.databases.delete("shop");
    }

    const sendGivenUp = await delayedPut("given up");
    await put("later");
    await sendGivenUp();
    assertEquals(await price(), "later");

    // Each write of one client now makes the store forget the other client.
    using _limits = smallerLimits({ sessionsMax: 1, sessionIdleMsMin: 0 });
    const sendCopy = await delayedPut("copied");
    await sendCopy();
    assertEquals(await price(), "copied");
    await kv.put("price", "of another client");
    await sendCopy();
    assertEquals(await price(), "of another client");
    await put("after its session");
    assertEquals(await price(), "after its session");
  },
);

clusterTest(
  "fetch: SESSION_EXPIRED for a first attempt may be the response to a silent second copy",
  ONE_NODE,
  async (cluster) => {
    using _limits = smallerLimits({ sessionsMax: 1, sessionIdleMsMin: 0 });
    const [address = ""] = cluster.addresses;
    await using direct = await connect(address, { timeoutMs: 30_000 });
    await using proxy = new WriteProxy(address);
    await using web = await connect(proxy.url, { timeoutMs: 30_000 });
    proxy.onNextWrite = async (send) => {
      await send();
      await direct.put("evicts the session", "");
      return await send();
    };
    const error = await rejectsWith("OUTCOME_UNKNOWN", web.increment("count"));
    assertEquals(hasCode(error.cause, "SESSION_EXPIRED"), true);
    assertEquals(await web.increment("count"), 2);
  },
);

clusterTest(
  "fetch: a quota or a permission refuses a write plainly, and then all its copies",
  ONE_NODE,
  async (cluster) => {
    const [address = ""] = cluster.addresses;
    await using direct = await connect(address, { timeoutMs: 30_000 });
    await using proxy = new WriteProxy(address);
    await using web = await connect(proxy.url, { timeoutMs: 30_000 });

    // Each put fills the quota. The second copy comes after the first, or while it is in the log.
    await direct.databases.setQuota("default", { keys: 1 });
    proxy.onNextWrite = (send) => send().then(send);
    assertEquals((await web.put("after", "")).version, 1);
    for (let keys = 2; keys <= 10; keys++) {
      await direct.databases.setQuota("default", { keys });
      proxy.onNextWrite = (send) => Promise.race([send(), send()]);
      assertEquals((await web.put(`during ${keys}`, "")).version, 1);
    }

    // The first copy is held up, and arrives after the refusal, when there is room again.
    let sendCopy: Send | undefined;
    proxy.onNextWrite = (send) => (sendCopy = send)();
    const error = await rejectsWith("QUOTA_EXCEEDED", web.put("refused", ""));
    await direct.databases.setQuota("default", { keys: 20 });
    await sendCopy!();
    assertEquals([error.noEffect, await direct.count()], [true, 10]);

    // The same with a permission, which is granted before the copy arrives.
    const users = new Users(direct), password = "secret";
    for (const name of ["root", "ann"]) {
      await users.add(name, password);
      await users.addRole(name);
      await users.grantRole(name, name);
    }
    await users.grantPermission("ann", "read", { prefix: "a/" });
    await users.enableAuth();
    const login = { password, timeoutMs: 30_000 };
    await using root = await connect(address, { ...login, user: "root" });
    await using ann = await connect(proxy.url, { ...login, user: "ann" });
    proxy.onNextWrite = (send) => (sendCopy = send)();
    await rejectsWith("PERMISSION_DENIED", ann.put("a/1", ""));
    await new Users(root).grantPermission("ann", "readWrite", { prefix: "a/" });
    await sendCopy!();
    await ann.put("a/2", "");
    assertEquals(await root.get("a/1"), null);
  },
);
