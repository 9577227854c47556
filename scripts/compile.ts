/**
 * `deno task compile`: builds the general binary `dkv`, or the binary of one node.
 *
 * A binary gets its permissions when it is built. The general binary can't know its ports and
 * folders then, so it may use all of them. The binary of a node gets the permissions and the
 * arguments that the launcher gives this node.
 *
 * @module
 */

import { resolve } from "node:path";
import { nodeOf, readConfig } from "../base/config.ts";
import { DkvError } from "../base/errors.ts";
import { parseArguments, parseFlags, taskArgs } from "../cli/arguments.ts";
import { EXIT, UsageError } from "../cli/exit.ts";
import { text, toggle, type ValuesOf } from "../cli/flags.ts";
import { defaultConfig, installedProgram } from "../cli/installation.ts";
import { nodeCommand, nodeFlags } from "../cli/launch/launcher.ts";
import { NODE_V8_FLAGS } from "../cli/launch/node_flags.ts";
import { NODE_FLAGS } from "../cli/launch/node_options.ts";

const FLAGS = {
  id: text("ID", "build the binary of this node, with scoped permissions"),
  config: NODE_FLAGS.config,
  data: NODE_FLAGS.data,
  output: text("FILE", "the binary; default dist/dkv, or dist/dkv-ID"),
  "no-check": toggle("don't check the types"),
  help: toggle("print help"),
};

type Options = ValuesOf<typeof FLAGS>;

/** What differs between the general binary and the binary of a node. */
interface Binary {
  readonly name: string;
  readonly permissionFlags: readonly string[];
  /** The main module, and the arguments that the binary always passes to it. */
  readonly program: readonly string[];
}

async function main(): Promise<number> {
  try {
    const options = optionsOf(Deno.args);
    if (!options.help) return await compile(options);
    console.log(usage());
    return EXIT.done;
  } catch (error) {
    if (error instanceof UsageError) {
      console.error(`${error.message}\n\n${usage()}`);
      return EXIT.usage;
    }
    if (!(error instanceof DkvError)) throw error;
    console.error(error.message);
    return EXIT.error;
  }
}

function optionsOf(args: readonly string[]): Options {
  const { given, positionals, afterDashes } = parseArguments(
    ["compile", ...taskArgs(args)],
    { compile: { flags: FLAGS } },
  );
  if (positionals.length > 0 || afterDashes !== null) {
    throw new UsageError("compile takes only options");
  }
  return parseFlags(FLAGS, given);
}

function usage(): string {
  const lines = Object.entries(FLAGS).map(([name, { placeholder, about }]) =>
    `  --${`${name} ${placeholder ?? ""}`.padEnd(14)}${about}`
  );
  return ["Usage: deno task compile -- [OPTIONS]", "", ...lines].join("\n");
}

/** Runs `deno compile`, prints the path of the binary, and returns the exit code. */
async function compile(options: Options): Promise<number> {
  const { id } = options;
  const binary = id === undefined
    ? generalBinary(options)
    : nodeBinary(id, options);
  const output = options.output ?? `dist/${binary.name}`;
  const { code } = await new Deno.Command(Deno.execPath(), {
    args: [
      ...["compile", "--quiet", "--no-prompt", "--exclude-unused-npm"],
      ...installedProgram().flags,
      ...options["no-check"] ? ["--no-check"] : [],
      // Not the launcher's limit of the heap, which depends on the memory of this machine.
      `--v8-flags=${NODE_V8_FLAGS}`,
      ...binary.permissionFlags,
      `--output=${output}`,
      ...binary.program,
    ],
  }).spawn().status;
  if (code === EXIT.done) console.log(output);
  return code;
}

function generalBinary({ config, data }: Options): Binary {
  if (config !== undefined || data !== undefined) {
    throw new UsageError("--config and --data need --id");
  }
  const program = [installedProgram().main];
  return { name: "dkv", permissionFlags: ["-P=dkv"], program };
}

function nodeBinary(id: string, options: Options): Binary {
  // With an absolute path, the binary finds the file from any working directory.
  const config = readConfig(resolve(options.config ?? defaultConfig()));
  nodeOf(config, id);
  const spec = { id, config, dataDir: options.data ?? `data/${id}` };
  return {
    name: `dkv-${id}`,
    permissionFlags: nodeFlags(spec),
    program: [installedProgram().nodeMain, ...nodeCommand(spec)],
  };
}

Deno.exit(await main());
