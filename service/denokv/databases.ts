/**
 * The access that a token of Deno KV gives. Users have tokens (`service/authentication.ts`), and a
 * cluster on one machine also has a built-in token.
 *
 * @module
 */

import { createHash } from "node:crypto";
import { type Config, isBehindProxy, isLocal } from "../../base/config.ts";
import { ANONYMOUS, type Caller } from "../../store/caller.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import type { TokenUser } from "../authentication.ts";
import type { ApiOptions } from "../server/handler.ts";

/**
 * The built-in token, for the database `default`. While authentication is enabled, it gives no
 * access.
 */
export const DEVELOPMENT_TOKEN = "development";

/** A database of Deno KV, and who uses it. */
export interface Access {
  /** Part of the keys of the database's entries. */
  readonly name: string;
  /** A UUID that clients compare: the same on all nodes, and constant. */
  readonly id: string;
  /** The database of the catalogue that has its data. */
  readonly home: string;
  /** Whose permissions count. */
  readonly caller: Caller;
}

/**
 * The access of {@linkcode DEVELOPMENT_TOKEN}; null if other machines can reach a node. All nodes
 * count, because they proxy requests to each other.
 */
export function developmentAccess(config: Config): Access | null {
  if (!config.nodes.every(isLocal) || isBehindProxy(config)) return null;
  const id = databaseId(config.cluster, DEFAULT);
  return { name: DEFAULT, id, home: DEFAULT, caller: ANONYMOUS };
}

export function accessOf(
  { caller, database: name, isInCatalogue }: TokenUser,
  { config, router }: Pick<ApiOptions, "config" | "router">,
): Access {
  // No other database ever has this group, so a database that is created again gets a new id.
  const group = isInCatalogue ? [router.groupOf(name)] : [];
  const id = databaseId(config.cluster, name, ...group);
  return { name, id, home: isInCatalogue ? name : DEFAULT, caller };
}

/** A version 8 UUID, derived from the names of cluster and database. */
function databaseId(...names: readonly string[]): string {
  const hash = createHash("sha256")
    .update(JSON.stringify(["dkv database", ...names])).digest("hex");
  const variant = (Number.parseInt(hash[16] ?? "0", 16) & 3 | 8).toString(16);
  return [
    hash.slice(0, 8),
    hash.slice(8, 12),
    `8${hash.slice(13, 16)}`,
    `${variant}${hash.slice(17, 20)}`,
    hash.slice(20, 32),
  ].join("-");
}
