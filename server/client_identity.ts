/**
 * Who a client is, according to its certificate or to the node that proxies its call.
 *
 * @module
 */

import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { headerOf } from "../http2/headers.ts";
import type { Headers } from "../http2/hpack.ts";
import { NOBODY, type Subject, subjectOf } from "../tls/subject.ts";
import { PROXIED_USER } from "./proxy.ts";

/** The user for whom another node makes a call. */
export function proxiedUser(headers: Headers): string | null {
  const user = headerOf(headers, PROXIED_USER);
  try {
    return user === undefined ? null : decodeURIComponent(user);
  } catch {
    return null; // Malformed.
  }
}

export function subjectOfPeer(socket: Socket): Subject {
  if (!(socket instanceof TLSSocket)) return NOBODY;
  const certificate = socket.getPeerCertificate();
  if (socket.authorized) return subjectOf(certificate);
  if (certificate?.subject === undefined) return NOBODY;
  // The error of `node:tls` is the same for both.
  const isExpired = Date.parse(certificate.valid_to) < Date.now();
  const problem = isExpired ? "has expired" : "is from an unknown authority";
  return { ...NOBODY, problem };
}
