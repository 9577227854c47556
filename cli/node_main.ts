/**
 * The program of a node's process: `dkv node`, without the other commands and the client library. A
 * launcher starts it, which is a command that runs nodes as its children (`launch/launcher.ts`).
 *
 * @module
 */

// `dkv node` imports the first two modules dynamically. Unless they are loaded already, Deno then
// also reads every file that they may import later, such as the files of the console.
import "../node.ts";
import "./launch/node_config.ts";
import { node } from "./commands/node.ts";
import { stopWithParent } from "./launch/parent.ts";
import { runCommandLine } from "./run.ts";

stopWithParent();
Deno.exit(await runCommandLine(Deno.args, { node }));
