/**
 * A client without any library of dkv: proto-loader reads `proto/kvstore.proto`, and grpc-js makes
 * the calls. A program in any language with gRPC can do the same. Unlike the client library, this
 * client talks to one node, and retries nothing.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { Client, credentials } from "@grpc/grpc-js";
import { loadSync, type ServiceDefinition } from "@grpc/proto-loader";
import { protoFile } from "../installation.ts";
import { StepFailed } from "./report.ts";

const TIMEOUT_MS = 15_000;

const PACKAGE = loadSync(protoFile(), { longs: Number, defaults: true });
const KEY_VALUE = PACKAGE["kvstore.v1.KeyValue"] as ServiceDefinition;

/** The fields of the message `Entry` that the demo reads. */
interface PlainEntry {
  readonly value: Buffer;
  readonly version: number;
  readonly modRevision: number;
}

/** Calls the service `KeyValue` of one node. */
export class PlainClient implements Disposable {
  readonly #grpc: Client;

  constructor(address: string) {
    // The demo has no permission to connect to a proxy or a name server.
    this.#grpc = new Client(address, credentials.createInsecure(), {
      "grpc.enable_http_proxy": 0,
      "grpc.service_config_disable_resolution": 1,
    });
  }

  put(
    key: string,
    value: string,
  ): Promise<{ revision: number; version: number }> {
    return this.#call("Put", {
      key: Buffer.from(key),
      value: Buffer.from(value),
    });
  }

  get(
    key: string,
    options: { allowStale?: boolean; revision?: number } = {},
  ): Promise<{ entry: PlainEntry | null }> {
    return this.#call("Get", { key: Buffer.from(key), ...options });
  }

  delete(key: string): Promise<{ revision: number; deleted: number }> {
    return this.#call("Delete", { key: Buffer.from(key) });
  }

  [Symbol.dispose](): void {
    this.#grpc.close();
  }

  #call<Response>(method: string, request: object): Promise<Response> {
    const { path, requestSerialize, responseDeserialize } = KEY_VALUE[method]!;
    return new Promise((resolve, reject) => {
      this.#grpc.makeUnaryRequest(
        path,
        requestSerialize,
        responseDeserialize,
        request,
        { deadline: Date.now() + TIMEOUT_MS },
        (error, response) => {
          if (error) {
            reject(new StepFailed(`${method} failed: ${error.message}`));
          } else resolve(response as Response);
        },
      );
    });
  }
}
