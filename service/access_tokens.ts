/**
 * Access tokens, with which a user can use one database of Deno KV, and nothing else. Nodes store only
 * the digest of a token. The name in it tells them which one to compare:
 *
 * ```text
 *   token = base64url(NAME) . base64url(256 random bits)
 * ```
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { createHash, randomBytes, timingSafeEqual } from "node:crypto";
import type { Caller } from "../store/caller.ts";
import { LIMITS } from "../base/limits.ts";
import type { DatabaseAccess } from "../store/user_change.ts";
import type { UserDirectory } from "../store/users.ts";

/** The owner of an access token, and the only database that it can use. */
export interface TokenUser
  extends Pick<DatabaseAccess, "database" | "isInCatalogue"> {
  readonly caller: Caller;
}

const SECRET_BYTES = 32;
/** Compared with the tokens of unknown users. */
const NO_DIGEST = "\0".repeat(32);

/** Creates the access token of a new user. */
export function createAccessToken(
  name: string,
): { token: string; tokenDigest: string } {
  const encoded = Buffer.from(name, "latin1").toString("base64url");
  const token = `${encoded}.${randomBytes(SECRET_BYTES).toString("base64url")}`;
  return { token, tokenDigest: digestOf(token).toString("latin1") };
}

/** The name in a token, which may be wrong. Empty if no user can have it. */
function nameInToken(token: string): string {
  const [encoded = ""] = token.split(".", 1);
  const name = Buffer.from(encoded, "base64url").toString("latin1");
  return name.length > LIMITS.userNameBytesMax ? "" : name;
}

/** The user of a token; null if the token isn't valid. */
export function userOfToken(
  token: string,
  users: UserDirectory,
): TokenUser | null {
  const name = nameInToken(token);
  const known = users.tokenOf(name);
  const expected = Buffer.from(known?.tokenDigest ?? NO_DIGEST, "latin1");
  const actual = digestOf(token);
  const isValid = actual.length === expected.length &&
    timingSafeEqual(actual, expected);
  if (!isValid || known === null) return null;
  const { database, isInCatalogue, credential } = known;
  const caller = { type: "user", name, credential } as const;
  return { caller, database, isInCatalogue };
}

function digestOf(token: string): Buffer {
  return createHash("sha256").update(token).digest();
}
