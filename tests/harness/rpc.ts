/**
 * Calls a node without the client library: any method of a .proto file, also with invalid requests.
 * Errors have dkv's error code.
 *
 *     using rpc = await Rpc.open(cluster.address("node1"));
 *     await rpc.call("KeyValue.Put", { key: bytes("a"), value: bytes("1") });
 *     const stream = rpc.duplex("KeyValue.Watch");
 *
 * 64-bit integers are decimal strings. grpc-js is imported dynamically; see needs.ts.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import type * as Grpc from "@grpc/grpc-js";
import { assert, assertEquals, assertStringIncludes } from "@std/assert";

/** The default time limit for a response. */
const RESPONSE_MS = 10_000;

/** An error response. */
export class Refusal extends Error {
  override name = "Refusal";
  /** The trailer `dkv-code`, or "" if it is missing. */
  readonly code: string;
  /** The gRPC status. */
  readonly status: number;

  constructor({ code, status, details }: {
    code: string;
    status: number;
    details: string;
  }) {
    super(details);
    this.code = code;
    this.status = status;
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
  #taker: PromiseWithResolvers<Response | null> | null = null;
  /** Set when the stream has ended. Null if it ended without an error. */
  #end: Refusal | null | undefined;

  constructor(call: Grpc.ClientReadableStream<Response>) {
    this.#call = call;
    call.on("data", (response: Response) => {
      if (this.#taker === null) this.#waiting.push(response);
      else this.#give(response);
    });
    call.on("error", () => {}); // The event "status" follows and has the details.
    call.on("status", (status) => {
      this.#end = status.code === 0 ? null : toRefusal(status);
      if (this.#taker === null) return;
      if (this.#end === null) this.#give(null);
      else this.#taker.reject(this.#end);
    });
  }

  /** Returns the next response, or null at the end. @throws {Refusal} if the call failed. */
  async next(timeoutMs: number = RESPONSE_MS): Promise<Response | null> {
    const response = this.#waiting.shift();
    if (response !== undefined) return response;
    if (this.#end === null) return null;
    if (this.#end !== undefined) throw this.#end;
    const taker = Promise.withResolvers<Response | null>();
    this.#taker = taker;
    const timer = setTimeout(
      () => taker.reject(new Error(`No response within ${timeoutMs} ms`)),
      timeoutMs,
    );
    try {
      return await taker.promise;
    } finally {
      clearTimeout(timer);
      this.#taker = null;
    }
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
    for (
      let response = await this.next();
      response;
      response = await this.next()
    ) {
      responses.push(response);
    }
    return responses;
  }

  cancel(): void {
    this.#call.cancel();
  }

  #give(response: Response | null): void {
    this.#taker?.resolve(response);
    this.#taker = null;
  }
}

/** A bidirectional stream. */
export class Duplex<Response> extends ResponseStream<Response> {
  readonly #call: Grpc.ClientDuplexStream<unknown, Response>;

  constructor(call: Grpc.ClientDuplexStream<unknown, Response>) {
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
  readonly #grpc: typeof Grpc;
  readonly #client: Grpc.Client;
  readonly #methods: ReadonlyMap<string, Grpc.MethodDefinition<object, object>>;

  private constructor(
    grpc: typeof Grpc,
    { client, methods }: {
      client: Grpc.Client;
      methods: ReadonlyMap<string, Grpc.MethodDefinition<object, object>>;
    },
  ) {
    this.#grpc = grpc;
    this.#client = client;
    this.#methods = methods;
  }

  /**
   * @param protos Files in `proto/`. Their methods have names such as `KeyValue.Put`.
   */
  static async open(
    address: string,
    protos: readonly string[] = ["kvstore.proto"],
  ): Promise<Rpc> {
    const grpc = await import("@grpc/grpc-js");
    const { loadSync } = await import("@grpc/proto-loader");
    const methods = new Map<string, Grpc.MethodDefinition<object, object>>();
    for (const proto of protos) {
      const path = new URL(`../../proto/${proto}`, import.meta.url).pathname;
      const definitions = loadSync(decodeURIComponent(path), {
        longs: String,
        enums: String,
        defaults: true,
        oneofs: true,
      });
      for (const [service, definition] of Object.entries(definitions)) {
        if ("format" in definition) continue;
        for (const [name, method] of Object.entries(definition)) {
          methods.set(`${service.split(".").at(-1)}.${name}`, method);
        }
      }
    }
    const client = new grpc.Client(address, grpc.credentials.createInsecure(), {
      "grpc.use_local_subchannel_pool": 1,
      "grpc.max_receive_message_length": -1,
      "grpc.max_send_message_length": -1,
      "grpc.initial_reconnect_backoff_ms": 50,
      "grpc.min_reconnect_backoff_ms": 50,
      "grpc.max_reconnect_backoff_ms": 200,
    });
    return new Rpc(grpc, { client, methods });
  }

  /** Makes a unary call. A `Buffer` is sent as an encoded request. */
  call<Response>(
    method: string,
    request: object | Buffer,
    { timeoutMs = RESPONSE_MS, metadata = {}, signal }: {
      timeoutMs?: number;
      metadata?: Readonly<Record<string, string>>;
      signal?: AbortSignal;
    } = {},
  ): Promise<Response> {
    const { path, responseDeserialize } = this.#method(method);
    return new Promise((resolve, reject) => {
      const call = this.#client.makeUnaryRequest(
        path,
        this.#serializer(method),
        responseDeserialize,
        request,
        this.#metadataOf(metadata),
        { deadline: Date.now() + timeoutMs },
        (error, response) => {
          if (error) reject(toRefusal(error));
          else resolve(response as Response);
        },
      );
      signal?.addEventListener("abort", () => call.cancel());
    });
  }

  /** Makes a server-streaming call. */
  list<Response>(
    method: string,
    request: object | Buffer,
  ): ResponseStream<Response> {
    const { path, responseDeserialize } = this.#method(method);
    return new ResponseStream(
      this.#client.makeServerStreamRequest<object, Response>(
        path,
        this.#serializer(method),
        responseDeserialize as (bytes: Buffer) => Response,
        request,
      ),
    );
  }

  /** Opens a bidirectional stream. */
  duplex<Response>(
    method: string,
    metadata: Readonly<Record<string, string>> = {},
  ): Duplex<Response> {
    const { path, responseDeserialize } = this.#method(method);
    return new Duplex(
      this.#client.makeBidiStreamRequest<unknown, Response>(
        path,
        this.#serializer(method) as (value: unknown) => Buffer,
        responseDeserialize as (bytes: Buffer) => Response,
        this.#metadataOf(metadata),
      ),
    );
  }

  /** Opens a bidirectional stream of encoded messages, for services without a .proto file here. */
  raw(path: string): Duplex<Buffer> {
    const itself = (bytes: unknown) => bytes as Buffer;
    return new Duplex(
      this.#client.makeBidiStreamRequest<unknown, Buffer>(path, itself, itself),
    );
  }

  [Symbol.dispose](): void {
    this.#client.close();
  }

  #metadataOf(values: Readonly<Record<string, string>>): Grpc.Metadata {
    const metadata = new this.#grpc.Metadata();
    for (const [name, value] of Object.entries(values)) {
      metadata.set(name, value);
    }
    return metadata;
  }

  #method(name: string): Grpc.MethodDefinition<object, object> {
    const method = this.#methods.get(name);
    assert(method !== undefined, `No method ${name}`);
    return method;
  }

  #serializer(name: string): (request: object) => Buffer {
    const { requestSerialize } = this.#method(name);
    return (request) =>
      Buffer.isBuffer(request) ? request : requestSerialize(request);
  }
}

function toRefusal(status: Grpc.StatusObject | Grpc.ServiceError): Refusal {
  const [code = ""] = status.metadata?.get("dkv-code") ?? [];
  return new Refusal({
    code: String(code),
    status: status.code,
    details: status.details,
  });
}
