/**
 * The URL of each view of the web console, such as `#/keys?database=shop&key=users/ann`. It is all
 * behind the `#`, so keys never reach the log of a proxy.
 *
 * @module
 */

import type { Bytes } from "./api.ts";

/**
 * The parameters of a URL. Their values are bytes, so that even a binary key has a URL. An
 * undefined value is left out.
 */
export type Parameters = Readonly<Record<string, Bytes | undefined>>;

export interface ConsolePlace {
  readonly page: string;
  readonly parameters: Parameters;
}

export function currentPlace(): ConsolePlace {
  const [, page = "", query = ""] = location.hash.match(/^#\/(\w*)\??(.*)/) ??
    [];
  const pairs = Array.from(
    query.matchAll(/(\w+)=([^&]*)/g),
    ([, name, text = ""]) => [
      name,
      text.replace(
        /%([\da-f]{2})/gi,
        (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)),
      ),
    ],
  );
  return { page, parameters: Object.fromEntries(pairs) };
}

/** The URL of a page, in the current database unless the parameters name another database. */
export function href(page: string, parameters: Parameters = {}): string {
  const { database } = currentPlace().parameters;
  const query = Object.entries({ database, ...parameters })
    .flatMap(([name, value]) =>
      value === undefined ? [] : `${name}=${escaped(value)}`
    );
  return `#/${page}${query.length > 0 ? "?" : ""}${query.join("&")}`;
}

/** The URL of the current page with other parameters. */
export function hrefWith(parameters: Parameters): string {
  const current = currentPlace();
  return href(current.page, { ...current.parameters, ...parameters });
}

/** The URL that selects a key or a folder on the page Keys, and leaves the tree as it is. */
export function selectionHref(kind: "key" | "folder", key: Bytes): string {
  const { prefix, search } = currentPlace().parameters;
  return href("keys", { prefix, search, [kind]: key });
}

function escaped(value: Bytes): string {
  return value.replace(
    /[^\w./:~-]/g,
    (byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`,
  );
}
