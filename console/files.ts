/**
 * The files of the console. They are imported as text, so that every form of dkv has them: a checkout, the
 * npm package and the binary. A node strips the types from a module when a browser first requests it, so the
 * console needs no build step.
 *
 * @module
 */

import { stripTypeScriptTypes } from "node:module";
import { gzipSync } from "node:zlib";
import PREACT from "preact" with { type: "text" };
import HOOKS from "preact/hooks" with { type: "text" };
import UPLOT from "uplot/dist/uPlot.iife.min.js" with { type: "text" };
import UPLOT_STYLE from "uplot/dist/uPlot.min.css" with { type: "text" };
import { schemaOf, withBigintLeases } from "../base/proto_schema.ts";
import PROTO from "../proto/kvstore.proto" with { type: "text" };
import INDEX from "./index.html" with { type: "text" };
import ICON from "./icon.svg" with { type: "text" };
import STYLE from "./style.css" with { type: "text" };
import DEADLINE from "../base/deadline.ts" with { type: "text" };
import DENOKV_KEY from "../base/denokv_key.ts" with { type: "text" };
import DENOKV_VALUE from "../base/denokv_value.ts" with { type: "text" };
import ERRORS from "../base/errors.ts" with { type: "text" };
import LATIN1 from "../base/latin1.ts" with { type: "text" };
import QUEUE_FORMAT from "../base/queue_format.ts" with { type: "text" };
import SHARD_KEY from "../base/shard_key.ts" with { type: "text" };
import TEXT from "../base/text.ts" with { type: "text" };
import CLUSTER_SUMMARY from "../client/cluster_summary.ts" with {
  type: "text",
};
import DENOKV_KEYS from "../store/denokv_keys.ts" with { type: "text" };
import DENOKV_KEY_TEXT from "../store/denokv_key_text.ts" with { type: "text" };
import FOLDER from "../store/folder.ts" with { type: "text" };
import ACTION from "./action.ts" with { type: "text" };
import ADMIN from "./admin.ts" with { type: "text" };
import API from "./api.ts" with { type: "text" };
import APP from "./app.ts" with { type: "text" };
import CHART from "./chart.ts" with { type: "text" };
import DISPLAY from "./display.ts" with { type: "text" };
import EDITOR from "./editor.ts" with { type: "text" };
import HISTORY from "./history.ts" with { type: "text" };
import KEYS from "./keys.ts" with { type: "text" };
import LIVE from "./live.ts" with { type: "text" };
import LOCATION from "./location.ts" with { type: "text" };
import OVERVIEW from "./overview.ts" with { type: "text" };
import UNITS from "./units.ts" with { type: "text" };
import V8_TEXT from "./v8_text.ts" with { type: "text" };
import VALUE from "./value.ts" with { type: "text" };
import VIEW from "./view.ts" with { type: "text" };

/** All modules that the browser loads. Those of other folders must not import anything of Deno or Node. */
const MODULES: Readonly<Record<string, string>> = {
  "base/deadline.ts": DEADLINE,
  "base/denokv_key.ts": DENOKV_KEY,
  "base/denokv_value.ts": DENOKV_VALUE,
  "base/errors.ts": ERRORS,
  "base/latin1.ts": LATIN1,
  "base/queue_format.ts": QUEUE_FORMAT,
  "base/shard_key.ts": SHARD_KEY,
  "base/text.ts": TEXT,
  "client/cluster_summary.ts": CLUSTER_SUMMARY,
  "store/denokv_keys.ts": DENOKV_KEYS,
  "store/denokv_key_text.ts": DENOKV_KEY_TEXT,
  "store/folder.ts": FOLDER,
  "console/action.ts": ACTION,
  "console/admin.ts": ADMIN,
  "console/api.ts": API,
  "console/app.ts": APP,
  "console/chart.ts": CHART,
  "console/display.ts": DISPLAY,
  "console/editor.ts": EDITOR,
  "console/history.ts": HISTORY,
  "console/keys.ts": KEYS,
  "console/live.ts": LIVE,
  "console/location.ts": LOCATION,
  "console/overview.ts": OVERVIEW,
  "console/units.ts": UNITS,
  "console/v8_text.ts": V8_TEXT,
  "console/value.ts": VALUE,
  "console/view.ts": VIEW,
};

const SCRIPT = "text/javascript";

/** By path: the media type, and a function that returns the content. */
const SOURCES = new Map<string, readonly [string, () => string]>([
  ["/", ["text/html", () => INDEX]],
  ["/static/icon.svg", ["image/svg+xml", () => ICON]],
  ["/static/style.css", ["text/css", () => UPLOT_STYLE + STYLE]],
  ["/static/schema.json", ["application/json", schemaText]],
  ["/static/lib/preact.js", [SCRIPT, () => linked(PREACT)]],
  ["/static/lib/hooks.js", [SCRIPT, () => linked(HOOKS)]],
  ["/static/lib/uplot.js", [
    SCRIPT,
    () => `${UPLOT};export { uPlot as default };`,
  ]],
  ...Object.entries(MODULES).map(([path, text]) =>
    [`/static/${path}`, [SCRIPT, () => scriptOf(text)]] as const
  ),
]);

export interface ConsoleFile {
  readonly type: string;
  readonly plain: Uint8Array;
  readonly gzipped: Uint8Array;
}

const prepared = new Map<string, ConsoleFile>();

/** The file for the path of a URL; null if there is none. The first call for a path takes some milliseconds. */
export function fileOf(path: string): ConsoleFile | null {
  const [type, textOf] = SOURCES.get(path) ?? [];
  if (textOf !== undefined && !prepared.has(path)) {
    const plain = new TextEncoder().encode(textOf());
    prepared.set(path, {
      type: `${type}; charset=utf-8`,
      plain,
      gzipped: gzipSync(plain),
    });
  }
  return prepared.get(path) ?? null;
}

function schemaText(): string {
  return JSON.stringify(schemaOf(PROTO, withBigintLeases));
}

/** Docstrings would be a third of the download. Their line breaks stay, for the positions in stack traces. */
function scriptOf(module: string): string {
  return linked(stripTypeScriptTypes(module))
    .replace(/^ *\/\*\*[^]*?\*\//gm, (text) => text.replace(/.+/g, ""));
}

/** Replaces the names of packages with paths. An import map would have to be an inline script. */
function linked(script: string): string {
  return script
    .replace(
      /from ?"(?:preact\/)?(preact|hooks|uplot)"/g,
      'from "../lib/$1.js"',
    )
    .replace(/\n\/\/# sourceMappingURL=.*/, "");
}
