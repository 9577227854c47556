/**
 * Builds the configuration of a node from a file, from options, or from both. An option replaces the
 * field of the same name, and both are checked by `base/config.ts`.
 *
 * @module
 */

import { checkConfig, type Config, readConfigJson } from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { type Arguments, UsageError, variableOf } from "../arguments.ts";
import { defaultConfig } from "../installation.ts";

const DEFAULT_CLUSTER = "dkv";

type Fields = Record<string, unknown>;

/**
 * With `--nodes`, a file is read only if `--config` names one.
 *
 * @throws {DkvError} CONFIG_INVALID, which names the option or the field.
 * @throws {UsageError} if a list has the wrong form.
 */
export function configOf(args: Arguments): Config {
  const listed = pairsOf(args, "nodes");
  const path = args.text("config") ?? (listed ? "" : defaultConfig());
  const file = path === ""
    ? { cluster: DEFAULT_CLUSTER }
    : readConfigJson(path);
  if (!isFields(file)) return checkConfig(file, path);
  const settings = pairsOf(args, "settings")
    ?.map(([name, text]) => [name, /^\d+$/.test(text) ? Number(text) : text]);
  const merged = withFields(file, {
    cluster: args.text("cluster"),
    nodes: nodesOf(args, { listed, inFile: file["nodes"] }),
    allowedPeers: listOf(args, "allowed-peers"),
    httpHosts: listOf(args, "http-hosts"),
    insecure: args.flag("insecure") || undefined,
    settings: settings &&
      withFields(file["settings"], Object.fromEntries(settings)),
  });
  try {
    return checkConfig(merged, path);
  } catch (error) {
    throw error instanceof DkvError ? namingOption(error, args) : error;
  }
}

/** Nodes of `--nodes` keep their other fields in the file, such as the zone. */
function nodesOf(
  args: Arguments,
  { listed, inFile }: {
    listed: [string, string][] | undefined;
    inFile: unknown;
  },
): unknown {
  const known = Array.isArray(inFile) ? inFile : undefined;
  const nodes =
    listed?.map(([id, address]) =>
      withFields(known?.find((node) => node?.id === id), { id, address })
    ) ?? known;
  const own = {
    listen: args.text("listen"),
    http: args.text("http"),
    listenHttp: args.text("listen-http"),
    zone: args.text("zone"),
  };
  return nodes?.map((node) =>
    isFields(node) && node["id"] === args.text("id")
      ? withFields(node, own)
      : node
  );
}

/** Adds the option to an error about a field that the option has set. */
function namingOption(error: DkvError, args: Arguments): DkvError {
  const [, field = "", inner = ""] =
    error.message.match(/(?:^|: )([a-zA-Z]+)(?:\[\d+\])?(?:\.(\w+))?: /) ?? [];
  const isOwn = field === "nodes" && !["", "id", "address"].includes(inner);
  const name = (isOwn ? inner : field).replace(/[A-Z]/g, "-$&").toLowerCase();
  const option = args.givenOptions.find((given) => given === name);
  if (option === undefined) return error;
  const text = `${error.message}. Check --${option} or ${variableOf(option)}`;
  return new DkvError(error.code, text);
}

function listOf(
  args: Arguments,
  name: "nodes" | "settings" | "allowed-peers" | "http-hosts",
): string[] | undefined {
  // Long lists in YAML files and systemd units have line breaks.
  return args.text(name)?.split(/[\s,]+/).filter((item) => item !== "");
}

function pairsOf(
  args: Arguments,
  name: "nodes" | "settings",
): [string, string][] | undefined {
  return listOf(args, name)?.map((item) => {
    const at = item.indexOf("=");
    if (at > 0) return [item.slice(0, at), item.slice(at + 1)];
    const form = name === "nodes" ? "ID=HOST:PORT" : "NAME=NUMBER";
    throw new UsageError(`--${name} takes ${form},…, not ${item}`);
  });
}

/** A copy of `base` with the fields that aren't undefined. */
function withFields(base: unknown, fields: Fields): Fields {
  const given = Object.entries(fields).filter(([, one]) => one !== undefined);
  return { ...isFields(base) && base, ...Object.fromEntries(given) };
}

function isFields(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
