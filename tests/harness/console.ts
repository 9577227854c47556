/**
 * Loads the console as a browser would, without one.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";

/**
 * Fetches the page and all that it refers to. Fails if a file is missing, or imports anything but a
 * path.
 */
export async function assertConsoleComplete(url: string): Promise<void> {
  const urls = new Set([new URL(url).href]);
  for (const one of urls) {
    const response = await fetch(one);
    const text = await response.text();
    assertEquals(response.status, 200, one);
    const references = /(?:\bfrom ?|\bimport\(| (?:src|href)=)"([^"\s]+)"/g;
    for (const [whole, path = ""] of text.matchAll(references)) {
      // Only `connect` loads this optional package, and the console never calls that function.
      if (whole === 'import("@opentelemetry/api"') continue;
      assert(/^(\.|static\/)/.test(path), `${one} imports ${path}`);
      urls.add(new URL(path, one).href);
    }
  }
  assert([...urls].some((one) => one.endsWith("/lib/uplot.js")));
}
