/**
 * Builds the configuration of a node from a file, from options, or from both. An option replaces
 * the field of the same name, and both are checked by `base/config.ts`.
 *
 * @module
 */

import {
  checkConfig,
  type Config,
  ConfigError,
  readConfigJson,
} from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { type Arguments, type GivenFlags, parseFlags } from "../arguments.ts";
import { defined, type ValuesOf, variableOf } from "../flags.ts";
import { defaultConfig } from "../installation.ts";
import { NODE_FLAGS } from "./node_options.ts";

const DEFAULT_CLUSTER = "dkv";

type Fields = Record<string, unknown>;

/**
 * The configuration of a node. With `--nodes`, no file is read unless `--config` names a file.
 *
 * @throws {DkvError} CONFIG_INVALID, which names the option or the field.
 */
export function configOf({ given }: Pick<Arguments, "given">): Config {
  const flags = parseFlags(NODE_FLAGS, given);
  const path = flags.config ?? (flags.nodes ? "" : defaultConfig());
  const file = path === ""
    ? { cluster: DEFAULT_CLUSTER }
    : readConfigJson(path);
  if (!isFields(file)) return checkConfig(file, path);
  const settings = flags.settings
    ?.map(([name, text]) => [name, /^\d+$/.test(text) ? Number(text) : text]);
  const merged = withFields(file, {
    cluster: flags.cluster,
    nodes: nodesOf(flags, file["nodes"]),
    allowedPeers: flags["allowed-peers"],
    httpHosts: flags["http-hosts"],
    httpOrigins: flags["http-origins"],
    zoneinfo: flags.zoneinfo,
    insecure: flags.insecure || undefined,
    settings: settings &&
      withFields(file["settings"], Object.fromEntries(settings)),
  });
  try {
    return checkConfig(merged, path);
  } catch (error) {
    throw error instanceof ConfigError ? namingOption(error, given) : error;
  }
}

/**
 * The list of nodes after applying the flags. `--nodes` replaces the list of the file, but a node
 * that is in both keeps its other fields, such as its zone. Flags such as `--listen` change only
 * this node.
 */
function nodesOf(flags: ValuesOf<typeof NODE_FLAGS>, inFile: unknown): unknown {
  const known = Array.isArray(inFile) ? inFile : undefined;
  const nodes =
    flags.nodes?.map(([id, address]) =>
      withFields(known?.find((node) => node?.id === id), { id, address })
    ) ?? known;
  const { listen, http, "listen-http": listenHttp, zone } = flags;
  const own = { listen, http, listenHttp, zone };
  return nodes?.map((node) =>
    isFields(node) && node["id"] === flags.id ? withFields(node, own) : node
  );
}

/**
 * If an error is about a field that a flag has set, adds the names of the flag and its variable.
 * The user would otherwise look for the mistake in the file.
 */
function namingOption(error: ConfigError, given: GivenFlags): DkvError {
  const [field = "", inner = ""] = error.field.filter((step) =>
    typeof step === "string"
  );
  const isOwn = field === "nodes" && !["", "id", "address"].includes(inner);
  const name = (isOwn ? inner : field).replace(/[A-Z]/g, "-$&").toLowerCase();
  if (!given.has(name)) return error;
  const text = `${error.message}. Check --${name} or ${variableOf(name)}`;
  return new DkvError(error.code, text);
}

/** A copy of `base` with the fields that aren't undefined. */
function withFields(base: unknown, fields: Fields): Fields {
  return { ...isFields(base) && base, ...defined(fields) };
}

function isFields(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
