/**
 * Passes requests of Deno KV's clients on to another node if this one can't serve them itself: because
 * its full disk takes no more log entries, or because it has no replica of the database.
 * `server/proxy.ts` does the same for gRPC.
 *
 * They go to the other node's address for gRPC, the only one that every node may connect to.
 *
 * @module
 */

import { type IncomingMessage, request as httpRequest } from "node:http";
import { request as httpsRequest } from "node:https";
import { joinBytes } from "../base/bytes.ts";
import { DkvError } from "../base/errors.ts";
import type { PeerTlsOptions } from "../tls/peer_credentials.ts";
import type {
  BodySource,
  HttpRequest,
  HttpResponse,
} from "../server/http_routes.ts";
import { hopHeaders, hopOf } from "../server/proxy.ts";
import type { ProxyTarget } from "../service/database_router.ts";

const HEADERS: readonly string[] = [
  "authorization",
  "x-denokv-version",
  "x-denokv-database-id",
  "x-transaction-domain-id",
];

/** True for a request that another node has passed on. Browsers always send an origin with POST. */
export function isProxied(request: HttpRequest): boolean {
  return hopOf(request.header) !== null && request.header("origin") === null;
}

interface ProxyOptions extends ProxyTarget {
  readonly body: Uint8Array;
  /** Null without encryption. */
  readonly tls: PeerTlsOptions | null;
}

/**
 * Sends a request to the other node, and returns its response.
 *
 * @throws {DkvError} UNREACHABLE if the node didn't get the request, OUTCOME_UNKNOWN if it may have.
 */
export async function proxy(
  request: HttpRequest,
  options: ProxyOptions,
): Promise<HttpResponse> {
  const { address } = options;
  try {
    const response = await send(request, options);
    const isStream = response.headers["content-length"] === undefined;
    return {
      status: response.statusCode ?? 502,
      type: response.headers["content-type"] ?? "application/octet-stream",
      body: isStream
        ? new ProxiedStream(response)
        : joinBytes(await Array.fromAsync(response)),
    };
  } catch (cause) {
    const { code, message } = cause as Error & { code?: string };
    throw new DkvError(
      code === "ECONNREFUSED" ? "UNREACHABLE" : "OUTCOME_UNKNOWN",
      `The node at ${address} did not respond: ${message}`,
      { cause },
    );
  }
}

function send(
  { method, path, header }: HttpRequest,
  { body, address, tls, ...hop }: ProxyOptions,
): Promise<IncomingMessage> {
  const headers: Record<string, string | number> = {
    ...Object.fromEntries(hopHeaders(hop)),
    "content-length": body.length,
  };
  for (const name of HEADERS) {
    const value = header(name);
    if (value !== null) headers[name] = value;
  }
  const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>();
  // Without an agent: on a reused connection that breaks, the outcome of a write would be unknown.
  const options = { method, headers, agent: false };
  const call = tls === null
    ? httpRequest(`http://${address}${path}`, options)
    : httpsRequest(`https://${address}${path}`, { ...options, ...tls });
  call.on("response", resolve);
  call.on("error", reject);
  call.end(body);
  return promise;
}

/** The response to a watch. */
class ProxiedStream implements BodySource {
  readonly #response: IncomingMessage;
  readonly #parts: AsyncIterator<Uint8Array>;

  constructor(response: IncomingMessage) {
    this.#response = response;
    this.#parts = response[Symbol.asyncIterator]();
  }

  async next(): Promise<Uint8Array | null> {
    try {
      const { value, done } = await this.#parts.next();
      return done === true ? null : value;
    } catch {
      return null; // The connection to the other node broke. The client opens another watch.
    }
  }

  stop(): void {
    this.#response.destroy();
  }
}
