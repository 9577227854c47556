/**
 * A client of the etcd API for tests. Responses and errors are plain data that can be compared and
 * printed: 64-bit integers are decimal strings, and bytes are latin1 strings.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import type * as Grpc from "@grpc/grpc-js";
import {
  type CallOptions,
  ETCD_API,
  GrpcClient,
} from "../../harness/grpc_client.ts";

const CALL_TIMEOUT_MS = 10_000;

/** A message from the server. */
export type Message = Readonly<Record<string, unknown>>;

/** What came of a call. */
export type Outcome =
  | { readonly response: Message }
  | { readonly error: { readonly code: string; readonly message: string } };

/** A bidirectional stream. */
export interface DuplexStream {
  send(request: object): void;
  /** Sends nothing more. The server can still respond. */
  end(): void;
  cancel(): void;
}

export interface StreamListener {
  onMessage(message: Message): void;
  /** Called once; null if the stream ended without an error. */
  onEnd(outcome: Outcome | null): void;
}

/** A `Member` message, as far as tests look at it. */
export interface Member {
  ID: string;
  name: string;
  isLearner: boolean;
  peerURLs: string[];
  clientURLs: string[];
}

/** Methods are named by service and method, without the package: `KV.Put`. */
export class EtcdClient implements Disposable {
  readonly address: string;
  readonly #client: GrpcClient;
  /** The token of the logged-in user. Each call sends it, unless it is empty. */
  token = "";

  private constructor(address: string, client: GrpcClient) {
    this.address = address;
    this.#client = client;
  }

  static async open(address: string): Promise<EtcdClient> {
    return new EtcdClient(address, await GrpcClient.open(address, ETCD_API));
  }

  /** Resolves with the response; rejects if the call fails. */
  async call(
    name: string,
    request: object = {},
    options: CallOptions = {},
  ): Promise<Message> {
    const outcome = await this.tryCall(name, request, options);
    if ("response" in outcome) return outcome.response;
    const { code, message } = outcome.error;
    throw new Error(`${this.address}: ${name}: ${code}: ${message}`);
  }

  /**
   * Resolves with a response or an error; never rejects. A bidirectional stream gets one request,
   * and must send one response.
   */
  tryCall(
    name: string,
    request: object = {},
    options: CallOptions = {},
  ): Promise<Outcome> {
    return this.#client.unary(name, request, {
      timeoutMs: CALL_TIMEOUT_MS,
      metadata: this.#metadata(),
      ...options,
    }).then(
      (response) => ({ response: toPlain(response) as Message }),
      (error) => this.errorOf(error),
    );
  }

  async members(request: object = {}): Promise<Member[]> {
    const { members } = await this.call("Cluster.MemberList", request);
    return members as Member[];
  }

  #metadata(): Record<string, string> {
    return this.token === "" ? {} : { token: this.token };
  }

  codecOf(name: string) {
    const [path, encode, parse] = this.#client.method(name);
    const decode = (bytes: Buffer) => toPlain(parse(bytes)) as Message;
    return { path, encode, decode };
  }

  /** A stream of responses to one request. */
  stream(
    name: string,
    request: object = {},
  ): Grpc.ClientReadableStream<Message> {
    const { path, encode, decode } = this.codecOf(name);
    return this.#client.client.makeServerStreamRequest(
      path,
      encode,
      decode,
      request,
    );
  }

  duplex(name: string, listener: StreamListener): DuplexStream {
    const call = this.#client.duplex(name, this.#metadata());
    call.on("data", (message) => {
      listener.onMessage(toPlain(message) as Message);
    });
    call.on("status", (status) => {
      listener.onEnd(status.code === 0 ? null : this.errorOf(status));
    });
    return {
      send: (request) => call.write(request),
      end: () => call.end(),
      cancel: () => call.cancel(),
    };
  }

  close(): void {
    this.#client[Symbol.dispose]();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  errorOf({ code, details }: Omit<Grpc.StatusObject, "metadata">): Outcome {
    return {
      error: { code: this.#client.grpc.status[code], message: details },
    };
  }
}

/** A message with its bytes as latin1 strings. */
function toPlain(value: unknown): unknown {
  if (Buffer.isBuffer(value)) return value.toString("latin1");
  if (Array.isArray(value)) return value.map(toPlain);
  if (typeof value !== "object" || value === null) return value;
  const fields: Record<string, unknown> = {};
  for (const name in value) {
    fields[name] = toPlain((value as Record<string, unknown>)[name]);
  }
  return fields;
}
