/**
 * Loads the console's calls (`service/console/api.ts`) without a browser.
 *
 * @module
 */

type ConsoleApi = typeof import("../../../service/console/api.ts");

/** The module as it runs in a page that was loaded from `url`, with a session of its own. */
export async function consoleApiAt(url: string): Promise<ConsoleApi> {
  const before = Object.getOwnPropertyDescriptor(globalThis, "location")!;
  const page = { value: new URL(url), configurable: true };
  Object.defineProperty(globalThis, "location", page);
  try {
    const id = crypto.randomUUID();
    return await import(`../../../service/console/api.ts?${id}`);
  } finally {
    Object.defineProperty(globalThis, "location", before);
  }
}
