/**
 * A client for KV Connect that can send requests which the real clients cannot, for example beyond
 * their limits. protobufjs encodes the messages of `proto/kvconnect.proto`.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import type { Root } from "protobufjs";

const MESSAGES = {
  snapshot_read: ["SnapshotRead", "SnapshotReadOutput"],
  atomic_write: ["AtomicWrite", "AtomicWriteOutput"],
  watch: ["Watch", null],
} as const;

export interface WireResponse {
  readonly status: number;
  /** The body, if the status is not 200. */
  readonly text: string;
  /** The message, if the status is 200. Enums are names, bytes base64. */
  readonly message: Readonly<Record<string, unknown>>;
}

/** The mutation that sets the key `[name]` to bytes. */
export function setting(name: string, data: Uint8Array) {
  const key = Buffer.from(`\x02${name}\0`);
  return { key, value: { data, encoding: 3 }, mutationType: 1 };
}

/** A database on one node, or behind a balancer. */
export class Wire {
  readonly #root: Root;
  readonly #url: string;
  readonly headers: Readonly<Record<string, string>>;

  private constructor(
    root: Root,
    { url, headers }: { url: string; headers: Record<string, string> },
  ) {
    this.#root = root;
    this.#url = url;
    this.headers = headers;
  }

  /** Exchanges the access token for a data token. */
  static async open(url: string, accessToken: string): Promise<Wire> {
    const { default: protobuf } = await import("protobufjs");
    const path = new URL("../../../proto/kvconnect.proto", import.meta.url);
    const { root } = protobuf.parse(await Deno.readTextFile(path));
    const response = await fetch(url, {
      method: "POST",
      headers: { authorization: `Bearer ${accessToken}` },
      body: '{"supportedVersions":[3]}',
    });
    const text = await response.text();
    if (response.status !== 200) throw new Error(`${response.status}: ${text}`);
    const { token, databaseId } = JSON.parse(text);
    const headers = {
      authorization: `Bearer ${token}`,
      "x-denokv-version": "3",
      "x-denokv-database-id": databaseId,
    };
    return new Wire(root, { url: `${url}/v2`, headers });
  }

  /** Sends a request. Does not read the response to a watch, which never ends. */
  async call(
    method: keyof typeof MESSAGES,
    request: Record<string, unknown>,
  ): Promise<WireResponse> {
    const [input, output] = MESSAGES[method];
    const Input = this.#root.lookupType(`dkv.kvconnect.v1.${input}`);
    const body = Input.encode(Input.fromObject(request)).finish();
    const response = await fetch(`${this.#url}/${method}`, {
      method: "POST",
      headers: this.headers,
      body: new Uint8Array(body),
    });
    const { status } = response;
    if (status !== 200) {
      return { status, text: await response.text(), message: {} };
    }
    if (output === null) {
      await response.body?.cancel();
      return { status, text: "", message: {} };
    }
    const Output = this.#root.lookupType(`dkv.kvconnect.v1.${output}`);
    const message = Output.toObject(Output.decode(await response.bytes()), {
      enums: String,
      longs: Number,
      bytes: String,
      arrays: true,
    });
    return { status, text: "", message };
  }
}
