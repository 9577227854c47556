/**
 * A gRPC server for all methods of `proto/kvstore.proto`, whose responses a test chooses.
 *
 * @module
 */

import type * as Grpc from "@grpc/grpc-js";

export type FakeCall<Request> = Grpc.ServerDuplexStream<Request, object>;

let methods: Grpc.MethodDefinition<object, object>[] | undefined;

/** Calls `serve` for each request of any method. Every call is a stream, which `serve` must end. */
export async function serveFake<Request>(
  serve: (request: Request, call: FakeCall<Request>) => void,
): Promise<{ address: string } & Disposable> {
  const grpc = await import("@grpc/grpc-js");
  const { loadSync } = await import("@grpc/proto-loader");
  const path = new URL("../../proto/kvstore.proto", import.meta.url).pathname;
  methods ??= Object.values(loadSync(path, { longs: Number, defaults: true }))
    .flatMap((service) => "format" in service ? [] : Object.values(service));
  const server = new grpc.Server();
  const handle = (call: FakeCall<Request>) =>
    call.on("data", (request) => serve(request, call)).on("error", () => {});
  for (const { path, responseSerialize, requestDeserialize } of methods) {
    server.register(
      path,
      handle,
      responseSerialize,
      requestDeserialize,
      "bidi",
    );
  }
  const port = await new Promise((resolve, reject) =>
    server.bindAsync(
      "127.0.0.1:0",
      grpc.ServerCredentials.createInsecure(),
      (error, port) => error ? reject(error) : resolve(port),
    )
  );
  return {
    address: `127.0.0.1:${port}`,
    [Symbol.dispose]: () => server.forceShutdown(),
  };
}

/** Stops the client's clock, so that the client sends nothing again while a response is late. */
export function stopClock(): { advance(ms: number): void } & Disposable {
  let nowMs = performance.now();
  performance.now = () => nowMs;
  // A wall clock that went on would look like a suspension of the machine.
  const realWallMs = Date.now;
  const leadMs = realWallMs() - nowMs;
  Date.now = () => Math.floor(nowMs + leadMs);
  return {
    advance: (ms) => nowMs += ms,
    [Symbol.dispose]() {
      Date.now = realWallMs;
      Reflect.deleteProperty(performance, "now");
    },
  };
}
