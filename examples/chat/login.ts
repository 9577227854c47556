/** Passwords and logins. The first login with a name chooses its password. */

import { hash, randomUUID, scrypt, timingSafeEqual } from "node:crypto";
import { promisify } from "node:util";
import type { Tx } from "@dkv/client";
import { TRPCError } from "@trpc/server";
import { logins, users } from "./data.ts";

export const LOGIN_MS = 86_400_000;

const stretch = promisify<string, string, number, Buffer>(scrypt);
/** The store has only the hashes of tokens, so that a backup lets nobody in. */
const keyOf = (token: string) => hash("sha256", token);

/** Returns the token of a new login; null for a wrong password. */
export async function logIn(
  name: string,
  password: string,
): Promise<string | null> {
  const user = await users.get(name);
  const salt = user?.salt ?? randomUUID();
  const given = await stretch(password.normalize(), salt, 32);
  const isRight = user === null
    ? await users.putIfAbsent(name, { salt, hash: given.toString("hex") })
    : timingSafeEqual(given, Buffer.from(user.hash, "hex"));
  if (!isRight) return null;
  const token = randomUUID();
  await logins.put(keyOf(token), name, { ttlMs: LOGIN_MS });
  return token;
}

export async function logOut(token: string): Promise<void> {
  await logins.delete(keyOf(token));
}

/** Reads the login through `tx`, so that a view ends when its login ends or expires. */
export async function userOf(tx: Tx, token: string): Promise<string> {
  const user = await logins.in(tx).get(keyOf(token));
  if (user === null) throw new TRPCError({ code: "UNAUTHORIZED" });
  return user;
}
