/**
 * The part of the console's page Overview with the busiest keys and the slowest requests, as in
 * `dkv top`.
 *
 * @module
 */

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { toLatin1 } from "../base/encoding/latin1.ts";
import { formatCount, listed, printable } from "../base/encoding/text.ts";
import type { BusyKey, TopOptions } from "../client/admin.ts";
import { node } from "./api.ts";
import { href } from "./location.ts";
import {
  card,
  columns,
  grid,
  labeled,
  note,
  numberColumn,
  tags,
  useLoad,
  when,
} from "./view.ts";
import { latencyText, sizeText } from "./units.ts";

const { a, code, div, option, select } = tags;

type Sort = NonNullable<TopOptions["sort"]>;

const SORT_NAMES: Readonly<Record<Sort, string>> = {
  requests: "Requests",
  bytes: "Bytes",
  read: "Bytes read",
  written: "Bytes written",
};
const LOAD_HEADINGS = [
  numberColumn("Reads"),
  numberColumn("Writes"),
  numberColumn("Read"),
  numberColumn("Written"),
  numberColumn("Scanned"),
];

const NONE = { none: "No requests in the last 20 seconds." };

/**
 * Loads the busiest keys and slowest requests, with a function that formats their keys. The module
 * that decodes Deno KV keys is loaded only if such keys occur, because it would add a tenth to the
 * download of the first page.
 */
async function loadTop(sort: Sort, signal: AbortSignal) {
  const top = await node.cluster.top({ sort, signal });
  const rows = [...top.keys, ...top.prefixes, ...top.slowest];
  const hasDenoKv = rows.some(({ key }) => toLatin1(key).startsWith("denokv/"));
  const display = hasDenoKv ? await import("./display.ts") : null;
  const nameOf = (key: Uint8Array) =>
    display?.keyText(toLatin1(key)) ?? printable(key);
  return { ...top, nameOf };
}

export function Top(): ComponentChildren {
  const [sort, setSort] = useState<Sort>("requests");
  const loaded = useLoad((signal) => loadTop(sort, signal), [sort], {
    everyMs: 3000,
  });
  const onChange = ({ target }: Event) =>
    setSort((target as HTMLSelectElement).value as Sort);
  const options = Object.entries(SORT_NAMES).map(([value, name]) =>
    option({ value }, name)
  );
  // The choice stays outside the lists, so that it remains usable if the nodes refuse an order.
  const choice = labeled(
    "Busiest by",
    select({ value: sort, onChange }, options),
  );
  const lists = when(
    loaded,
    ({ keys, prefixes, slowest, missingNodes, nameOf }) => {
      const scope = note(
        missingNodes.length > 0
          ? `Last 20 s, without ${listed(missingNodes)}`
          : "Last 20 s, estimated from samples",
      );
      const busy = (kind: "Key" | "Prefix", rows: readonly BusyKey[]) => {
        const cells = rows.map((row) => {
          const { key, database } = row;
          const place = {
            database,
            [kind === "Key" ? "key" : "folder"]: toLatin1(key),
          };
          const link = a(
            { href: href("keys", place) },
            code(null, nameOf(key)),
          );
          return [link, database, ...loadCells(row)];
        });
        return grid([kind, "Database", ...LOAD_HEADINGS], cells, NONE);
      };
      const slow = slowest.map(({ key, database, operation, durationUs }) => {
        const name = code(null, nameOf(key) || "–");
        return [name, database, operation, latencyText(durationUs)];
      });
      const headings = ["Key", "Database", "Request", numberColumn("Duration")];
      return [
        columns(
          card("Busiest keys", scope, busy("Key", keys)),
          card("Busiest prefixes", scope, busy("Prefix", prefixes)),
        ),
        card("Slowest requests", scope, grid(headings, slow, NONE)),
      ];
    },
  );
  return [div({ class: "tools" }, choice), lists];
}

function loadCells(row: BusyKey): string[] {
  const sizes = [row.readBytes, row.writtenBytes].map((bytes) =>
    bytes === undefined ? "–" : sizeText(bytes)
  );
  const counts = [row.reads, row.writes].map(formatCount);
  return [...counts, ...sizes, formatCount(row.scanned ?? 0)];
}
