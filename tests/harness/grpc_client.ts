/**
 * A plain gRPC client (grpc-js with proto-loader), as a program without a client library has. Tests
 * and benchmarks call dkv and etcd with it. grpc-js is imported dynamically; see needs.ts.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import type * as Grpc from "@grpc/grpc-js";
import type { Options } from "@grpc/proto-loader";
import { assert } from "@std/assert";
import { ROOT } from "./needs.ts";

const CALL_MS = 20_000;

type Method = Grpc.MethodDefinition<object, object>;
type Metadata = Readonly<Record<string, string>>;

/** An authority, and a client's certificate and key, as PEM text. */
export interface PemTls {
  readonly ca: string;
  readonly cert: string;
  readonly key: string;
}

/** By default, field names are in camel case, and 64-bit integers are decimal strings. */
export interface GrpcOptions extends Pick<Options, "keepCase" | "longs"> {
  /** Files in `proto/`. Default: dkv's own API. */
  readonly protos?: readonly string[];
  readonly tls?: PemTls;
  /** True to refuse responses above 4 MiB, as gRPC's clients do by default. */
  readonly hasDefaultLimit?: boolean;
}

export interface CallOptions {
  readonly timeoutMs?: number;
  readonly metadata?: Metadata;
  /** Cancels the call. */
  readonly signal?: AbortSignal;
}

/** The options for etcd's API. */
export const ETCD_API: GrpcOptions = {
  protos: ["etcd/rpc.proto", "etcd/lock.proto", "etcd/election.proto"],
  keepCase: true,
};

/**
 * A connection to one server. Methods have names such as `KV.Put`. A `Buffer` is an encoded
 * request.
 */
export class GrpcClient implements Disposable {
  readonly grpc: typeof Grpc;
  readonly client: Grpc.Client;
  readonly #methods: ReadonlyMap<string, Method>;

  private constructor(
    grpc: typeof Grpc,
    { client, methods }: {
      client: Grpc.Client;
      methods: ReadonlyMap<string, Method>;
    },
  ) {
    this.#methods = methods;
    this.grpc = grpc;
    this.client = client;
  }

  static async open(
    address: string,
    { protos = ["kvstore.proto"], tls, hasDefaultLimit, ...format }:
      GrpcOptions = {},
  ): Promise<GrpcClient> {
    const grpc = await import("@grpc/grpc-js");
    const [ca, key, cert] = [tls?.ca, tls?.key, tls?.cert]
      .map((text) => Buffer.from(text ?? ""));
    const credentials = tls === undefined
      ? grpc.credentials.createInsecure()
      : grpc.credentials.createSsl(ca, key, cert);
    const client = new grpc.Client(address, credentials, {
      "grpc.use_local_subchannel_pool": 1,
      ...!hasDefaultLimit && { "grpc.max_receive_message_length": -1 },
      // Reconnect quickly after a restart.
      "grpc.initial_reconnect_backoff_ms": 50,
      "grpc.max_reconnect_backoff_ms": 200,
      // Deno refuses an IP address as the name of a server.
      ...tls && { "grpc.ssl_target_name_override": "localhost" },
    });
    return new GrpcClient(grpc, {
      client,
      methods: await methodsOf(protos, format),
    });
  }

  /** Makes a unary call. @throws {Grpc.ServiceError} */
  unary<Response>(
    name: string,
    request: object,
    { timeoutMs = CALL_MS, metadata, signal }: CallOptions = {},
  ): Promise<Response> {
    const method = this.method<Response>(name);
    return new Promise((resolve, reject) => {
      const call = this.client.makeUnaryRequest(
        ...method,
        request,
        this.#metadataOf(metadata),
        { deadline: Date.now() + timeoutMs },
        (error, response) => error ? reject(error) : resolve(response!),
      );
      signal?.addEventListener("abort", () => call.cancel());
    });
  }

  /** Makes a server-streaming call. */
  stream<Response>(name: string, request: object, metadata?: Metadata) {
    return this.client.makeServerStreamRequest(
      ...this.method<Response>(name),
      request,
      this.#metadataOf(metadata),
    );
  }

  /** Opens a bidirectional stream. Its event "status" reports errors. */
  duplex<Response>(name: string, metadata?: Metadata) {
    const call = this.client.makeBidiStreamRequest(
      ...this.method<Response>(name),
      this.#metadataOf(metadata),
    );
    call.on("error", () => {});
    return call;
  }

  /** The path of a method, the encoder of its requests and the decoder of its responses. */
  method<Response>(name: string) {
    const method = this.#methods.get(name);
    assert(method !== undefined, `No method ${name}`);
    const encode = (request: object): Buffer =>
      Buffer.isBuffer(request) ? request : method.requestSerialize(request);
    const decode = method.responseDeserialize as (bytes: Buffer) => Response;
    return [method.path, encode, decode] as const;
  }

  [Symbol.dispose](): void {
    this.client.close();
  }

  #metadataOf(values: Metadata = {}): Grpc.Metadata {
    const metadata = new this.grpc.Metadata();
    for (const name in values) metadata.set(name, values[name]!);
    return metadata;
  }
}

/** Parsing the files takes much longer than connecting, so clients share the result. */
const loaded = new Map<string, ReadonlyMap<string, Method>>();

/** The methods of these files, by names such as `KV.Put`. */
async function methodsOf(
  protos: readonly string[],
  format: Options,
): Promise<ReadonlyMap<string, Method>> {
  const { loadSync } = await import("@grpc/proto-loader");
  const key = [protos, format.keepCase, format.longs?.name].join();
  return loaded.getOrInsertComputed(key, () => {
    const definitions = loadSync(
      protos.map((proto) => `${ROOT}proto/${proto}`),
      { longs: String, enums: String, defaults: true, oneofs: true, ...format },
    );
    const methods = new Map<string, Method>();
    for (const [service, definition] of Object.entries(definitions)) {
      if ("format" in definition) continue;
      for (const [name, method] of Object.entries(definition)) {
        methods.set(`${service.split(".").at(-1)}.${name}`, method);
      }
    }
    return methods;
  });
}
