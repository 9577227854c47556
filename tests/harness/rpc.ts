/**
 * Calls a node without the client library: any method of a .proto file, also with invalid requests.
 * Errors have dkv's error code.
 *
 *     using rpc = await Rpc.open(cluster.address("node1"));
 *     await rpc.call("KeyValue.Put", { key: bytes("a"), value: bytes("1") });
 *     const stream = rpc.duplex("KeyValue.Watch");
 *
 * 64-bit integers are decimal strings.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import type * as Grpc from "@grpc/grpc-js";
import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { type CallOptions, GrpcClient } from "./grpc_client.ts";
import { withTimeout } from "./timeout.ts";

/** The default time limit for a response. */
const RESPONSE_MS = 10_000;

/** An error response. */
export class Refusal extends Error {
  override name = "Refusal";
  /** The trailer `dkv-code`, or "" if it is missing. */
  readonly code: string;
  /** The gRPC status. */
  readonly status: number;

  constructor({ code, details, metadata }: Grpc.StatusObject) {
    super(details);
    this.code = String(metadata?.get("dkv-code")[0] ?? "");
    this.status = code;
  }
}

/** Returns the error of a call that must fail. */
export async function refused(call: Promise<unknown>): Promise<Refusal> {
  const outcome = await call.then((response) => response, (error) => error);
  assert(
    outcome instanceof Refusal,
    `expected an error response, got ${JSON.stringify(outcome)} ${outcome}`,
  );
  return outcome;
}

/** Checks that a call fails with `code`, and that the message includes everything in `includes`. */
export async function assertRefused(
  call: Promise<unknown>,
  { code, includes = [] }: {
    code: string;
    includes?: readonly (string | number)[];
  },
): Promise<void> {
  const refusal = await refused(call);
  assertEquals(refusal.code, code, refusal.message);
  for (const part of includes) {
    assertStringIncludes(refusal.message, String(part));
  }
}

/** A stream of responses that a test reads one at a time. */
export class ResponseStream<Response> {
  readonly #call: Grpc.ClientReadableStream<Response>;
  readonly #waiting: Response[] = [];
  #wake = () => {};
  /** Set when the stream has ended. Null if it ended without an error. */
  #end: Refusal | null | undefined;

  constructor(call: Grpc.ClientReadableStream<Response>) {
    this.#call = call;
    call.on("data", (response: Response) => {
      this.#waiting.push(response);
      this.#wake();
    });
    call.on("error", () => {}); // The event "status" follows and has the details.
    call.on("status", (status) => {
      this.#end = status.code === 0 ? null : new Refusal(status);
      this.#wake();
    });
  }

  /** Returns the next response, or null at the end. @throws {Refusal} if the call failed. */
  async next(timeoutMs: number = RESPONSE_MS): Promise<Response | null> {
    if (this.#waiting.length === 0 && this.#end === undefined) {
      const woken = new Promise<void>((resolve) => this.#wake = resolve);
      const late = () => new Error(`No response within ${timeoutMs} ms`);
      await withTimeout(woken, { timeoutMs, signal: undefined, late });
    }
    if (this.#waiting.length === 0 && this.#end) throw this.#end;
    return this.#waiting.shift() ?? null;
  }

  /** Returns the next response. Fails the test if the stream has ended. */
  async expect(timeoutMs?: number): Promise<Response> {
    const response = await this.next(timeoutMs);
    assert(response !== null, "the stream ended");
    return response;
  }

  /** Returns all remaining responses. */
  async all(): Promise<Response[]> {
    const responses: Response[] = [];
    for (let one; (one = await this.next());) responses.push(one);
    return responses;
  }

  cancel(): void {
    this.#call.cancel();
  }
}

/** A bidirectional stream. */
export class Duplex<Response> extends ResponseStream<Response> {
  readonly #call: Grpc.ClientDuplexStream<object, Response>;

  constructor(call: Grpc.ClientDuplexStream<object, Response>) {
    super(call);
    this.#call = call;
  }

  /** Sends a message or an encoded message. */
  send(request: object | Buffer): void {
    this.#call.write(request);
  }

  /** Closes the sending side. */
  end(): void {
    this.#call.end();
  }
}

/** A connection to one node. */
export class Rpc implements Disposable {
  readonly #client: GrpcClient;

  private constructor(client: GrpcClient) {
    this.#client = client;
  }

  /**
   * @param protos Files in `proto/`. Their methods have names such as `KeyValue.Put`.
   */
  static async open(
    address: string,
    protos: readonly string[] = ["kvstore.proto"],
  ): Promise<Rpc> {
    return new Rpc(await GrpcClient.open(address, { protos }));
  }

  /** Opens a connection that refuses responses above 4 MiB, as gRPC's clients do by default. */
  static async openWithDefaultLimit(address: string): Promise<Rpc> {
    return new Rpc(await GrpcClient.open(address, { hasDefaultLimit: true }));
  }

  /** Makes a unary call. A `Buffer` is sent as an encoded request. */
  call<Response>(
    method: string,
    request: object,
    options: CallOptions = {},
  ): Promise<Response> {
    return this.#client
      .unary<Response>(method, request, { timeoutMs: RESPONSE_MS, ...options })
      .catch((error) => Promise.reject(new Refusal(error)));
  }

  /** Makes a server-streaming call. */
  list<Response>(method: string, request: object): ResponseStream<Response> {
    return new ResponseStream(this.#client.stream<Response>(method, request));
  }

  /** Opens a bidirectional stream. */
  duplex<Response>(method: string, metadata = {}): Duplex<Response> {
    return new Duplex(this.#client.duplex<Response>(method, metadata));
  }

  /** Opens a bidirectional stream of encoded messages, for services without a .proto file here. */
  raw(path: string): Duplex<Buffer> {
    const itself = (bytes: unknown) => bytes as Buffer;
    return new Duplex(
      this.#client.client.makeBidiStreamRequest(path, itself, itself),
    );
  }

  [Symbol.dispose](): void {
    this.#client[Symbol.dispose]();
  }
}
