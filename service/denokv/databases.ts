/**
 * Finds the database and the user to which a token of Deno KV belongs. Tokens belong to users
 * (`service/authentication.ts`). A cluster on one machine also accepts a built-in token.
 *
 * @module
 */

import { createHash } from "node:crypto";
import { type Config, isBehindProxy, isLocal } from "../../base/config.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import { ANONYMOUS, type Caller } from "../../store/users/caller.ts";
import type { TokenUser } from "../authentication.ts";
import type { ApiOptions } from "../server/contexts.ts";

/**
 * The built-in token, for the database `default`. While authentication is enabled, it gives no
 * access.
 */
export const DEVELOPMENT_TOKEN = "development";

/** A database of Deno KV, and who uses it. */
export interface KvConnectAccess {
  /**
   * The name of the Deno KV database. In the store, it is part of the prefix of each entry's key.
   */
  readonly name: string;
  /**
   * The UUID that clients get with the metadata, and send with each request. All nodes agree on it.
   */
  readonly id: string;
  /** The dkv database that stores the entries: the database with the same name, or `default`. */
  readonly home: string;
  /** The user whose permissions apply to the requests. */
  readonly caller: Caller;
}

/**
 * The access that {@linkcode DEVELOPMENT_TOKEN} gives. The token is publicly known, so the result
 * is null if other machines can reach any node. It isn't enough that this node is unreachable,
 * because nodes proxy requests to each other.
 */
export function developmentAccess(config: Config): KvConnectAccess | null {
  if (!config.nodes.every(isLocal) || isBehindProxy(config)) return null;
  const id = databaseId(config.cluster, DEFAULT);
  return { name: DEFAULT, id, home: DEFAULT, caller: ANONYMOUS };
}

export function accessOf(
  { caller, database: name, isInCatalogue }: TokenUser,
  { config, router }: Pick<ApiOptions, "config" | "router">,
): KvConnectAccess {
  // `isInCatalogue` is true if the entries have a dkv database of their own, and false if they are
  // in `default`. Include the id of the Raft group, which is never reused. So a database that is
  // deleted and created again gets a new UUID.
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
