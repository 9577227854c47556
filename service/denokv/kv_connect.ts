/**
 * The server for KV Connect, the protocol of `Deno.openKv(url)` and `npm:@deno/kv`.
 *
 * ```text
 *   POST /                    access token    returns the database id, data path and data token
 *   POST /v2/snapshot_read    data token      reads ranges, all at one revision
 *   POST /v2/atomic_write     data token      proposes a command
 *   POST /v2/watch            data token      streams changes of keys
 * ```
 *
 * An access token is also its own data token. It gives access to one Deno KV database, whose _home_
 * is the dkv database that stores its entries: the database with the same name, or `default`.
 *
 * After a 5xx response or a broken connection, clients send a write again, without an id that would
 * identify it. So a write gets a 5xx response only if it certainly had no effect. If its outcome is
 * still unknown after a wait much longer than an election, the response is 409, and the program's
 * call throws.
 *
 * @module
 */

import type { ApiOptions } from "../server/contexts.ts";
import { toError } from "../server/call_errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { NO_DATABASE, type OperationCode } from "../server/operation_counts.ts";
import {
  accessOf,
  DEVELOPMENT_TOKEN,
  developmentAccess,
  type KvConnectAccess,
} from "./databases.ts";
import { DkvError } from "../../base/errors.ts";
import { ERROR_TABLE } from "../../base/error_table.ts";
import {
  type AcceptedRequest,
  type HttpRequest,
  type HttpResponse,
  jsonResponse,
  textResponse,
} from "../server/http_routes.ts";
import {
  type DataCall,
  refuse,
  RequestError,
  toAtomicWrite,
  toReads,
  toWatchedKeys,
} from "./convert.ts";
import { encode } from "../../base/encoding/protobuf.ts";
import { toVersionstamp } from "../../proto/formats/denokv_value.ts";
import { writeAtomicWriteOutput } from "../../proto/generated/kvconnect.ts";
import { snapshotRead } from "./snapshot_reads.ts";
import { KeysWatch } from "./watch.ts";
import { type CallHandle, detached } from "../../base/call.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import { hopOf } from "../server/proxy.ts";
import { keyAccess } from "../../cluster/group/read_gate.ts";
import { all } from "../../store/users/footprint.ts";
import { isByteStream } from "../../base/encoding/bytes.ts";
import {
  decodeLeniently,
  withoutByteOrderMark,
} from "../../base/encoding/utf8.ts";

/** The versions of the protocol that the server supports, the newest first. */
const VERSIONS = [3, 2, 1];
const SUPPORTED = "The server supports versions 1 to 3 of KV Connect";
const DATA_PATH = "/v2/";
/**
 * How long a client may use the response to its metadata request. It is long, because a client
 * whose clock is past the expiry time requests the metadata again in a tight loop.
 */
const METADATA_TTL_MS = 24 * 3_600_000;
const METADATA_BYTES_MAX = 16 * 1024;
/** The largest body of a request whose token this node doesn't know yet. */
const UNVERIFIED_BYTES_MAX = 16 * 1024;
/** How long a write waits for its result: much longer than an election. */
const WRITE_WAIT_MS = 60_000;

const ADVICE =
  "An administrator can create one with: dkv user add NAME --deno-kv DATABASE";

/** Serves the clients of Deno KV on one node. */
export class KvConnect {
  readonly #options: ApiOptions;
  /**
   * What the built-in, publicly known `DEVELOPMENT_TOKEN` gives while authentication is disabled.
   * Null if other machines can reach the cluster.
   */
  readonly #development: KvConnectAccess | null;

  constructor(options: ApiOptions) {
    this.#options = options;
    this.#development = developmentAccess(options.config);
  }

  /** The route for the server. Checks the token before it accepts a large body. */
  route(request: HttpRequest): AcceptedRequest | HttpResponse | null {
    const { method, path } = request;
    const isMetadata = path === "/" && method === "POST";
    if (!isMetadata && !path.startsWith(DATA_PATH)) return null;
    try {
      return isMetadata ? this.#metadata(request) : this.#data(request);
    } catch (error) {
      return this.#errorResponse(error, { access: null });
    }
  }

  /** Counts a request. `access` is null if the request has no valid token. */
  #count(access: KvConnectAccess | null, code: OperationCode): void {
    this.#options.counts.of(access?.home ?? NO_DATABASE).add(code);
  }

  /** Counts a failed request, and returns its response. */
  #errorResponse(
    thrown: unknown,
    { access, isWrite = false }: {
      access: KvConnectAccess | null;
      isWrite?: boolean;
    },
  ): HttpResponse {
    if (thrown instanceof RequestError) {
      this.#count(access, thrown.status === 401 ? "AUTH_FAILED" : "OTHER");
      return textResponse(thrown.status, thrown.message);
    }
    const error = toError(thrown, this.#options);
    this.#count(access, error.code);
    const text = `${error.message} (${error.code})`;
    if (isWrite && !error.noEffect) return textResponse(409, text);
    // These two errors are temporary, but clients don't retry after their usual HTTP statuses, 429
    // and 410. So send 503, after which clients do retry.
    const mayRepeat = error.code === "OVERLOADED" ||
      error.code === "REVISION_COMPACTED";
    return textResponse(mayRepeat ? 503 : ERROR_TABLE[error.code].http, text);
  }

  // ---------------------------------------------------------------- authentication

  #metadata(request: HttpRequest): AcceptedRequest {
    const token = tokenOf(request);
    let access = this.#knownAccess(token, request);
    const respond = async (body: Uint8Array) => {
      access ??= await this.#logIn(token, request);
      const { isSecure, admin } = this.#options;
      const version = versionFor(body);
      // The URL is relative, so that clients keep using their current address. Only version 1 of
      // the protocol needs an absolute URL.
      const scheme = isSecure ? "https" : "http";
      const url = version > 1 ? "./v2" : `${scheme}://${request.authority}/v2`;
      this.#count(access, "OK");
      return jsonResponse(200, {
        version,
        databaseId: access.id,
        endpoints: [{ url, consistency: "strong" }],
        token,
        expiresAt: new Date(admin.wallMs() + METADATA_TTL_MS).toISOString(),
      });
    };
    return {
      name: "metadata",
      hasLogin: access !== null,
      bytesMax: METADATA_BYTES_MAX,
      onRefused: (code) => this.#count(access, code),
      respond: (body) =>
        respond(body).catch((error) => this.#errorResponse(error, { access })),
    };
  }

  /**
   * The access that a token gives according to this node's own state, which may be stale. Null if
   * the token is invalid, or so new that the node hasn't applied its creation yet.
   */
  #knownAccess(token: string, { peer }: HttpRequest): KvConnectAccess | null {
    const { authentication } = this.#options.admin;
    if (token !== DEVELOPMENT_TOKEN) {
      const user = authentication.userOfToken(token);
      return user && accessOf(user, this.#options);
    }
    // Authentication would refuse the requests of this token anyway, but with a less helpful
    // message.
    if (!authentication.isEnabled) return this.#development;
    authentication.auditWrongToken(token, peer);
    const text = "Authentication is enabled, which ends the built-in token";
    throw new RequestError(401, `${text}. ${ADVICE}`);
  }

  /**
   * Checks a token that this node doesn't know. The token may have just been created through
   * another node, so this node catches up with the leader before it refuses the token.
   */
  async #logIn(token: string, request: HttpRequest): Promise<KvConnectAccess> {
    const { admin } = this.#options;
    const user = await admin.authentication.checkToken(
      token,
      () => admin.catchUp(),
    );
    if (user === null) this.#refuseToken(token, request);
    return accessOf(user, this.#options);
  }

  #refuseToken(token: string, { peer }: HttpRequest): never {
    this.#options.admin.authentication.auditWrongToken(token, peer);
    throw unauthorized();
  }

  #data(request: HttpRequest): AcceptedRequest {
    const name = request.path.slice(DATA_PATH.length);
    const handler = DATA_HANDLERS.get(name) ?? refuse("Not found", 404);
    if (request.method !== "POST") refuse("Only POST is allowed", 405);
    const token = tokenOf(request);
    let access = this.#knownAccess(token, request);
    const isWrite = name === "atomic_write";
    const respond = async (body: Uint8Array, reader: CallHandle) => {
      access ??= await this.#logIn(token, request);
      checkHeaders(request, access);
      const { router, proxy, config } = this.#options;
      const { home } = access;
      const findTarget = () => router.proxyTo(home, hopOf(request.header));
      if (router.expectsReplica(home)) {
        const hasTarget = () => findTarget() !== null;
        await router.waitForReplica(home, {
          timeoutMs: null,
          reader,
          hasTarget,
        });
        // The client may have sent newer writes since it gave up, which this write would overwrite.
        if (reader.cancelled) {
          throw new DkvError(
            "CANCELLED",
            "The client has given up the request",
          );
        }
      }
      const target = findTarget();
      if (target) {
        // The other node counts the request for the metrics, because its response has no field from
        // which this node could learn dkv's error code.
        return await proxy.forward(request, { ...target, body, reader });
      }
      const response = await handler(body, {
        database: access.name,
        limits: config.denoKvLimits,
        service: router.serviceOf(home),
        caller: access.caller,
        reader,
        onError: (error) => void toError(error, this.#options),
      });
      this.#count(access, "OK");
      return response;
    };
    const length = Number(request.header("content-length") ?? 0);
    if (access === null && length > UNVERIFIED_BYTES_MAX) {
      this.#refuseToken(token, request);
    }
    return {
      name,
      hasLogin: access !== null,
      bytesMax: access === null
        ? UNVERIFIED_BYTES_MAX
        : LIMITS.httpBodyBytesMax,
      onRefused: (code) => this.#count(access, code),
      respond: (body, client) =>
        respond(body, client)
          .catch((error) => this.#errorResponse(error, { access, isWrite })),
    };
  }
}

// ------------------------------------------------------------------ the data path

export const DATA_HANDLERS = new Map([
  ["snapshot_read", read],
  ["atomic_write", write],
  ["watch", watch],
]);

async function read(body: Uint8Array, call: DataCall): Promise<HttpResponse> {
  const encoded = await snapshotRead(toReads(body, call), call);
  if (!isByteStream(encoded)) return protobuf(encoded);
  // The response has begun, so an error can only cut it off.
  const cutOff = (error: unknown) => {
    call.onError(error);
    return null;
  };
  return protobuf({ ...encoded, next: () => encoded.next().catch(cutOff) });
}

async function write(body: Uint8Array, call: DataCall): Promise<HttpResponse> {
  const { revision, stampCount, failedChecks } = await call.service.write(
    toAtomicWrite(body, { ...call, nowMs: call.service.replica.clock.wallMs }),
    {
      caller: call.caller,
      timeoutMs: WRITE_WAIT_MS,
      // The write keeps the client's address, for `dkv top`, but not its cancellation.
      reader: detached(call.reader),
    },
  );
  const isApplied = failedChecks.length === 0;
  return protobuf(encode(writeAtomicWriteOutput, {
    status: isApplied ? "writeSuccess" : "writeCheckFailed",
    versionstamp: isApplied ? toVersionstamp(revision, stampCount) : "",
    failedChecks,
  }));
}

async function watch(body: Uint8Array, call: DataCall): Promise<HttpResponse> {
  const keys = toWatchedKeys(body, call);
  const options = { caller: call.caller, timeoutMs: null };
  await call.service.admit(all(...keys.map(keyAccess)), options);
  const frames = new KeysWatch(keys, call);
  return { status: 200, type: "application/octet-stream", body: frames };
}

// ------------------------------------------------------------------ requests

/** The bearer token of a request. */
function tokenOf(request: HttpRequest): string {
  const header = request.header("authorization") ?? "";
  const token = header.match(/^bearer +(\S+)$/i)?.[1];
  if (token === undefined) throw unauthorized();
  return token;
}

function unauthorized(): RequestError {
  return new RequestError(
    401,
    "The token is not valid for any database. Its user or its database may have been deleted. " +
      ADVICE,
  );
}

/** The newest version that the client supports. */
function versionFor(body: Uint8Array): number {
  const supported = supportedVersions(body);
  return VERSIONS.find((version) => supported.includes(version)) ??
    refuse(`${SUPPORTED}, not ${supported}`);
}

function supportedVersions(body: Uint8Array): readonly unknown[] {
  if (body.length === 0) return [1];
  try {
    const json = JSON.parse(withoutByteOrderMark(decodeLeniently(body)));
    const versions: unknown = json?.supportedVersions;
    if (Array.isArray(versions) && versions.every(Number.isInteger)) {
      return versions;
    }
  } catch {
    // Handled below.
  }
  refuse('The body must be {"supportedVersions": […]}');
}

function checkHeaders(request: HttpRequest, database: KvConnectAccess): void {
  const version = request.header("x-denokv-version");
  const id = version === null
    ? request.header("x-transaction-domain-id")
    : request.header("x-denokv-database-id");
  if (version !== null && version !== "2" && version !== "3") {
    refuse(SUPPORTED);
  }
  // Only a Deno KV database inside `default` must have the id that the client sends. A database of
  // the catalogue gets a new id in a restore, which running programs don't know. There, the token
  // is proof enough, because it is deleted together with its database.
  if (database.home !== DEFAULT || id?.toLowerCase() === database.id) return;
  refuse(`The token is for database ${database.id}`);
}

function protobuf(body: HttpResponse["body"]): HttpResponse {
  return { status: 200, type: "application/x-protobuf", body };
}
