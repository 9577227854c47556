/**
 * The connections of a client: one to each node, whichever databases and shards it uses. They also
 * share its login.
 *
 * @module
 */

import { DkvError, hasCode } from "../../base/errors.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  type Channel,
  type ChannelOptions,
  type Connecting,
  ServerLimits,
} from "./channel.ts";
import { ClusterChoice } from "./cluster_choice.ts";
import type { TlsOptions } from "./connect_target.ts";
import type { CallOptions } from "../arguments.ts";
import { FetchChannel } from "./fetch_channel.ts";
import { type FullTarget, toBase64Url, toBytes } from "../keys.ts";
import { DefaultChannel, latestOf, setImmediate } from "./runtime.ts";
import type { Tracing } from "./tracing.ts";

/** A login that is more recent is not repeated. */
const LOGIN_MS_MIN = 1000;
const TIMEOUT_MS = 5000;

/** How a client identifies itself to the nodes, and the nodes to the client. */
interface Identity {
  /** Null for connections without TLS. */
  readonly tls?: TlsOptions | (() => TlsOptions) | null;
  readonly clusterId?: string | undefined;
  readonly login?: api.LogInRequest | null;
  /** For setting up a connection, and for each call without a timeout of its own. Default: 5000. */
  readonly timeoutMs?: number | undefined;
}

/** The connection to one node, opened again when necessary. */
export class NodeConnection {
  /** `host:port`. */
  readonly address: string;
  readonly limits: ServerLimits = new ServerLimits();
  /** The shortest time of a status query since the node last failed; Infinity if there was none. */
  roundTripMs = Infinity;
  /** When the node may be queried again only to measure that time, by `performance.now()`. */
  measureAtMs = 0;
  readonly #connecting: Connecting;
  #channel: Channel | null = null;
  /** All connections that are not closed; the ones besides `#channel` only end their calls. */
  readonly #channels = new Set<Channel>();
  #isClosed = false;

  constructor(address: string, connecting: Connecting) {
    this.address = address;
    this.#connecting = connecting;
  }

  get usesFetch(): boolean {
    return kindOf(this.address) === FetchChannel;
  }

  /** The connection for the next call. */
  get channel(): Channel {
    if (this.#isClosed) throw closedError();
    if (this.#channel?.isUsable) return this.#channel;
    this.reset();
    const Kind = kindOf(this.address);
    const channel: Channel = new Kind(this.address, {
      connecting: this.#connecting,
      limits: this.limits,
      onClose: () => this.#channels.delete(channel),
      onLate: () => this.#adopt(channel),
    });
    this.#channels.add(channel);
    return this.#channel = channel;
  }

  /**
   * Uses a retired connection that was only slow to set up, unless a newer connection is ready. A
   * new connection would take as long again.
   */
  #adopt(late: Channel): boolean {
    const newer = this.#channel;
    if (newer?.isEstablished) return false;
    this.#channel = late;
    newer?.close();
    return true;
  }

  /** Sends everything that is ready. */
  flush(): void {
    for (const channel of this.#channels) channel.flush();
  }

  /** The next call opens a new connection. Calls on the current connection may still end. */
  reset(): void {
    this.#channel?.retire();
    this.#channel = null;
  }

  /** Closes all connections. Calls fail with UNREACHABLE. */
  close(): void {
    this.#isClosed = true;
    for (const channel of [...this.#channels]) channel.close();
  }
}

/**
 * The limits of a write. With `targets`, it changes only these keys, in the store of `endpoints`.
 */
export interface WriteScope extends CallOptions {
  readonly endpoints?: object;
  readonly targets?: readonly FullTarget[];
}

export interface WriteTracker {
  /** Call for each write, and return the result to the program. */
  track<Result>(write: Promise<Result>, scope: WriteScope): Promise<Result>;
  close(): void;
}

export class Connections {
  readonly all: readonly NodeConnection[];
  readonly cluster: ClusterChoice;
  /** For each call without a timeout of its own. */
  readonly timeoutMs: number;
  /** The size of the operations that wait in all pipelines of the client. */
  waitingBytes = 0;
  /** The same for the operations in flight. */
  inFlightBytes = 0;
  /** The feeds of the client's caches and mirrors, which must know of its writes. */
  readonly feeds: Set<WriteTracker> = new Set();
  /** What {@linkcode close} ends, newest first: endpoints, pipelines, watches and leases. */
  readonly dependents: Set<{ close(): void }> = new Set();
  /** Null unless the program uses OpenTelemetry. */
  tracing: Tracing | null = null;
  /** True once the client takes no more calls. */
  isClosing = false;
  /** The writes of all kinds that are not settled. */
  #writes = 0;
  #onWritten = () => {};
  /** Called at the end of this iteration of the event loop. */
  #senders: (() => void)[] = [];
  readonly #connecting: Connecting;
  readonly #login: api.LogInRequest | null;
  #loggingIn: Promise<void> | null = null;
  /** When the client last logged in, by `performance.now()`. */
  #loggedInMs = -Infinity;

  constructor(
    addresses: readonly string[],
    { tls = null, login = null, timeoutMs = TIMEOUT_MS, clusterId }: Identity =
      {},
  ) {
    this.timeoutMs = timeoutMs;
    this.cluster = new ClusterChoice(addresses, clusterId);
    const read = typeof tls === "function" ? tls : tls && (() => tls);
    if (read) addresses.forEach((address) => checkTls(address, read));
    this.#connecting = {
      tls: read && latestOf(read),
      cluster: this.cluster,
      token: "",
      mustLogIn: login !== null,
      setupMsMax: timeoutMs,
    };
    this.#login = login;
    this.all = addresses.map((address) =>
      new NodeConnection(address, this.#connecting)
    );
  }

  /**
   * Calls `send` at the end of this iteration of the event loop, and then writes once to each node.
   * With many shards, this takes much less CPU time than a write for each.
   */
  atEndOfIteration(send: () => void): void {
    if (this.#senders.push(send) > 1) return;
    setImmediate(() => {
      const senders = this.#senders;
      this.#senders = [];
      for (const send of senders) send();
      for (const connection of this.all) connection.flush();
    });
  }

  /** True before the login, and after it has ended. */
  get mustLogIn(): boolean {
    return this.#connecting.mustLogIn === true;
  }

  /**
   * Call when a node refuses the login. False if the client has just logged in: calls from before
   * may still fail.
   */
  endLogin(): boolean {
    if (performance.now() - this.#loggedInMs <= LOGIN_MS_MIN) return false;
    return this.#connecting.mustLogIn = true;
  }

  /**
   * Logs in if that is necessary. `call` calls the method `LogIn` of a node.
   *
   * @throws {DkvError} AUTH_FAILED
   */
  logIn(
    call: (login: api.LogInRequest) => Promise<api.LogInResponse>,
  ): Promise<void> {
    if (this.#login === null || !this.#connecting.mustLogIn) {
      return Promise.resolve();
    }
    return this.#loggingIn ??= this.#logIn(call(this.#login))
      .finally(() => this.#loggingIn = null);
  }

  async #logIn(response: Promise<api.LogInResponse>): Promise<void> {
    try {
      this.#connecting.token = (await response).token;
      this.#loggedInMs = performance.now();
    } catch (error) {
      // Without authentication, everyone may do everything.
      if (!hasCode(error, "AUTH_DISABLED")) throw error;
      // A token with only the name. Once authentication is enabled, nodes refuse it, which causes a
      // login.
      this.#connecting.token = toBase64Url(toBytes(this.#login!.user));
    }
    this.#connecting.mustLogIn = false;
  }

  /** Counts a write, which {@linkcode finish} waits for, until `endWrite`. */
  beginWrite(): void {
    this.#writes++;
  }

  endWrite(): void {
    if (--this.#writes === 0) this.#onWritten();
  }

  /** Takes no more calls. Resolves when all writes are settled; null if they are already. */
  finish(): Promise<void> | null {
    this.isClosing = true;
    if (this.#writes === 0) return null;
    return new Promise((resolve) => this.#onWritten = resolve);
  }

  /** Rejects everything that is pending. */
  close(): void {
    for (const feeds of this.feeds) feeds.close();
    for (const dependent of [...this.dependents].reverse()) dependent.close();
    for (const connection of this.all) connection.close();
  }
}

function kindOf(
  address: string,
): new (address: string, options: ChannelOptions) => Channel {
  return address.includes("://") ? FetchChannel : DefaultChannel;
}

/**
 * `fetch` would ignore the options, and send a password in plain text or trust other authorities.
 */
function checkTls(address: string, read: () => TlsOptions): void {
  if (kindOf(address) !== FetchChannel) return;
  if (address.startsWith("http://") || Object.values(read()).some(Boolean)) {
    const text = "Over fetch, tls can only be true, and not with http://";
    throw new DkvError("CONFIG_INVALID", `${text}: ${address}`);
  }
}

/** The error of every operation of a closed client. */
export function closedError(): DkvError {
  return new DkvError("CANCELLED", "The client is closed");
}
