/**
 * The program that launchers start for a node: `dkv node`, without the other commands and the
 * client library.
 *
 * @module
 */

// The command imports these modules dynamically. For such an import, Deno would also read all that
// the modules may import later, such as the files of the console.
import "../node.ts";
import "./launch/node_config.ts";
import { node } from "./commands/node.ts";
import { stopWithParent } from "./launch/parent.ts";
import { runCommandLine } from "./run.ts";

stopWithParent();
Deno.exit(await runCommandLine(Deno.args, { node }));
