/**
 * The databases for Deno KV. Those in the configuration file have their data in the database `default`,
 * each with its own prefix. The file can also list tokens for them. Users can have access tokens for
 * these databases and for those of the catalogue: see `service/authentication.ts`.
 *
 * ```text
 *   access token ──metadata exchange──▶ data token = HMAC(access token, database id)
 *        │                                  │
 *        └───────▶ database ◀───────────────┘
 * ```
 *
 * This way, all nodes have the same data tokens without storing them. A data token is valid until
 * its access token is removed from the configuration, because old clients never request a new one.
 *
 * @module
 */

import { createHash, createHmac, timingSafeEqual } from "node:crypto";
import {
  type Config,
  DENO_KV_TOKEN_REGEXP,
  type DenoKvDatabaseConfig,
  isLocal,
} from "../../base/config.ts";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import { ANONYMOUS, type Caller, TRUSTED } from "../../store/caller.ts";
import { DEFAULT } from "../../store/catalogue.ts";
import { digestOf, type TokenUser } from "../authentication.ts";
import type { DatabaseRouter } from "../database_router.ts";

/**
 * The token of the first database without tokens, if all addresses of the nodes are loopback addresses.
 * While authentication is enabled, it gives no access.
 */
export const DEVELOPMENT_TOKEN = "development";

export interface DenoKvDatabase {
  /** Part of the keys of the database's entries. */
  readonly name: string;
  /** A UUID that clients compare: the same on all nodes, and constant. */
  readonly id: string;
  /** The database of the catalogue that has its data. */
  readonly home: string;
}

/** The access that a token gives. */
export interface Access {
  readonly database: DenoKvDatabase;
  /** The token for the data path. */
  readonly dataToken: string;
  readonly isReadOnly: boolean;
  /** Whose permissions count. */
  readonly caller: Caller;
}

/** The digest of a token. Digests have equal lengths, so they can be compared in constant time. */
interface Secret {
  readonly digest: Uint8Array;
  readonly access: Access;
}

export class DenoKvDatabases {
  readonly #cluster: string;
  /** Those with their data in `default`. */
  readonly list: readonly DenoKvDatabase[];
  readonly #accessSecrets: Secret[] = [];
  readonly #dataSecrets: Secret[] = [];

  /**
   * Reads the token files.
   *
   * @throws {DkvError} CONFIG_INVALID
   */
  constructor(config: Config) {
    const { cluster, denoKv: { databases } } = config;
    this.#cluster = cluster;
    const names = new Set([...databases.map(({ name }) => name), DEFAULT]);
    this.list = Array.from(
      names,
      (name) => ({ name, id: databaseId(cluster, name), home: DEFAULT }),
    );
    const seen = new Set<string>();
    for (const [at, settings] of databases.entries()) {
      const { name, readOnlyTokens: readOnly } = settings;
      for (const token of [...tokensOf(settings), ...readOnly]) {
        if (seen.has(token)) {
          throw new DkvError(
            "CONFIG_INVALID",
            `A token of database ${name} is also a token of another database`,
          );
        }
        seen.add(token);
        const isReadOnly = readOnly.includes(token);
        const database = this.list[at]!;
        this.#addToken(token, { database, isReadOnly, caller: TRUSTED });
      }
    }
    const open = databases.findIndex(({ tokens, readOnlyTokens, tokenFile }) =>
      tokens.length + readOnlyTokens.length === 0 && tokenFile === null
    );
    const database = this.list[open];
    // All nodes count, because they proxy requests to each other.
    if (database === undefined || !config.nodes.every(isLocal)) return;
    const access = { database, isReadOnly: false, caller: ANONYMOUS };
    this.#addToken(DEVELOPMENT_TOKEN, access);
  }

  /** Null if the access token is invalid. */
  forAccessToken(token: string): Access | null {
    return find(this.#accessSecrets, token);
  }

  /** Null if the data token is invalid. */
  forDataToken(token: string): Access | null {
    return find(this.#dataSecrets, token);
  }

  /** The database of a user; undefined if the configuration file no longer lists it. */
  ofUser(
    { database: name, isInCatalogue }: TokenUser,
    router: Pick<DatabaseRouter, "groupOf">,
  ): DenoKvDatabase | undefined {
    if (!isInCatalogue) return this.list.find((one) => one.name === name);
    // No other database ever has this group, so a database that is created again gets a new id.
    const id = databaseId(this.#cluster, name, router.groupOf(name));
    return { name, id, home: name };
  }

  #addToken(
    token: string,
    rights: Omit<Access, "dataToken">,
  ): void {
    const dataToken = createHmac("sha256", token)
      .update(`dkv data ${rights.database.id}`).digest("hex");
    const access = { ...rights, dataToken };
    this.#accessSecrets.push({ digest: digestOf(token), access });
    this.#dataSecrets.push({ digest: digestOf(dataToken), access });
  }
}

/** Compares the token with all secrets, so that the duration reveals nothing about them. */
function find(secrets: readonly Secret[], token: string): Access | null {
  const digest = digestOf(token);
  let found: Access | null = null;
  for (const secret of secrets) {
    if (timingSafeEqual(secret.digest, digest)) found = secret.access;
  }
  return found;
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

/** The tokens that allow writes. */
function tokensOf(
  { name, tokens, tokenFile }: DenoKvDatabaseConfig,
): string[] {
  if (tokenFile === null) return [...tokens];
  let text: string;
  try {
    text = Deno.readTextFileSync(tokenFile);
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause);
    const what = `Cannot read the token file ${tokenFile} of database ${name}`;
    throw new DkvError("CONFIG_INVALID", `${what}: ${reason}`, { cause });
  }
  const lines = text.split(/\r?\n/).filter((line) => line !== "");
  const bad = lines.findIndex((line) => !DENO_KV_TOKEN_REGEXP.test(line));
  if (bad >= 0 || lines.length === 0 || lines.length > LIMITS.denoKvTokensMax) {
    const where = bad >= 0 ? `; line ${bad + 1} is invalid` : "";
    throw new DkvError(
      "CONFIG_INVALID",
      `${tokenFile} must have 1 to ${LIMITS.denoKvTokensMax} lines, each a token of 16 to 256 ` +
        `visible ASCII characters${where}`,
    );
  }
  return [...tokens, ...lines];
}
