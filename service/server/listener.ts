/**
 * Accepts connections on one address for `server.ts`, and does their TLS handshakes.
 *
 * In Deno 2.9, a server of `node:net` can stop accepting connections without reporting an error.
 * {@linkcode Listener.renew} replaces such a server.
 *
 * @module
 */

import { createServer, type Server, type Socket } from "node:net";
import {
  createServer as createTlsServer,
  type Server as TlsServer,
  type TLSSocket,
} from "node:tls";
import { isIpAddress } from "../../base/network/address.ts";
import type { Address } from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import type { NodeCertificate } from "../../base/tls/node_certificate.ts";
import type { FileDescriptors } from "./file_descriptors.ts";

/** With the port 0, the system chooses a free port. */
export interface ListenerOptions extends Address {
  /** The certificate; null for connections without TLS. */
  readonly tls: NodeCertificate | null;
  readonly descriptors: Pick<FileDescriptors, "take" | "sufficeForDisk">;
  /** With TLS, called after the handshake. */
  readonly onConnection: (socket: Socket | TLSSocket) => void;
}

const HANDSHAKE_MS_MAX = 10_000;
/**
 * Replaces `LIMITS.handshakesMax` when handshakes would take the last file descriptors, which the
 * node needs to write its journal. If this limit applied during every shortage of descriptors
 * (`file_descriptors.ts`), a few clients could abort each handshake of another node.
 */
const SCARCE_HANDSHAKES_MAX = 16;

export class Listener {
  readonly #options: ListenerOptions;
  readonly #tlsServer: TlsServer | null;
  /** Connections without a complete handshake, by the address of the client. */
  readonly #handshakes = new Map<string, Socket>();
  #server: Server | null = null;
  /** 0 until the listener is open. */
  port = 0;
  /** The IP address that the host has resolved to; empty until the listener is open. */
  ipAddress = "";
  #isOpening = false;
  #isClosed = false;

  constructor(options: ListenerOptions) {
    this.#options = options;
    this.#tlsServer = options.tls && this.#createTlsServer(options.tls);
  }

  /**
   * @throws {DkvError} UNREACHABLE if the host is a name that doesn't resolve to this machine,
   *   which may change; CONFIG_INVALID if it can't listen for another reason.
   */
  async open(): Promise<void> {
    const { host, port, descriptors, onConnection } = this.#options;
    const server = createServer({ noDelay: true }, (socket) => {
      // `take` counts the new socket, and returns false while file descriptors are short.
      const isAmple = descriptors.take();
      if (this.#tlsServer === null) return onConnection(socket);
      const max = isAmple || descriptors.sufficeForDisk()
        ? LIMITS.handshakesMax
        : SCARCE_HANDSHAKES_MAX;
      this.#shakeHands(socket, max);
    });
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    server.once("error", reject);
    server.listen({ host, port: this.port || port }, resolve);
    await promise.catch((cause) => {
      throw listenError(cause, this.#options);
    });
    server.on("error", () => {});
    const bound = server.address();
    if (typeof bound === "object" && bound !== null) {
      this.port = bound.port;
      this.ipAddress = bound.address;
    }
    this.#server = server;
    if (this.#isClosed) this.close();
  }

  /** Uses the new certificate for all further connections. */
  renewCertificate(): void {
    const { tls } = this.#options;
    if (tls !== null) this.#tlsServer?.setSecureContext(tls.files);
  }

  #createTlsServer({ files }: NodeCertificate): TlsServer {
    const server = createTlsServer({
      ...files,
      ALPNProtocols: ["h2", "http/1.1"],
      handshakeTimeout: HANDSHAKE_MS_MAX,
      requestCert: true,
      // Accept a client without a valid certificate. It may log in with a password instead, and
      // otherwise gets a clearer error from its call than from a failed handshake.
      rejectUnauthorized: false,
    });
    server.on("secureConnection", (socket) => {
      // Without an address, the socket can't be removed from `#handshakes`, and would later be
      // closed as an unfinished handshake. So it isn't served at all.
      if (socket.remoteAddress === undefined) return socket.destroy();
      this.#handshakes.delete(addressOf(socket));
      this.#options.onConnection(socket);
    });
    // `node:tls` has already sent an alert that names the error. If the client has closed the
    // connection, `socket` is undefined.
    server.on("tlsClientError", (_error, socket) => socket?.destroySoon());
    return server;
  }

  #shakeHands(socket: Socket, max: number): void {
    const address = addressOf(socket);
    this.#handshakes.set(address, socket);
    socket.on("error", () => {});
    socket.on("close", () => this.#handshakes.delete(address));
    for (const [oldest, other] of this.#handshakes) {
      if (this.#handshakes.size <= max) break;
      // Abort the oldest handshake. Remove it from the map now, because its event "close" comes
      // only after more connections have been accepted.
      this.#handshakes.delete(oldest);
      other.destroy();
    }
    this.#tlsServer?.emit("connection", socket);
  }

  /** False after a renewal that has failed. */
  get isOpen(): boolean {
    return this.#server?.listening ?? false;
  }

  /** Replaces the server. Connections that it has accepted stay open. */
  renew(): void {
    if (this.#isOpening || this.#isClosed) return;
    this.#isOpening = true;
    this.#server?.close();
    // The address may not be free yet. The next call tries again.
    this.open().catch(() => {}).finally(() => this.#isOpening = false);
  }

  close(): void {
    this.#isClosed = true;
    for (const socket of this.#handshakes.values()) socket.destroy();
    this.#server?.close();
  }
}

function listenError(
  cause: NodeJS.ErrnoException,
  { address, host, port }: ListenerOptions,
): DkvError {
  const fail = (code: "UNREACHABLE" | "CONFIG_INVALID", reason: string) =>
    new DkvError(code, `Cannot listen on ${address}: ${reason}`, { cause });
  const isName = !isIpAddress(host);
  if (cause.syscall === "getaddrinfo" && cause.code !== "EPERM") {
    return fail("UNREACHABLE", `the name ${host} doesn't resolve`);
  }
  // Deno 2.9.3 reports EINVAL where the system and Node report EADDRNOTAVAIL.
  if (cause.code === "EADDRNOTAVAIL" || cause.code === "EINVAL") {
    return fail(
      isName ? "UNREACHABLE" : "CONFIG_INVALID",
      `${host} is not an address of this machine. Behind NAT or a published port, set a listen ` +
        `address, such as 0.0.0.0:${port}`,
    );
  }
  if (cause.code === "EADDRINUSE") {
    return fail(
      "CONFIG_INVALID",
      "another process uses this address. Stop it, or change the address in the configuration",
    );
  }
  // For a name, the likely cause is a missing permission: Deno has no way to permit all IPv6
  // addresses that a name may resolve to.
  const advice =
    `. For a name with an IPv6 address, set the listen address [::]:${port}`;
  return fail("CONFIG_INVALID", cause.message + (isName ? advice : ""));
}

function addressOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress}:${remotePort}`;
}
