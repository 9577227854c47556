/**
 * The commands of `dkv` that start nodes. The tasks and the npm package run this program for them,
 * because `main.ts` would load all other commands, too.
 *
 * @module
 */

import { cluster, demo, node } from "./commands/node.ts";
import { stopWithParent } from "./launch/parent.ts";
import { runCommandLine } from "./run.ts";

stopWithParent();
Deno.exit(await runCommandLine(Deno.args, { cluster, demo, node }));
