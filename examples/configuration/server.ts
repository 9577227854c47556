/**
 * A web server whose settings can be changed while it runs. All copies of the server follow the
 * same keys, so they change at the same time:
 *
 *     dkv put settings/greeting "Good evening"
 */

import { connect } from "@dkv/client";

const settings = new Map([
  ["greeting", "Hello"],
  ["open", "yes"],
]);
const defaults = new Map(settings);

const kv = await connect();

/** Copies every setting from the store: first the current ones, then each change. */
async function followSettings(): Promise<never> {
  const changes = kv.prefix("settings/").watch({ withCurrent: true });
  for await (const { key: name, entry } of changes) {
    const value = entry?.text() ?? defaults.get(name);
    if (value === undefined) settings.delete(name);
    else settings.set(name, value);
    console.log(`${name}: ${value}`);
  }
  throw new Error("The watch has ended");
}

Deno.serve({ hostname: "127.0.0.1", port: 8002 }, () => {
  if (settings.get("open") !== "yes") {
    return new Response("We are closed\n", { status: 503 });
  }
  return new Response(`${settings.get("greeting")}\n`);
});
await followSettings();
