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
import INDEX from "./index.html" with { type: "text" };
import ICON from "./icon.svg" with { type: "text" };
import STYLE from "./style.css" with { type: "text" };
import DEADLINE from "../../proto/formats/deadline.ts" with { type: "text" };
import DENOKV_KEY from "../../proto/formats/denokv_key.ts" with {
  type: "text",
};
import DENOKV_VALUE from "../../proto/formats/denokv_value.ts" with {
  type: "text",
};
import KEY_SPACES from "../../proto/formats/bookkeeping.ts" with {
  type: "text",
};
import ERRORS from "../../base/errors.ts" with { type: "text" };
import LATIN1 from "../../base/latin1.ts" with { type: "text" };
import QUEUE_PATH from "../../proto/formats/queue_path.ts" with {
  type: "text",
};
import SHARD_KEY from "../../proto/formats/shard_key.ts" with { type: "text" };
import TEXT from "../../base/text.ts" with { type: "text" };
import CLUSTER_SUMMARY from "../../proto/formats/cluster_summary.ts" with {
  type: "text",
};
import DENOKV_KEYS from "../../proto/formats/denokv_keys.ts" with {
  type: "text",
};
import DENOKV_KEY_TEXT from "../../proto/formats/denokv_key_text.ts" with {
  type: "text",
};
import FOLDER from "../../proto/formats/folder.ts" with { type: "text" };
import WRITE_ID from "../../proto/formats/write_id.ts" with { type: "text" };
import BUFFER_POOL from "../../base/buffer_pool.ts" with { type: "text" };
import PROTOBUF from "../../base/protobuf.ts" with { type: "text" };
import MESSAGES from "../../proto/generated/console.ts" with { type: "text" };
import NODE_STATUS from "../../proto/formats/node_status.ts" with {
  type: "text",
};
import BYTE_BUFFER from "../../base/http2/byte_buffer.ts" with { type: "text" };
import HEADERS from "../../base/http2/headers.ts" with { type: "text" };
import MESSAGE_READER from "../../base/http2/message_reader.ts" with {
  type: "text",
};
import TIMER from "../../base/timer.ts" with { type: "text" };
import CHANNEL from "../../client/channel.ts" with { type: "text" };
import FETCH_CHANNEL from "../../client/fetch_channel.ts" with { type: "text" };
import RESPONSES from "../../client/messages.ts" with { type: "text" };
import WORKER_REQUESTS from "../../client/worker_requests.ts" with {
  type: "text",
};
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
import QUEUES from "./queues.ts" with { type: "text" };
import UNITS from "./units.ts" with { type: "text" };
import V8_TEXT from "./v8_text.ts" with { type: "text" };
import VALUE from "./value.ts" with { type: "text" };
import VIEW from "./view.ts" with { type: "text" };

/** All modules that the browser loads. Modules of other folders must not import anything of Deno or Node. */
const MODULES: Readonly<Record<string, string>> = {
  "proto/formats/deadline.ts": DEADLINE,
  "proto/formats/denokv_key.ts": DENOKV_KEY,
  "proto/formats/denokv_value.ts": DENOKV_VALUE,
  "proto/formats/bookkeeping.ts": KEY_SPACES,
  "base/errors.ts": ERRORS,
  "base/latin1.ts": LATIN1,
  "proto/formats/queue_path.ts": QUEUE_PATH,
  "proto/formats/shard_key.ts": SHARD_KEY,
  "base/text.ts": TEXT,
  "proto/formats/write_id.ts": WRITE_ID,
  "proto/formats/cluster_summary.ts": CLUSTER_SUMMARY,
  "proto/formats/denokv_keys.ts": DENOKV_KEYS,
  "proto/formats/denokv_key_text.ts": DENOKV_KEY_TEXT,
  "proto/formats/folder.ts": FOLDER,
  "base/buffer_pool.ts": BUFFER_POOL,
  "base/protobuf.ts": PROTOBUF,
  "proto/generated/console.ts": MESSAGES,
  "proto/formats/node_status.ts": NODE_STATUS,
  "base/http2/byte_buffer.ts": BYTE_BUFFER,
  "base/http2/headers.ts": HEADERS,
  "base/http2/message_reader.ts": MESSAGE_READER,
  "base/timer.ts": TIMER,
  "client/channel.ts": CHANNEL,
  "client/fetch_channel.ts": FETCH_CHANNEL,
  "client/messages.ts": RESPONSES,
  "client/worker_requests.ts": WORKER_REQUESTS,
  "service/console/action.ts": ACTION,
  "service/console/admin.ts": ADMIN,
  "service/console/api.ts": API,
  "service/console/app.ts": APP,
  "service/console/chart.ts": CHART,
  "service/console/display.ts": DISPLAY,
  "service/console/editor.ts": EDITOR,
  "service/console/history.ts": HISTORY,
  "service/console/keys.ts": KEYS,
  "service/console/live.ts": LIVE,
  "service/console/location.ts": LOCATION,
  "service/console/overview.ts": OVERVIEW,
  "service/console/queues.ts": QUEUES,
  "service/console/units.ts": UNITS,
  "service/console/v8_text.ts": V8_TEXT,
  "service/console/value.ts": VALUE,
  "service/console/view.ts": VIEW,
};

const SCRIPT = "text/javascript";

/** By path: the media type, and a function that returns the content. */
const SOURCES = new Map<string, readonly [string, () => string]>([
  ["/", ["text/html", () => INDEX]],
  ["/static/icon.svg", ["image/svg+xml", () => ICON]],
  ["/static/style.css", ["text/css", () => UPLOT_STYLE + STYLE]],
  ["/static/service/lib/preact.js", [SCRIPT, () => linked(PREACT)]],
  ["/static/service/lib/hooks.js", [SCRIPT, () => linked(HOOKS)]],
  ["/static/service/lib/uplot.js", [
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

/** Comments and indentation would be a third of the download. Line breaks stay, for the lines in stack traces. */
function scriptOf(module: string): string {
  return linked(stripTypeScriptTypes(module))
    .replace(/^ *\/\*\*[^]*?\*\//gm, (text) => text.replace(/.+/g, ""))
    .replace(/^ +(\/\/.*)?| +$/gm, "");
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
