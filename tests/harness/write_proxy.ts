/**
 * A proxy for HTTP that leaves it to a test when, and how often, a write reaches the node.
 *
 * @module
 */

/** Passes the write on to the node, again with each call. */
export type Send = () => Promise<Response>;

export class WriteProxy implements AsyncDisposable {
  /** Handles the next write. Later writes are passed on as usual. */
  onNextWrite: ((send: Send) => Promise<Response>) | null = null;
  readonly #server: Deno.HttpServer<Deno.NetAddr>;

  constructor(address: string) {
    const options = { hostname: "127.0.0.1", port: 0, onListen() {} };
    this.#server = Deno.serve(options, async (request) => {
      const { pathname } = new URL(request.url);
      const { method } = request;
      const headers = new Headers(request.headers);
      const body = await request.bytes();
      const send = async () => {
        const url = `http://${address}${pathname}`;
        const response = await fetch(url, { method, headers, body });
        return new Response(await response.bytes(), response);
      };
      const { onNextWrite } = this;
      if (pathname.endsWith("/Status") || !onNextWrite) return await send();
      this.onNextWrite = null;
      return await onNextWrite(send);
    });
  }

  get url(): string {
    return `http://127.0.0.1:${this.#server.addr.port}`;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#server.shutdown();
  }
}
