/**
 * The part of the overview with the busiest keys and the slowest requests, as in `dkv top`.
 *
 * @module
 */

import type { ComponentChildren, VNode } from "preact";
import { formatCount, listed } from "../../base/text.ts";
import {
  type BusyKey,
  CLUSTER_METHODS,
} from "../../proto/generated/console.ts";
import { call } from "./api.ts";
import { keyText } from "./display.ts";
import { href } from "./location.ts";
import { card, gridOr, note, tags, useLoad, when } from "./view.ts";

const { a, code, div } = tags;

const NONE = "No requests in the last 20 seconds.";

export function Top(): ComponentChildren {
  const loaded = useLoad(
    (signal) => call(CLUSTER_METHODS.Top, {}, { signal }),
    [],
    { everyMs: 3000 },
  );
  return when(loaded, ({ keys, prefixes, slowest, missingNodes }) => {
    const scope = note(
      missingNodes.length > 0
        ? `Last 20 s, without ${listed(missingNodes)}`
        : "Last 20 s, from samples",
    );
    const slow = slowest.map(({ key, database, operation, durationUs }) => [
      code(null, keyText(key) || "–"),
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

function busyTable(kind: "Key" | "Prefix", rows: readonly BusyKey[]): VNode {
  const cells = rows.map(({ key, database, reads, writes }) => {
    const place = { database, [kind === "Key" ? "key" : "folder"]: key };
    const link = a({ href: href("keys", place) }, code(null, keyText(key)));
    return [link, database, formatCount(reads), formatCount(writes)];
  });
  return gridOr(NONE, [kind, "Database", "#Reads", "#Writes"], cells);
}
