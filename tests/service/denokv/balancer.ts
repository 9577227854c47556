/**
 * A load balancer for the nodes of a test cluster: HTTP/1.1 and h2c to clients, HTTP/1.1 to nodes.
 * It counts the atomic writes that it forwards, because clients retry writes without their program
 * knowing.
 *
 * ```text
 *   program ── kv.atomic() ──▶ client ── atomic_write ──▶ balancer ── atomic_write ──▶ node
 *      counts attempts            └── retries ──────────────▶ counts requests
 * ```
 *
 * It forwards each request once. If the node dies it responds with 502, which clients treat like a
 * broken connection.
 *
 * @module
 */

/** How long an unreachable node gets no requests. */
const UNREACHABLE_MS = 1000;
/** The request headers that are forwarded. */
const FORWARDED = /^(authorization|content-type|x-)/;

export class Balancer implements AsyncDisposable {
  /** `http://host:port`. */
  readonly url: string;
  /** The number of forwarded atomic writes, including failed ones. */
  writes = 0;
  readonly #server: Deno.HttpServer<Deno.NetAddr>;
  readonly #nodes: { readonly url: string; unreachableUntilMs: number }[];
  #turn = 0;

  constructor(urls: readonly string[]) {
    this.#nodes = urls.map((url) => ({ url, unreachableUntilMs: 0 }));
    this.#server = Deno.serve(
      { hostname: "127.0.0.1", port: 0, onListen: () => {} },
      (request) => this.#forward(request),
    );
    this.url = `http://127.0.0.1:${this.#server.addr.port}`;
  }

  async #forward(request: Request): Promise<Response> {
    const { pathname } = new URL(request.url);
    const headers = [...request.headers].filter(([name]) =>
      FORWARDED.test(name)
    );
    const body = await request.bytes();
    const node = this.#next();
    if (pathname.endsWith("/atomic_write")) this.writes++;
    try {
      const { method } = request;
      const response = await fetch(node.url + pathname, {
        method,
        headers,
        body,
      });
      const type = response.headers.get("content-type") ?? "";
      return new Response(response.body, {
        status: response.status,
        headers: { "content-type": type },
      });
    } catch {
      node.unreachableUntilMs = performance.now() + UNREACHABLE_MS;
      return new Response("The node is unreachable\n", { status: 502 });
    }
  }

  /** Round robin over the reachable nodes, or over all if none is. */
  #next(): { readonly url: string; unreachableUntilMs: number } {
    const nowMs = performance.now();
    const ready = this.#nodes.filter(({ unreachableUntilMs }) =>
      unreachableUntilMs <= nowMs
    );
    const choice = ready.length > 0 ? ready : this.#nodes;
    return choice[this.#turn++ % choice.length]!;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#server.shutdown();
  }
}
