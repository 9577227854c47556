/**
 * The addresses of nodes: which are valid, which are equal, and which stay on this machine. No name
 * is resolved here, so a name is never trusted because it looks like an IP address.
 *
 * @module
 */

import ipaddr from "ipaddr.js";
import { LIMITS } from "../limits.ts";
import {
  joinHostPort,
  notAHost,
  parseHostPort,
  splitHostPort,
} from "./host_port.ts";

const HOST_NAME_REGEXP = /^[a-z0-9][a-z0-9.-]{0,252}$/i;

/** True for IPv6 addresses without brackets, and for IPv4 addresses of four decimal numbers. */
export function isIpAddress(host: string): boolean {
  return ipaddr.IPv4.isValidFourPartDecimal(host) || ipaddr.IPv6.isValid(host);
}

/** True if only programs on the same machine can reach the host. */
export function isLoopback(host: string): boolean {
  return isIpAddress(host)
    ? ipaddr.process(host).range() === "loopback"
    : normalHost(host) === "localhost";
}

/** Returns the standard spelling of a host name or an IP address, so that hosts can be compared. */
export function normalHost(host: string): string {
  return isIpAddress(host)
    ? ipaddr.process(host).toString()
    : host.toLowerCase().replace(/\.$/, "");
}

/** Why a node can't listen on this `host:port`; null if it can. */
export function listenProblem(text: string): string | null {
  const parsed = parseHostPort(text);
  if (typeof parsed === "string") return parsed;
  const { host } = parsed;
  const written = text.startsWith("[") ? `[${host}]` : host;
  if (!isIpAddress(host) && !HOST_NAME_REGEXP.test(written)) {
    return notAHost(written);
  }
  return null;
}

/** Why a node can't advertise this `host:port` to others; null if it can. */
export function addressProblem(text: string): string | null {
  const problem = listenProblem(text);
  if (problem !== null) return problem;
  const { host } = splitHostPort(text);
  const written = text.slice(0, text.lastIndexOf(":"));
  // Operating systems also accept short forms, such as `0` for `0.0.0.0`, so this check parses the
  // host more leniently than `isIpAddress`.
  if (ipaddr.isValid(host) && ipaddr.process(host).range() === "unspecified") {
    return `"${written}" is not an address that other nodes can reach. Use it as the listen address`;
  }
  return null;
}

/** True if a node can have this `host:port`. */
export function isAddress(text: string): boolean {
  return addressProblem(text) === null;
}

/** True for an IPv4 network with a port, such as `10.0.0.0/24:50051`. */
export function isNetwork(text: string): boolean {
  const [network = ""] = text.split(":");
  return ipaddr.IPv4.isValidCIDRFourPartDecimal(network) &&
    isAddress(`localhost${text.slice(network.length)}`);
}

/**
 * Returns the spelling of `host:port` by which addresses are compared. An invalid address stays as
 * it is. `localhost:1` and `127.0.0.1:1` get the same spelling, because two nodes can't listen at
 * both.
 */
export function canonicalAddress(address: string): string {
  const parsed = parseHostPort(address);
  if (typeof parsed === "string") return address;
  const host = normalHost(parsed.host);
  const isLocalhost = host === "localhost" || host === "::1";
  return joinHostPort({ ...parsed, host: isLocalhost ? "127.0.0.1" : host });
}

/** True if two addresses differ at most in their spelling. */
export function isSameAddress(address: string, other: string): boolean {
  return address === other ||
    canonicalAddress(address) === canonicalAddress(other);
}

/**
 * The time that a connection to `host:port` gets for the look-up of its name, on top of its other
 * timeouts; 0 if it needs no name server.
 */
export function lookupMsOf(address: string): number {
  const parsed = parseHostPort(address);
  const isName = typeof parsed !== "string" && !isIpAddress(parsed.host) &&
    !isLoopback(parsed.host);
  return isName ? LIMITS.lookupMsMax : 0;
}
