/**
 * The command `node`. The permissions of a node depend on its configuration, and a process can't narrow
 * its own to some addresses and folders. So the command starts itself again, with the permissions of
 * `launch.ts`. The compiled binary can't, because its permissions are built in.
 *
 * @module
 */

import { nodeOf } from "../../base/config.ts";
import { Logger } from "../../base/log.ts";
import { type Arguments, UsageError } from "../arguments.ts";
import { certificatesBeside, mayRunDeno } from "../installation.ts";
import type { Invocation } from "../invocation.ts";
import {
  nodeArgs,
  type NodeSpec,
  runInForeground,
} from "../launch/launcher.ts";
import { configOf } from "../launch/node_config.ts";
import { NODE_VARIABLES } from "../launch/node_flags.ts";
import { StopSignals } from "../terminal.ts";

const LOG_LEVELS = ["debug", "info", "warn", "error"] as const;

/** `dkv node`: runs a node until a signal arrives, or the node fails. */
export async function node({ args }: Invocation): Promise<number> {
  const id = args.text("id");
  if (id === undefined) throw new UsageError("node needs --id ID");
  args.expect();
  const logger = loggerOf(args, id);
  const spec = {
    id,
    config: configOf(args),
    dataDir: args.text("data") ?? `data/${id}`,
    certificates: certificatesOf(args),
    extraArgs: args.optionWords({ except: ["id", "config", "data"] }),
  };
  nodeOf(spec.config, id);
  // No task grants this permission. A user who runs `deno run -A` has chosen the flags of this process.
  const isUnrestricted =
    Deno.permissions.querySync({ name: "ffi" }).state === "granted";
  return mayRunDeno() && !isUnrestricted
    ? await runInForeground(nodeArgs(spec), NODE_VARIABLES)
    : await runInProcess(spec, { args, logger });
}

async function runInProcess(
  { id, config, dataDir, certificates }: NodeSpec,
  { args, logger }: { args: Arguments; logger: Logger },
): Promise<number> {
  Deno.permissions.revokeSync({ name: "run" });
  // Created before the node starts: a signal may arrive as soon as the node listens.
  using stop = new StopSignals();
  // Imported dynamically: the launcher doesn't need the server.
  const { Node } = await import("../../node.ts");
  const running = await Node.start({
    config,
    id,
    directory: dataDir,
    certificates: certificates ?? certificatesBeside(dataDir, id),
    without: args.text("without")?.split(",") ?? [],
    logger,
  });
  stop.onSignal(() => void running.stop());
  return await running.ended === undefined ? 0 : 1;
}

/** Three files, or else a folder, if the options name any. */
function certificatesOf(args: Arguments): NodeSpec["certificates"] {
  const [ca, cert, key] = [
    args.text("tls-ca"),
    args.text("tls-cert"),
    args.text("tls-key"),
  ];
  if (ca && cert && key) return { ca, cert, key };
  if ((ca ?? cert ?? key) === undefined) return args.text("certs");
  throw new UsageError(
    "node needs all of --tls-ca, --tls-cert and --tls-key, or none",
  );
}

function loggerOf(args: Arguments, id: string): Logger {
  const format = args.text("log-format") ?? "text";
  if (format !== "text" && format !== "json") {
    throw new UsageError(`--log-format takes text or json, not ${format}`);
  }
  const name = args.text("log-level") ?? "info";
  const level = LOG_LEVELS.find((level) => level === name);
  if (level !== undefined) return new Logger({ node: id, level, format });
  throw new UsageError(
    `--log-level takes ${LOG_LEVELS.join(", ")}, not ${name}`,
  );
}
