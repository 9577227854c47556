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
 * An access token is also its own data token.
 *
 * After a 5xx response or a broken connection, clients send a write again, without an id that would
 * identify it. So a write gets a 5xx response only if it certainly had no effect. If its outcome is
 * still unknown after a wait much longer than an election, the response is 409, and the program's
 * call throws.
 *
 * @module
 */

import type { Key } from "../../store/command.ts";
import { type ApiOptions, toError } from "../server/handler.ts";
import type { Config, DenoKvLimits } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import {
  type Access,
  accessOf,
  type DenoKvDatabase,
  DEVELOPMENT_TOKEN,
  developmentAccess,
} from "./databases.ts";
import { ERROR_TABLE } from "../../base/error_table.ts";
import {
  type AcceptedRequest,
  type HttpRequest,
  type HttpResponse,
  textResponse,
} from "../server/http_routes.ts";
import {
  type AtomicWrite,
  type DenoKvEntry,
  readAtomicWrite,
  type ReadRange,
  readSnapshotRead,
  readWatch,
  type WireMutation,
  writeAtomicWrite,
} from "./messages.ts";
import {
  entryKey,
  entryPrefixLength,
} from "../../proto/formats/denokv_keys.ts";
import {
  decodeStoredValue,
  type DenoKvValue,
  encodingOf,
  toVersionstamp,
} from "../../proto/formats/denokv_value.ts";
import { snapshotRead } from "./snapshot_reads.ts";
import { watchBody } from "./watch.ts";
import type {
  AtomicWriteRequest,
  Mutation,
} from "../../store/denokv_atomic_write.ts";
import type { TokenUser } from "../authentication.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { CallHandle } from "../../base/call.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import { type CallProxy, hopOf } from "../server/proxy.ts";

export interface KvConnectOptions extends ApiOptions {
  readonly config: Config;
  readonly proxy: CallProxy;
}

/** Newest first. */
const VERSIONS = [3, 2, 1];
const DATA_PATH = "/v2/";
/** Long, because a client whose clock is past the expiry time requests metadata in a tight loop. */
const METADATA_TTL_MS = 24 * 3_600_000;
const METADATA_BYTES_MAX = 16 * 1024;
/** The size of the body if the token is unknown. */
const UNVERIFIED_BYTES_MAX = 16 * 1024;
/** How long a write waits for its result: much longer than an election. */
const WRITE_WAIT_MS = 60_000;
const VERSIONSTAMP_BYTES = 10;
const U64_BYTES = 8;
/** A range that ends after the longest key has a bound that is one byte longer. */
const BOUND_BYTES_MAX = LIMITS.denoKvKeyBytesMax + 1;

const ADVICE =
  "An administrator can create one with: dkv user add NAME --deno-kv DATABASE";

/** An invalid request, with the status of the response. */
class RequestError extends Error {
  readonly status: number;

  constructor(status: number, text: string) {
    super(text);
    this.status = status;
  }
}

/** Serves the clients of Deno KV on one node. */
export class KvConnect {
  readonly #options: KvConnectOptions;
  readonly #limits: DenoKvLimits;
  readonly #development: Access | null;

  constructor(options: KvConnectOptions) {
    this.#options = options;
    this.#limits = options.config.denoKvLimits;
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
      return this.#errorResponse(error, false);
    }
  }

  #errorResponse(thrown: unknown, isWrite: boolean): HttpResponse {
    if (thrown instanceof RequestError) {
      return textResponse(thrown.status, thrown.message);
    }
    const error = toError(thrown, this.#options);
    const text = `${error.message} (${error.code})`;
    if (isWrite && !error.noEffect) return textResponse(409, text);
    // Clients retry after 503, but not after 429 and 410, the usual statuses of these codes.
    const mayRepeat = error.code === "OVERLOADED" ||
      error.code === "REVISION_COMPACTED";
    return textResponse(mayRepeat ? 503 : ERROR_TABLE[error.code].http, text);
  }

  // ---------------------------------------------------------------- authentication

  #metadata(request: HttpRequest): AcceptedRequest {
    const token = tokenOf(request);
    const known = this.#knownAccess(token);
    return {
      name: "metadata",
      hasLogin: known !== null,
      bytesMax: METADATA_BYTES_MAX,
      respond: async (body) => {
        try {
          const access = known ?? await this.#logIn(token);
          const { isSecure } = this.#options;
          return metadataResponse(access, { body, request, token, isSecure });
        } catch (error) {
          return this.#errorResponse(error, false);
        }
      },
    };
  }

  /** Null if the token is invalid, as far as this node knows. */
  #knownAccess(token: string): Access | null {
    const { authentication } = this.#options.admin;
    if (token !== DEVELOPMENT_TOKEN) {
      const user = authentication.userOfToken(token);
      return user && this.#accessOf(user);
    }
    // Authentication would refuse the requests of this token anyway, but with a less helpful message.
    if (!authentication.isEnabled) return this.#development;
    const text = "Authentication is enabled, which ends the built-in token";
    throw new RequestError(401, `${text}. ${ADVICE}`);
  }

  /** Gets access for a user whom this node doesn't know yet. */
  async #logIn(token: string): Promise<Access> {
    const { admin, router } = this.#options;
    const user = await admin.authentication.checkToken(
      token,
      () =>
        router.serviceOf(DEFAULT).ready({
          serializable: false,
          timeoutMs: null,
        }),
    );
    if (user === null) throw unauthorized();
    return this.#accessOf(user);
  }

  #accessOf(user: TokenUser): Access {
    const { config: { cluster }, router } = this.#options;
    return accessOf(user, { cluster, router });
  }

  #data(request: HttpRequest): AcceptedRequest {
    const name = request.path.slice(DATA_PATH.length);
    const handlers: Record<string, typeof this.read> = {
      snapshot_read: this.read,
      atomic_write: this.write,
      watch: this.watch,
    };
    const handler = Object.hasOwn(handlers, name) ? handlers[name] : undefined;
    if (handler === undefined) throw new RequestError(404, "Not found");
    if (request.method !== "POST") {
      throw new RequestError(405, "Only POST is allowed");
    }
    const token = tokenOf(request);
    const known = this.#knownAccess(token);
    const isWrite = name === "atomic_write";
    const respond = async (body: Uint8Array, client: CallHandle) => {
      const access = known ?? await this.#logIn(token);
      checkHeaders(request, access);
      const target = this.#options.router.proxyTo(
        access.database.home,
        hopOf(request.header),
      );
      return target === null
        ? await handler.call(this, access, body, client)
        : await this.#options.proxy.forward(request, { ...target, body });
    };
    const length = Number(request.header("content-length") ?? 0);
    if (known === null && length > UNVERIFIED_BYTES_MAX) throw unauthorized();
    return {
      name,
      hasLogin: known !== null,
      bytesMax: known === null ? UNVERIFIED_BYTES_MAX : LIMITS.httpBodyBytesMax,
      respond: (body, client) =>
        respond(body, client)
          .catch((error) => this.#errorResponse(error, isWrite)),
    };
  }

  #serviceOf({ home }: DenoKvDatabase): KeyValueService {
    return this.#options.router.serviceOf(home);
  }

  // ---------------------------------------------------------------- reads

  async read(
    { database, caller }: Access,
    body: Uint8Array,
    reader: CallHandle,
  ): Promise<HttpResponse> {
    const ranges = readSnapshotRead(body);
    this.#checkRanges(ranges);
    const encoded = await snapshotRead({
      service: this.#serviceOf(database),
      database: database.name,
      ranges,
      reader,
      caller,
    });
    if (!("next" in encoded)) return protobuf(encoded);
    // The response has begun, so an error can only cut it off. `toError` reports defects and damage.
    const cutOff = (error: unknown) => {
      toError(error, this.#options);
      return null;
    };
    return protobuf({ ...encoded, next: () => encoded.next().catch(cutOff) });
  }

  #checkRanges(ranges: readonly ReadRange[]): void {
    const { rangesMax, entriesMax } = this.#limits;
    checkCount("ranges", ranges.length, rangesMax);
    let entries = 0;
    for (const { start, end, limit } of ranges) {
      if (limit <= 0) {
        throw new RequestError(
          400,
          `The limit of a range must be positive, not ${limit}`,
        );
      }
      entries += limit;
      const bytes = Math.max(start.length, end.length);
      checkCount("bytes in the bound of a range", bytes, BOUND_BYTES_MAX);
    }
    checkCount("entries in one read", entries, entriesMax);
  }

  // ---------------------------------------------------------------- writes

  async write(
    { database, caller }: Access,
    body: Uint8Array,
  ): Promise<HttpResponse> {
    const write = readAtomicWrite(body);
    this.#checkWrite(write);
    const request: AtomicWriteRequest = {
      type: "atomicWrite",
      database: database.name,
      checks: write.checks,
      mutations: write.mutations.map((one) => toMutation(one, this.#limits)),
    };
    const { revision, failedChecks } = await this.#serviceOf(database)
      .atomicWrite(request, { caller, timeoutMs: WRITE_WAIT_MS });
    return protobuf(writeAtomicWrite(
      failedChecks.length > 0
        ? { failedChecks }
        : { versionstamp: toVersionstamp(revision) },
    ));
  }

  #checkWrite({ checks, mutations, enqueues }: AtomicWrite): void {
    const { checksMax, mutationsMax, payloadBytesMax } = this.#limits;
    if (enqueues > 0) {
      throw new RequestError(
        422,
        "Queues are not supported: enqueue() is refused",
      );
    }
    checkCount("checks", checks.length, checksMax);
    checkCount("mutations", mutations.length, mutationsMax);
    let bytes = 0;
    for (const { key, versionstamp } of checks) {
      checkDenoKvKey(key);
      const { length } = versionstamp;
      if (length !== 0 && length !== VERSIONSTAMP_BYTES) {
        throw new RequestError(
          400,
          `A versionstamp has ${length} bytes, not 10`,
        );
      }
      bytes += key.length;
    }
    for (const { key, value, min, max } of mutations) {
      checkDenoKvKey(key);
      bytes += key.length + (value?.data.length ?? 0) + min.length + max.length;
    }
    if (bytes > payloadBytesMax) {
      const text = `A write has ${bytes} bytes, at most ${payloadBytesMax}`;
      throw new RequestError(413, text);
    }
  }

  // ---------------------------------------------------------------- watches

  async watch(
    { database, caller }: Access,
    request: Uint8Array,
  ): Promise<HttpResponse> {
    const service = this.#serviceOf(database);
    const keys = readWatch(request);
    checkCount("watched keys", keys.length, this.#limits.watchedKeysMax);
    for (const key of keys) checkDenoKvKey(key);
    await service.ready({ serializable: false, timeoutMs: null });
    const prefixLength = entryPrefixLength(database.name);
    const body = watchBody({
      service,
      caller,
      keys: keys.map((key) => entryKey(database.name, key)),
      read: (key): DenoKvEntry | null => {
        const entry = service.getNow(key, { caller, revision: 0 });
        if (entry === null) return null;
        const versionstamp = toVersionstamp(entry.modRevision);
        const value = decodeStoredValue(entry.value);
        return { key: key.slice(prefixLength), ...value, versionstamp };
      },
      onError: (error) => void toError(error, this.#options),
    });
    return { status: 200, type: "application/octet-stream", body };
  }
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

function metadataResponse(
  { database }: Access,
  { body, request, token, isSecure }: {
    token: string;
    body: Uint8Array;
    request: HttpRequest;
    isSecure: boolean;
  },
): HttpResponse {
  const supported = supportedVersions(body);
  const version = VERSIONS.find((one) => supported.includes(one));
  if (version === undefined) {
    throw new RequestError(
      400,
      `The server supports versions 1 to 3 of KV Connect, not ${supported}`,
    );
  }
  // Relative, so that clients keep using their current address. Version 1 needs a full URL.
  const scheme = isSecure ? "https" : "http";
  const url = version === 1 ? `${scheme}://${request.authority}/v2` : "./v2";
  const expiresAt = new Date(Date.now() + METADATA_TTL_MS).toISOString();
  const metadata = {
    version,
    databaseId: database.id,
    endpoints: [{ url, consistency: "strong" }],
    token,
    expiresAt,
  };
  const text = JSON.stringify(metadata);
  const type = "application/json";
  return { status: 200, type, body: new TextEncoder().encode(text) };
}

function supportedVersions(body: Uint8Array): readonly unknown[] {
  if (body.length === 0) return [1];
  try {
    const json = JSON.parse(new TextDecoder().decode(body));
    const versions: unknown = json?.supportedVersions;
    if (Array.isArray(versions) && versions.every(Number.isInteger)) {
      return versions;
    }
  } catch {
    // Handled below.
  }
  throw new RequestError(400, 'The body must be {"supportedVersions": […]}');
}

function checkHeaders(request: HttpRequest, { database }: Access): void {
  const version = request.header("x-denokv-version");
  const id = version === null
    ? request.header("x-transaction-domain-id")
    : request.header("x-denokv-database-id");
  if (version !== null && version !== "2" && version !== "3") {
    throw new RequestError(
      400,
      "The server supports versions 1 to 3 of KV Connect",
    );
  }
  // A database of the catalogue gets a new id in a restore, which running programs don't know. Their token
  // is enough, because it is deleted with its database.
  if (database.home !== DEFAULT || id?.toLowerCase() === database.id) return;
  throw new RequestError(400, `The token is for database ${database.id}`);
}

function checkCount(what: string, count: number, max: number): void {
  if (count <= max) return;
  throw new RequestError(400, `Too many ${what}: ${count}, at most ${max}`);
}

function checkDenoKvKey(key: Key): void {
  if (key === "") throw new RequestError(400, "A key is empty");
  const max = LIMITS.denoKvKeyBytesMax;
  if (key.length > max) {
    throw new RequestError(
      400,
      `A key has ${key.length} bytes, at most ${max}`,
    );
  }
}

/** `Mutation.Type` in `proto/kvconnect.proto`. */
const MUTATION = {
  set: 1,
  delete: 2,
  sum: 3,
  max: 4,
  min: 5,
  setSuffixed: 9,
} as const;

function toMutation(wire: WireMutation, limits: DenoKvLimits): Mutation {
  const { key, type, min, max, clamp } = wire;
  switch (type) {
    case MUTATION.set:
    case MUTATION.setSuffixed: {
      const value = toValue(wire, limits);
      const expireAtMs = toExpiry(wire.expireAtMs);
      const name = type === MUTATION.set ? "set" : "setSuffixed";
      return { type: name, key, value, expireAtMs };
    }
    case MUTATION.delete:
      return { type: "delete", key };
    case MUTATION.sum:
      return {
        type: "sum",
        key,
        value: toValue(wire, limits),
        min,
        max,
        clamp,
      };
    case MUTATION.max:
      return { type: "max", key, value: toValue(wire, limits) };
    case MUTATION.min:
      return { type: "min", key, value: toValue(wire, limits) };
    default:
      throw new RequestError(400, `Unknown mutation type ${type}`);
  }
}

function toValue(
  { value }: WireMutation,
  { valueBytesMax }: DenoKvLimits,
): DenoKvValue {
  if (value === null) throw new RequestError(400, "A mutation has no value");
  const { data } = value;
  const encoding = encodingOf(value.encoding);
  if (encoding === null) {
    throw new RequestError(400, `Unknown value encoding ${value.encoding}`);
  }
  if (data.length > valueBytesMax) {
    const text = `A value has ${data.length} bytes, at most ${valueBytesMax}`;
    throw new RequestError(413, text);
  }
  if (encoding === "u64" && data.length !== U64_BYTES) {
    throw new RequestError(400, `A KvU64 has ${data.length} bytes, not 8`);
  }
  return { encoding, data };
}

function toExpiry(expireAtMs: number): number {
  if (expireAtMs === -1) return 0;
  if (expireAtMs >= 0) return expireAtMs;
  throw new RequestError(400, `Invalid expiry time ${expireAtMs}`);
}

function protobuf(body: HttpResponse["body"]): HttpResponse {
  return { status: 200, type: "application/x-protobuf", body };
}
