/**
 * `deno task node`: runs one node with only the permissions that it needs. `deno.json` can't grant
 * them, because they depend on the addresses in the configuration file and on the data directory.
 *
 * @module
 */

import { parseArgs } from "@std/cli/parse-args";
import { type Config, nodeOf, readConfig } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import {
  fetchPackages,
  nodeArgs,
  runInForeground,
  taskArgs,
} from "../cli/launch.ts";
import { NODE_VARIABLES } from "../cli/node_flags.ts";

const USAGE = `Usage: deno task node -- --id ID [OPTIONS]

  --id ID            id of the node in the configuration file
  --config FILE      configuration file; default config/nodes.json
  --data DIR         data directory of the node; default data/ID
  --without IDS      start a new cluster without these nodes; see "dkv help node"
  --log-level LEVEL  debug, info, warn or error; default info
  --help             print help`;

async function main(): Promise<number> {
  const { id, config: path, data, help, _, ...unknown } = parseArgs(
    [...taskArgs(Deno.args)],
    {
      string: ["id", "config", "data"],
      boolean: ["help"],
      default: { config: "config/nodes.json" },
      alias: { help: "h" },
    },
  );
  if (help || id === undefined) {
    console.error(USAGE);
    return help ? 0 : 2;
  }
  let config: Config;
  try {
    config = readConfig(path);
    nodeOf(config, id);
    await fetchPackages();
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
    console.error(error.message);
    return 1;
  }
  const dataDir = data ?? `data/${id}`;
  const extraArgs = Object.entries(unknown)
    .filter(([name]) => name !== "h")
    .map(([name, value]: [string, unknown]) =>
      `--${name}${value === true ? "" : `=${value}`}`
    );
  const args = nodeArgs({ config, id, dataDir, extraArgs });
  return await runInForeground(args, NODE_VARIABLES);
}

Deno.exit(await main());
