/**
 * What the server knows about the client of one connection: whose certificate it has, whether it
 * has logged in, and whether it is another node.
 *
 * @module
 */

import type { TLSSocket } from "node:tls";
import type { DkvError } from "../../base/errors.ts";
import type { NodeCertificate } from "../../base/tls/node_certificate.ts";
import { NOBODY, type Subject } from "../../base/tls/subject.ts";
import type { Credentials } from "../authentication.ts";

export interface ClientIdentityOptions {
  /** The certificate of this node; null without TLS. */
  readonly tls: NodeCertificate | null;
  /** The error for a client that must log in first; null if it has, or doesn't have to. */
  readonly refusalOfLogin: (credentials: Credentials) => DkvError | null;
}

export class ClientIdentity {
  /** Whom the certificate of the client belongs to. */
  readonly subject: Subject;
  /**
   * True if the client may act as another node. With TLS, that takes the certificate of a node.
   * Without TLS, the server can't tell, and believes every client.
   */
  readonly mayBeNode: boolean;
  readonly #refusalOfLogin: ClientIdentityOptions["refusalOfLogin"];
  #isUnauthenticated: boolean;
  #isNode = false;
  #isPeer = false;
  #isConsole = false;

  /** `socket` is null if the connection doesn't use TLS. */
  constructor(
    socket: TLSSocket | null,
    { tls, refusalOfLogin }: ClientIdentityOptions,
  ) {
    this.subject = tls && socket ? subjectOf(socket, tls) : NOBODY;
    this.mayBeNode = tls === null || this.subject.nodeId !== null;
    this.#refusalOfLogin = refusalOfLogin;
    this.#isUnauthenticated = this.subject.nodeId === null;
    this.checkLoginWithoutToken();
  }

  /**
   * True if the cluster requires a login, and no request on this connection has had a valid one.
   * The server gives such a client little time and memory. The value never becomes true again,
   * because a stream may stay open after its token has expired. Permissions don't depend on it:
   * they are checked for each call.
   */
  get isUnauthenticated(): boolean {
    return this.#isUnauthenticated;
  }

  /** True if another node has opened the connection, for Raft or to pass calls on. */
  get isNode(): boolean {
    return this.#isNode;
  }

  /** True if another node uses the connection for Raft. */
  get isPeer(): boolean {
    return this.#isPeer;
  }

  /** True if the console, in a browser, uses the connection. */
  get isConsole(): boolean {
    return this.#isConsole;
  }

  /**
   * Authenticates the connection if the credentials of a call are valid. Returns the error for the
   * credentials if the client remains unauthenticated; otherwise null.
   */
  checkLogin(credentials: Credentials): DkvError | null {
    if (!this.#isUnauthenticated) return null;
    const refusal = this.#refusalOfLogin(credentials);
    this.#isUnauthenticated = refusal !== null;
    return refusal;
  }

  /** Authenticates the connection if its certificate is enough, or if no login is required. */
  checkLoginWithoutToken(): void {
    this.checkLogin({ token: undefined, ...this.subject });
  }

  /** Call when a plain HTTP request has had a valid token. */
  onLogin(): void {
    this.#isUnauthenticated = false;
  }

  onConsoleRequest(): void {
    this.#isConsole = true;
  }

  /** Call when the client passes on a call of its own client, as other nodes do. */
  onProxiedCall(): void {
    this.#isNode = true;
  }

  /** Call when the client calls a method that is only for nodes. Check `mayBeNode` first. */
  onPeerCall(): void {
    this.#isNode = this.#isPeer = true;
    this.#isUnauthenticated = false;
  }
}

/** The owner of the client's certificate, or nobody with the reason why it is invalid. */
function subjectOf(socket: TLSSocket, tls: NodeCertificate): Subject {
  const certificate = socket.getPeerCertificate();
  if (socket.authorized) return tls.ownerOf(certificate);
  if (certificate?.subject === undefined) return NOBODY;
  // `node:tls` reports the same error for these three problems, so the dates must tell.
  const problem = Date.parse(certificate.valid_to) < Date.now()
    ? "has expired, or a clock is wrong"
    : Date.parse(certificate.valid_from) > Date.now()
    ? "is not valid yet, or a clock is wrong"
    : "is from an unknown authority";
  return { ...NOBODY, problem };
}
