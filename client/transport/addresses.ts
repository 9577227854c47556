/**
 * Parses the node addresses that users pass to `connect` and to the command line.
 *
 * @module
 */

import { joinHostPort, parseHostPort } from "../../base/network/host_port.ts";
import { DkvError } from "../../base/errors.ts";
import { checkArgument } from "../calls/arguments.ts";

/** The addresses of the local cluster in `config/nodes.json`. */
export const DEFAULT_ENDPOINTS =
  "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053";

const DEFAULT_PORT = 50_051;

/**
 * Parses `HOST:PORT`, several of them in a list or separated by commas. The port defaults to 50051.
 * IPv6 addresses need brackets: `[::1]:50051`.
 *
 * @returns the addresses with their ports, without duplicates.
 * @throws {DkvError} CONFIG_INVALID if an address is invalid, or if there is none.
 */
export function parseAddresses(
  addresses: string | readonly string[],
): string[] {
  const all = typeof addresses === "string" ? addresses.split(",") : addresses;
  if (!Array.isArray(all)) {
    throw new TypeError("endpoints must be text or an array");
  }
  for (const text of all) {
    checkArgument("endpoint", { kind: "text", value: text });
  }
  // The error doesn't quote the text. It may be a URL with a password, and since a password may
  // contain commas, any piece of the text could be part of the password.
  if (all.some((text) => /@|:\/\//.test(text))) {
    throw invalid(
      "a URL or a login. A URL must be the only text, and begin with dkv:// or dkvs://",
    );
  }
  const texts = all.map((text: string) => text.trim()).filter((text) =>
    text !== ""
  );
  if (texts.length === 0) throw invalid("an empty text");
  return [...new Set(texts.map(withPort))];
}

function withPort(text: string): string {
  const parsed = parseHostPort(text, DEFAULT_PORT);
  if (typeof parsed === "string") throw invalid(text);
  return joinHostPort(parsed);
}

function invalid(text: string): DkvError {
  return new DkvError(
    "CONFIG_INVALID",
    `Expected endpoints as HOST:PORT, separated by commas, not ${text}`,
  );
}
