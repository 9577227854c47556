/**
 * Serves the files of the console, the program for browsers in `console/`.
 *
 * ```text
 *   GET /                       index.html
 *   GET /static/console/app.ts  the module without its types
 * ```
 *
 * @module
 */

import {
  type Browser,
  browserOf,
  type HttpResponse,
  type Route,
  textResponse,
} from "../server/http_routes.ts";

/**
 * The content security policy of the console. It allows nothing from other servers, no inline code,
 * no markup made from strings, and no embedding in a frame.
 */
const POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
].join("; ");

const HEADERS = Object.entries({
  "content-security-policy": POLICY,
  "x-frame-options": "DENY",
  "x-content-type-options": "nosniff",
  "cross-origin-resource-policy": "same-origin",
  "referrer-policy": "same-origin",
  "cache-control": "no-cache",
  vary: "accept-encoding",
}).flat();

/** The route for the files, which works before the node has joined its cluster. */
export function consoleFiles(): Route {
  return (request) => {
    const { method, path } = request;
    if (method !== "GET" || (path !== "/" && !path.startsWith("/static/"))) {
      return null;
    }
    const browser = browserOf(request);
    return {
      name: "console",
      bytesMax: 0,
      browser,
      respond: () => fileResponse(path, browser),
    };
  };
}

async function fileResponse(
  path: string,
  browser: Browser,
): Promise<HttpResponse> {
  let file;
  try {
    // The files are imported on first use, because most nodes never serve the console.
    file = (await import("./files.ts")).fileOf(path);
  } catch (error) {
    // Loading fails in a runtime that can't strip types. Anybody can ask for a file, so that error
    // must not stop the node.
    return textResponse(500, `The console is unavailable: ${error}`);
  }
  if (file === null) return textResponse(404, "Not found");
  const { type, plain, gzipped } = file;
  return browser.acceptsGzip
    ? {
      status: 200,
      type,
      body: gzipped,
      headers: [...HEADERS, "content-encoding", "gzip"],
    }
    : { status: 200, type, body: plain, headers: HEADERS };
}
