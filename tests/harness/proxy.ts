/**
 * A TCP proxy that can delay, hold back and drop connections, to simulate network faults.
 *
 *     node1 ──connects──▶ Proxy ──connects──▶ node2
 *                "forward" ───▶
 *                ◀─── "back"
 *
 * @module
 */

import { setTimeout as delay } from "node:timers/promises";
/** From the client to the target, or back. */
export type Direction = "forward" | "back";

type Inspect = (chunk: Uint8Array) => Promise<void>;

const CHUNK_BYTES = 64 * 1024;

/** Delays or holds back the data of one direction. */
class Gate {
  #open: PromiseWithResolvers<void> | null = null;
  delayMs = 0;
  inspect: Inspect | null = null;

  pause(): void {
    this.#open ??= Promise.withResolvers<void>();
  }

  resume(): void {
    this.#open?.resolve();
    this.#open = null;
  }

  async pass(chunk: Uint8Array): Promise<void> {
    if (this.delayMs > 0) await delay(this.delayMs);
    while (this.#open !== null) await this.#open.promise;
    await this.inspect?.(chunk);
  }
}

/** Forwards connections to a target. */
export class Proxy implements AsyncDisposable {
  readonly #listener: Deno.TcpListener;
  /** Where new connections go, as `host:port`. */
  target: string;
  readonly #gates = { forward: new Gate(), back: new Gate() };
  readonly #connections = new Set<Deno.TcpConn>();
  readonly #running = new Set<Promise<void>>();
  #forgotten = new Set<Deno.TcpConn>();
  #refusing = false;
  readonly #sentBytes = new Map<Deno.TcpConn, number>();
  /**
   * The distance that the proxy simulates. Unlike {@linkcode delay}, it doesn't limit the
   * bandwidth.
   */
  roundTripMs = 0;

  /**
   * Listens on a free port of 127.0.0.1.
   *
   * @param target An address as `host:port`.
   */
  constructor(target: string) {
    this.target = target;
    this.#listener = Deno.listen({ hostname: "127.0.0.1", port: 0 });
    this.#track(this.#accept());
  }

  /** The address of the proxy, as `host:port`. */
  get address(): string {
    return `127.0.0.1:${this.#listener.addr.port}`;
  }

  /** The number of open connections to clients and to the target. */
  get connections(): number {
    return this.#connections.size;
  }

  /** How many bytes clients have sent on each connection so far, closed connections included. */
  get sentBytes(): number[] {
    return [...this.#sentBytes.values()];
  }

  /**
   * Holds back all data, by default in both directions. Connections stay open, and new ones too.
   */
  pause(...directions: Direction[]): void {
    for (const gate of this.#gatesOf(directions)) gate.pause();
  }

  /** Delivers the data that was held back. */
  resume(...directions: Direction[]): void {
    for (const gate of this.#gatesOf(directions)) gate.resume();
  }

  /** Delays each chunk of up to 64 KiB. */
  delay(delayMs: number, ...directions: Direction[]): void {
    for (const gate of this.#gatesOf(directions)) gate.delayMs = delayMs;
  }

  /**
   * Awaits `inspect` before each chunk. If it throws, the chunk is lost, and its connection closes.
   */
  before(direction: Direction, inspect: Inspect): void {
    this.#gates[direction].inspect = inspect;
  }

  /** Closes all connections. Also closes new ones immediately, until {@linkcode accept}. */
  refuse(): void {
    this.#refusing = true;
    this.drop();
  }

  /** Accepts new connections again. */
  accept(): void {
    this.#refusing = false;
  }

  /** Discards all further data of the open connections without closing them, as a NAT may. */
  forget(): void {
    this.#forgotten = new Set(this.#connections);
  }

  /** Closes all connections. New ones are accepted. */
  drop(): void {
    for (const connection of this.#connections) close(connection);
    this.#connections.clear();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#listener.close();
    this.refuse();
    this.resume();
    await Promise.all(this.#running);
  }

  #gatesOf(directions: Direction[]): Gate[] {
    const all: Direction[] = ["forward", "back"];
    return (directions.length === 0 ? all : directions)
      .map((direction) => this.#gates[direction]);
  }

  async #accept(): Promise<void> {
    for await (const near of this.#listener) {
      if (this.#refusing) close(near);
      else this.#track(this.#forward(near));
    }
  }

  async #forward(near: Deno.TcpConn): Promise<void> {
    this.#connections.add(near);
    let far: Deno.TcpConn;
    try {
      const { hostname, port } = new URL(`tcp://${this.target}`);
      far = await Deno.connect({ hostname, port: Number(port) });
    } catch {
      // The target isn't listening. Close the client's connection too.
      this.#end(near);
      return;
    }
    if (!this.#connections.has(near)) return close(far);
    this.#connections.add(far);
    for (const connection of [near, far]) connection.setNoDelay(true);
    await Promise.all([
      this.#pump(near, { to: far, gate: this.#gates.forward }),
      this.#pump(far, { to: near, gate: this.#gates.back }),
    ]);
  }

  async #pump(
    from: Deno.TcpConn,
    { to, gate }: { to: Deno.TcpConn; gate: Gate },
  ): Promise<void> {
    const buffer = new Uint8Array(CHUNK_BYTES);
    let written: Promise<void> = Promise.resolve();
    try {
      while (true) {
        const count = await from.read(buffer);
        if (count !== null && this.#forgotten.has(from)) continue;
        const chunk = buffer.slice(0, count ?? 0);
        if (gate === this.#gates.forward) {
          this.#sentBytes.set(
            from,
            (this.#sentBytes.get(from) ?? 0) + chunk.length,
          );
        }
        await gate.pass(chunk);
        const travel = this.roundTripMs > 0 && delay(this.roundTripMs / 2);
        written = Promise.all([written, travel]).then(async () => {
          for (let at = 0; at < chunk.length;) {
            at += await to.write(chunk.subarray(at));
          }
        });
        if (count === null || !travel) await written;
        else written.catch(() => this.#end(from));
        if (count === null) break;
      }
    } catch {
      // Reset by one side, or dropped by the test. Close both sides.
    }
    this.#end(from);
    this.#end(to);
  }

  #end(connection: Deno.TcpConn): void {
    if (this.#connections.delete(connection)) close(connection);
  }

  #track(work: Promise<void>): void {
    const tracked = work.catch(() => {}).finally(() =>
      this.#running.delete(tracked)
    );
    this.#running.add(tracked);
  }
}

function close(connection: Deno.TcpConn): void {
  try {
    connection.close();
  } catch {
    // Already closed.
  }
}
