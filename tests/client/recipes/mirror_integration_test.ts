/** The first load of a mirror, through a proxy that decides in which order its requests arrive. */

import { assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import type { Mirror } from "../../../client/recipes/mirror.ts";
import { eventually, type TestCluster } from "../../harness/cluster.ts";
import { clientSteps } from "../helpers.ts";

const OPTIONS = { staleMsMax: 600_000 };

/** Lets a test wait before a request reaches the node, and holds back all confirmations. */
class Proxy implements AsyncDisposable {
  /** The methods `List` and `Watch`, in the order in which the node has begun to answer them. */
  readonly answered: string[] = [];
  readonly confirms = Promise.withResolvers<void>();
  readonly #server: Deno.HttpServer<Deno.NetAddr>;

  constructor(
    cluster: TestCluster,
    before: (method: string) => unknown = () => {},
  ) {
    let watches = 0;
    const options = { hostname: "127.0.0.1", port: 0, onListen() {} };
    this.#server = Deno.serve(options, async (request) => {
      const { pathname } = new URL(request.url), { method, headers } = request;
      const body = await request.bytes(), name = pathname.split("/").at(-1)!;
      // Over fetch, each confirmation opens the watch again.
      if (name === "Watch" && ++watches > 1) await this.confirms.promise;
      await before(name);
      const url = `http://${cluster.addresses[0]}${pathname}`;
      const response = await fetch(url, { method, headers, body });
      const [own, copy] = response.body!.tee(), reader = copy.getReader();
      await reader.read();
      reader.cancel().catch(() => {});
      if (name === "List" || name === "Watch") this.answered.push(name);
      return new Response(own, response);
    });
  }

  connect() {
    const url = `http://127.0.0.1:${this.#server.addr.port}`;
    return connect(url, { timeoutMs: 60_000 });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.confirms.resolve();
    await this.#server.shutdown();
  }
}

const textsOf = (mirror: Mirror) => mirror.list().map((entry) => entry.text());

clientSteps("mirror", {
  async "a small prefix is fresh after one list and one watch, in either order"(
    kv,
    cluster,
  ) {
    for (
      const [first, second] of [["List", "Watch"], ["Watch", "List"]] as const
    ) {
      for (const writesBetween of [false, true]) {
        const prefix = `${first}-${writesBetween}/`;
        await kv.put(`${prefix}a`, "old");
        let hasWritten = !writesBetween, hasAsked = false;
        await using proxy: Proxy = new Proxy(cluster, async (method) => {
          hasAsked ||= method === second;
          // Neither request waits for the answer to the other.
          if (method === first) await eventually(second, () => hasAsked);
          if (method !== second) return;
          await eventually(first, () => proxy.answered.includes(first));
          if (hasWritten) return;
          hasWritten = true;
          await kv.atomic().delete(`${prefix}a`).put(`${prefix}b`, "new")
            .commit();
        });
        await using web = await proxy.connect();
        using mirror = await web.mirror(prefix, OPTIONS);
        const listed = writesBetween && first === "Watch" ? "new" : "old";
        assertEquals([textsOf(mirror), mirror.isStale], [[listed], false]);
        proxy.confirms.resolve();
        await web.put(`${prefix}c`, "own");
        assertEquals(
          [textsOf(mirror), mirror.isStale],
          [[
            writesBetween ? "new" : "old",
            "own",
          ], false],
        );
      }
    }
  },

  async "a mirror that is still opening doesn't miss a write of its client"(
    kv,
    cluster,
  ) {
    await kv.put("own/a", "old");
    const written = Promise.withResolvers<void>();
    await using proxy = new Proxy(
      cluster,
      (method) => method === "Watch" && written.promise,
    );
    await using web = await proxy.connect();
    const opening = web.mirror("own/", OPTIONS);
    await eventually("the list", () => proxy.answered.includes("List"));
    await web.put("own/a", "new");
    written.resolve();
    proxy.confirms.resolve();
    using mirror = await opening;
    assertEquals(textsOf(mirror), ["new"]);
  },

  async "a prefix that needs several calls is loaded completely"(kv) {
    await Promise.all(
      Array.from({ length: 1001 }, (_, at) => kv.put(`large/${at}`, "")),
    );
    using mirror = await kv.mirror("large/", OPTIONS);
    assertEquals([mirror.list().length, mirror.isStale], [1001, false]);
  },
});
