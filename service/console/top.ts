/**
 * The part of the overview with the busiest keys and the slowest requests, as in `dkv top`.
 *
 * @module
 */

import type { ComponentChildren, VNode } from "preact";
import { fromLatin1 } from "../../base/latin1.ts";
import { formatCount, listed, printable } from "../../base/text.ts";
import {
  type BusyKey,
  CLUSTER_METHODS,
} from "../../proto/generated/console.ts";
import { call } from "./api.ts";
import { href } from "./location.ts";
import { card, gridOr, note, tags, useLoad, when } from "./view.ts";

const { a, code, div } = tags;

const NONE = "No requests in the last 20 seconds.";

/** Gives each row the `name` of its key. */
async function loadTop(signal: AbortSignal) {
  const top = await call(CLUSTER_METHODS.Top, {}, { signal });
  const named = <Row extends { key: string }>(rows: readonly Row[]) =>
    Promise.all(
      rows.map(async (row) => ({ ...row, name: await nameOf(row.key) })),
    );
  return {
    keys: await named(top.keys),
    prefixes: await named(top.prefixes),
    slowest: await named(top.slowest),
    missingNodes: top.missingNodes,
  };
}

/** The decoders of Deno KV would be a tenth of the first view, so they are loaded only for its keys. */
async function nameOf(key: string): Promise<string> {
  return key.startsWith("denokv/")
    ? (await import("./display.ts")).keyText(key)
    : printable(fromLatin1(key));
}

export function Top(): ComponentChildren {
  const loaded = useLoad(loadTop, [], { everyMs: 3000 });
  return when(loaded, ({ keys, prefixes, slowest, missingNodes }) => {
    const scope = note(
      missingNodes.length > 0
        ? `Last 20 s, without ${listed(missingNodes)}`
        : "Last 20 s, from samples",
    );
    const slow = slowest.map(({ name, database, operation, durationUs }) => [
      code(null, name || "–"),
      database,
      operation,
      `${(durationUs / 1000).toFixed(1)} ms`,
    ]);
    const headings = ["Key", "Database", "Request", "#Duration"];
    return [
      div(
        { class: "columns" },
        card("Busiest keys", scope, busyTable("Key", keys)),
        card("Busiest prefixes", scope, busyTable("Prefix", prefixes)),
      ),
      card("Slowest requests", scope, gridOr(NONE, headings, slow)),
    ];
  });
}

function busyTable(
  kind: "Key" | "Prefix",
  rows: readonly (BusyKey & { name: string })[],
): VNode {
  const cells = rows.map(({ key, name, database, reads, writes }) => {
    const place = { database, [kind === "Key" ? "key" : "folder"]: key };
    const link = a({ href: href("keys", place) }, code(null, name));
    return [link, database, formatCount(reads), formatCount(writes)];
  });
  return gridOr(NONE, [kind, "Database", "#Reads", "#Writes"], cells);
}
