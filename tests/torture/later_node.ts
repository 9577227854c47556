/**
 * Runs `dkv`. The argument `--later=MS` sets its clock forward by that time.
 *
 * @module
 */

import { main } from "../../cli/main.ts";

const later = Deno.args.find((arg) => arg.startsWith("--later="));
const laterMs = Number(later?.split("=")[1] ?? 0);
const { now } = Date;
Date.now = () => now() + laterMs;

Deno.exit(await main(Deno.args.filter((arg) => arg !== later)));
