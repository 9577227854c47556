/**
 * Recognizes the prefixes for which the console's pages offer less than for a folder of records.
 * The values of Deno KV have no fields, and a text prefix that doesn't end in `/` or `:` is unsafe
 * to delete, revert or download.
 *
 * @module
 */

import type { VNode } from "preact";
import { lacksSeparator } from "../client/calls/separator.ts";
import { parseEntryKey } from "../proto/formats/denokv_keys.ts";
import { denoKvParts } from "../proto/formats/folder.ts";
import type { Bytes } from "./api.ts";
import { keyText } from "./display.ts";
import { note } from "./view.ts";

/** True if the keys with a prefix have values of Deno KV, in which nodes find no fields. */
export function isOfDenoKv(prefix: Bytes): boolean {
  return prefix === "denokv/" || parseEntryKey(prefix) !== null;
}

/** True for a prefix such as `user/1`, which also selects the keys of its neighbour `user/10`. */
export function isPartial(prefix: Bytes): boolean {
  return lacksSeparator(prefix) && denoKvParts(prefix).length === 0;
}

/** Says why a page doesn't offer an action for the keys with a prefix; null if it may. */
export function partialPrefixNote(
  prefix: Bytes,
  verb: "delete" | "revert" | "download",
): VNode | null {
  if (!isPartial(prefix)) return null;
  const text = keyText(prefix);
  return note(
    `To ${verb} keys, enter a prefix that ends in / or :, because ${text} also selects keys such as ${text}0. If you mean those too, use the command line with --partial.`,
  );
}
