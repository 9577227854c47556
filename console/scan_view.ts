/**
 * Filters the table of a folder (a prefix) on the console's page Keys by any field: the form, the
 * progress of the scan, its records, and their download. The URL holds the fields of the form.
 *
 * @module
 */

import { type ComponentChildren, h, type VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { toLatin1 } from "../base/encoding/latin1.ts";
import { counted, formatCount } from "../base/encoding/text.ts";
import { ExportWriter } from "../client/admin/export_format.ts";
import { Exporter } from "../client/admin/exporter.ts";
import { shardStates } from "../client/admin/revisions.ts";
import { listStored } from "../client/admin/stored_scan.ts";
import type { Client, Entry } from "../client/client.ts";
import { folderRange } from "../proto/formats/folder.ts";
import { readingText } from "../proto/formats/index_text.ts";
import { type Bytes, keysIn, node } from "./api.ts";
import { crc32 } from "./crc32.ts";
import { conditionOf, type FieldFilter } from "./field_filter.ts";
import { filterBoxes } from "./filter_form.ts";
import { selectionHref } from "./location.ts";
import { partialPrefixNote } from "./prefixes.ts";
import { useUrlForm } from "./url_form.ts";
import { entryRow, PAGE_ROWS, Records, type RowPage } from "./records.ts";
import { MATCHES_BYTES_MAX, MATCHES_MAX, Scan } from "./scan.ts";
import { withinQuota } from "../client/indexes/quota_wait.ts";
import { sizeText } from "./units.ts";
import {
  download,
  note,
  type PageProps,
  tags,
  useAttempt,
  useLoad,
  when,
} from "./view.ts";

const { a, button, div, form, p, progress, span } = tags;

const HINT =
  `The nodes read every JSON record of the folder and its subfolders, so it needs no index. Write address.city for a nested field. Type 25 for a number, "25" for a text, and 2026-12-25T10:15:00Z for a date. null also finds the records that lack the field.`;

export function ScanForm(
  { parameters, prefix }: PageProps & { prefix: Bytes },
): VNode {
  return div(
    { class: "filter" },
    form(
      { class: "bar fields query", ...useUrlForm(parameters) },
      filterBoxes(parameters, { isRequired: true }),
      button({ class: "primary" }, "Find"),
      a(
        { class: "button", href: selectionHref("folder", prefix) },
        "Show all",
      ),
    ),
    note(HINT),
  );
}

interface ScanProps extends PageProps {
  readonly prefix: Bytes;
  readonly filter: FieldFilter;
  /** The number of keys in the folder; undefined while it is unknown. */
  readonly keys: number | undefined;
}

/** A scan with its client, and the signal that ends their work when the user leaves. */
interface OpenScan {
  readonly scan: Scan;
  /** After the scan: a sentence if the field has had only values of other types. */
  readonly remarks: readonly string[];
  readonly kv: Client;
  readonly signal: AbortSignal;
}

/** Scans the folder, and again after "Refresh". */
export function ScanResults(props: ScanProps): ComponentChildren {
  const { database, isStale: allowStale, prefix, filter } = props;
  const [, setRound] = useState(0);
  const loaded = useLoad(async (signal): Promise<OpenScan> => {
    const kv = await node.client(database.name);
    signal.throwIfAborted();
    const { start, end } = folderRange(prefix);
    const conditions = [conditionOf(filter)];
    const remarks: string[] = [];
    const scan: Scan = new Scan({
      list({ from, ...options }) {
        const records = keysIn({ start: from ?? start, end });
        // The sentence says that the field only had values of other types. After "Continue", the
        // library has seen only the rest of the folder, so earlier matches prove the sentence
        // wrong.
        const onOtherTypes = (sentence: string) =>
          scan.found.length === 0 && remarks.push(sentence);
        return listStored(kv, {
          ...options,
          records,
          conditions,
          allowStale,
          onOtherTypes,
        });
      },
      onProgress: () => setRound((round) => round + 1),
    });
    signal.addEventListener("abort", () => scan.stop());
    void scan.run();
    return { scan, remarks, kv, signal };
  }, [database.name, prefix, filter, allowStale]);
  return when(loaded, (open) => h(Matches, { ...props, ...open }));
}

function Matches(props: ScanProps & OpenScan): ComponentChildren {
  const { scan, prefix: folder, parameters: { start = "" } } = props;
  const { found, state, error } = scan;
  const [leftOut, setLeftOut] = useState("");
  const { handler, alert, isBusy } = useAttempt();
  const page = useMemo(() => ({ data: pageOf(found, start) }), [
    scan,
    found.length,
    start,
  ]);
  const isRunning = state === "scanning" || state === "throttled";
  const onClick = handler(async () => setLeftOut(await save(props)));
  const refusal = partialPrefixNote(folder, "download");
  const { comparison, word } = props.filter;
  const reading = comparison === "contains" ? "" : ` ${readingText([word])}.`;
  const none = state === "done"
    ? `No record matches.${reading}`
    : "No record has matched so far.";
  return [
    div(
      { class: "buttons scan" },
      isRunning &&
        progress({
          "aria-label": "Progress",
          max: props.keys,
          value: props.keys && scan.scannedKeys,
        }),
      span({ class: "note", role: "status" }, stateText(scan, props.keys)),
      !isRunning && found.length > 0 && refusal === null &&
        button(
          { onClick, disabled: isBusy },
          `Download ${counted(found.length, "record")}`,
        ),
      // These come last, so that a double click on "Stop" doesn't download a part of the matches.
      isRunning
        ? button({ onClick: () => scan.stop() }, "Stop")
        : (state === "stopped" || state === "failed") &&
          button({ onClick: () => void scan.run() }, "Continue"),
    ),
    error && p({ class: "state failed", role: "alert" }, error.message),
    props.remarks.map((text) => p({ class: "banner" }, text)),
    alert,
    found.length > 0 && refusal,
    leftOut && note(leftOut),
    h(Records, { page, start, folder, summary: "", none, sorting: new Map() }),
  ];
}

function pageOf(found: readonly Entry[], start: Bytes): RowPage {
  const at = found.findIndex(({ keyBytes }) => toLatin1(keyBytes) >= start);
  const entries = at < 0 ? [] : found.slice(at, at + PAGE_ROWS + 1);
  const next = entries[PAGE_ROWS];
  return {
    rows: entries.slice(0, PAGE_ROWS).map(entryRow),
    next: next ? toLatin1(next.keyBytes) : "",
  };
}

function stateText(
  { state, found, scannedKeys }: Scan,
  keys: number | undefined,
): string {
  const matches = counted(found.length, "record");
  if (state === "done") {
    return `Found ${matches} in ${counted(scannedKeys, "key")}.`;
  }
  const total = keys === undefined ? "" : ` of ${formatCount(keys)}`;
  const soFar = `Found ${matches} in the first ${
    formatCount(scannedKeys)
  }${total} keys.`;
  const limit = `${formatCount(MATCHES_MAX)} records or ${
    sizeText(MATCHES_BYTES_MAX)
  }`;
  const verdict = {
    scanning: "",
    throttled: "Waiting for the database's quota of requests.",
    stopped: "Stopped.",
    failed: "Interrupted.",
    full: `More records match, but this page holds at most ${limit}.`,
  }[state];
  return `${soFar} ${verdict}`;
}

/**
 * Downloads the matches as `dkv export` writes them. Returns a sentence about what the file leaves
 * out, or an empty text.
 */
async function save(
  { scan, kv, signal, isStale: allowStale }: ScanProps & OpenScan,
): Promise<string> {
  const entries = [...scan.found];
  const pace = <Result>(read: () => Promise<Result>) =>
    withinQuota(read, { signal });
  const shards = await pace(() => shardStates(kv, { allowStale }));
  const writer = new ExportWriter(
    Math.max(...shards.map(({ revision }) => revision)),
    crc32,
  );
  const leftOut: string[] = [];
  const onNoMajority = () =>
    leftOut.push("the expiry times of leases, which need a majority");
  const exporter = new Exporter(kv, { allowStale, pace, onNoMajority });
  const lines: string[] = [];
  for await (const record of exporter.records(entries)) {
    lines.push(...writer.add(record));
  }
  lines.push(...writer.end());
  download("records.jsonl", lines.map((line) => `${line}\n`));
  leftOut.push(...exporter.describeLeftOut());
  return leftOut.length > 0 ? `The file leaves out ${leftOut.join("; ")}.` : "";
}
