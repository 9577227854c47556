/**
 * Parses and prints `host:port`. What a host means, such as whether it is a loopback address, is in
 * `address.ts`. The two are separate because `address.ts` needs a package, and the client library
 * depends on none.
 *
 * @module
 */

/** The parts of an address. */
export interface HostPort {
  /** Without the brackets of an IPv6 address. */
  readonly host: string;
  /** From 1 to 65535. */
  readonly port: number;
}

/** The highest TCP port. */
export const PORT_MAX = 65_535;

/**
 * Parses `name:port`, `10.0.0.1:port` or `[::1]:port`. With `defaultPort`, the port is optional.
 *
 * @returns the parts, or a sentence that says what is wrong with the text.
 */
export function parseHostPort(
  text: string,
  defaultPort?: number,
): HostPort | string {
  const [, written = text, digits = defaultPort?.toString()] =
    text.match(/^(.*):([^:\]]*)$/s) ?? [];
  if (digits === undefined) return `"${text}" has no port, expected host:port`;
  if (written === "") return `"${text}" has no host, expected host:port`;
  const match = written.match(/^(?:[^\s:/@[\]]+|\[([0-9a-f:.]+)\])$/i);
  const host = match?.[1] ?? match?.[0];
  if (host === undefined) return notAHost(written);
  const range = `expected 1 to ${PORT_MAX}`;
  if (!/^\d+$/.test(digits)) {
    return `port "${digits}" is not a number, ${range}`;
  }
  const port = Number(digits);
  if (port >= 1 && port <= PORT_MAX) return { host, port };
  return `port ${digits} is out of range, ${range}`;
}

/** The parts of an address that has been checked before. @throws {RangeError} if it is invalid. */
export function splitHostPort(address: string): HostPort {
  const parsed = parseHostPort(address);
  if (typeof parsed === "string") throw new RangeError(parsed);
  return parsed;
}

/** Reverses {@linkcode splitHostPort}. */
export function joinHostPort({ host, port }: HostPort): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** The message for an invalid host. */
export function notAHost(text: string): string {
  return `"${text}" is not a host, expected a name, an IPv4 address or an IPv6 address in brackets`;
}
