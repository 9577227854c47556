/**
 * `deno task docs`: writes the API reference of all entry points, from their docstrings. An
 * argument replaces the directory `dist/docs`.
 *
 * @module
 */

import { CLIENT_ENTRIES } from "./client_entries.ts";

const [out = "dist/docs"] = Deno.args.filter((arg) => arg !== "--");
Deno.mkdirSync(out, { recursive: true });
const { code } = await new Deno.Command(Deno.execPath(), {
  args: [
    ...["doc", "--quiet", "--html", "--name=dkv", `--output=${out}`],
    // `mod.ts` exports the main entry point, and `startNode`.
    ...Object.values({ ...CLIENT_ENTRIES, client: "mod.ts" }),
    "scripts/referenced_types.ts",
  ],
}).spawn().status;
if (code === 0) console.log(`${out}/index.html`);
Deno.exit(code);
