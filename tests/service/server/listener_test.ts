/** A node that has been short of file descriptors listens anew. */

import { Server } from "node:net";
import { Listener } from "../../../service/server/listener.ts";
import { observe, wrap } from "../../costs/counters.ts";
import { eventually } from "../../harness/cluster.ts";
import { needs, NODE_NEEDS, tempDir } from "../../harness/needs.ts";

/** Starts a server. While its folder is away, the server finds that it can't open files. */
async function start(stack: AsyncDisposableStack) {
  const { GrpcServer } = await import("../../../service/server/server.ts");
  const { HttpRoutes } = await import("../../../service/server/http_routes.ts");
  const folder = `${stack.use(await tempDir()).path}/readable`;
  const server = new GrpcServer({ readable: folder });
  stack.defer(() => server.destroy());
  const routes = new HttpRoutes({
    routes: [],
    hostNames: new Set(),
    notFound: "Nothing here",
    onFatalError: reportError,
  });
  const port = await server.listen(
    { address: "", host: "127.0.0.1", port: 0 },
    { routes },
  );
  const request = async () => {
    using client = Deno.createHttpClient({});
    return await (await fetch(`http://127.0.0.1:${port}/`, { client })).text();
  };
  return { request, endShortage: () => Deno.mkdirSync(folder) };
}

/** Waits until a listener tries to open its port again. */
async function reopening(): Promise<void> {
  let hasTried = false;
  using _opens = observe(Listener.prototype, "open", () => hasTried = true);
  await eventually("a new server", () => hasTried);
}

needs(
  NODE_NEEDS,
  "listener: is renewed after a shortage that ends between two ticks",
  async () => {
    await using stack = new AsyncDisposableStack();
    const { request, endShortage } = await start(stack);
    await eventually("a request during the shortage", request);
    endShortage();
    await Promise.all([reopening(), eventually("a request after it", request)]);
  },
);

needs(
  NODE_NEEDS,
  "listener: is renewed during a shortage that no connection has met",
  async () => {
    await using stack = new AsyncDisposableStack();
    await start(stack);
    await reopening();
  },
);

needs(
  NODE_NEEDS,
  "listener: tries again if its last renewal fails",
  async () => {
    await using stack = new AsyncDisposableStack();
    const { request, endShortage } = await start(stack);
    await eventually("a request during the shortage", request);
    endShortage();
    {
      using _failure = wrap(Server.prototype, "listen", () => {
        throw new Error("The address isn't free yet");
      });
      await reopening();
    }
    await eventually("a request after the renewal", request);
  },
);
