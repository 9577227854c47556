/**
 * `Cluster.ChangeMembers` (`proto/kvstore.proto`), which `dkv member` calls.
 *
 * @module
 */

import {
  type Config,
  DENO_KV_LIMITS,
  nodeOf,
  SETTINGS,
} from "../../base/config.ts";
import { DkvError } from "../../base/errors.ts";
import { isName, LIMITS } from "../../base/limits.ts";
import { afterChange } from "../../base/outcome.ts";
import { printable } from "../../store/operations/validate.ts";
import type { CallOptions } from "../admission.ts";
import type { Context } from "../server/handler.ts";

/** Exactly one of `add`, `move` and `remove` is set. */
interface WireChange {
  readonly nodeId: string;
  readonly add?: string;
  readonly move?: string;
  readonly remove?: boolean;
}

/** Changes one member, and responds with the configuration that a new node needs. */
export async function changeMembers(
  { nodeId, add, move, remove }: WireChange,
  { admin, config, nodeId: ownId }: Context,
  options: CallOptions,
) {
  if (add !== undefined) {
    checkId(nodeId);
    const change = { type: "add", address: add, hold: false } as const;
    await admin.changeMember(nodeId, change, options);
  } else if (move !== undefined) {
    await admin.changeMember(nodeId, { type: "move", address: move }, options);
  } else if (remove) {
    await admin.changeMember(nodeId, { type: "remove" }, options);
    return {};
  } else throw new DkvError("MALFORMED", "The request changes nothing");
  const members = await afterChange(
    admin.members({ ...options, serializable: true }),
    "The members have changed",
  );
  // A node that etcd's API has invited by its address has no id yet.
  const nodes = members.filter((one) =>
    one.address !== null && isName(one.nodeId)
  )
    .map((one) => `${one.nodeId}=${one.address}`);
  return {
    nodeOptions: [`--nodes=${nodes}`, ...sharedOptions(config)],
    httpPort: nodeOf(config, ownId).listenHttp?.port ?? 0,
    httpHosts: config.httpHosts,
  };
}

function checkId(nodeId: string): void {
  const max = LIMITS.nameCharactersMax;
  if (isName(nodeId)) return;
  throw new DkvError(
    "MEMBERSHIP_REFUSED",
    `${
      printable(nodeId)
    } is not a valid id: use 1 to ${max} of a-z 0-9 . _ - and start with a letter or a digit`,
  );
}

/** The options of `dkv node` for the parts of the configuration that all nodes have in common. */
function sharedOptions(config: Config): string[] {
  // No option replaces `kvConnect`.
  const needsFile = changed(config.denoKvLimits, DENO_KV_LIMITS).length > 0;
  const values = {
    cluster: config.cluster,
    config: needsFile ? config.path : "",
    settings: changed(config.settings, SETTINGS).join(),
    "allowed-peers": config.allowedPeers.join(),
    "http-hosts": config.httpHosts.join(),
  };
  return [
    ...Object.entries(values).filter(([, value]) => value !== "")
      .map(([name, value]) => `--${name}=${value}`),
    ...config.isInsecure ? ["--insecure"] : [],
  ];
}

/** `name=value` for each value that differs from its default. */
function changed<Name extends string>(
  values: Readonly<Record<Name, number>>,
  bounds: Readonly<Record<Name, { readonly default: number }>>,
): string[] {
  return (Object.keys(bounds) as Name[])
    .filter((name) => values[name] !== bounds[name].default)
    .map((name) => `${name}=${values[name]}`);
}
