/**
 * Hashes passwords with scrypt on the node that receives them, so that no plaintext password gets
 * into the log or onto a disk. A hash contains its parameters: `$scrypt$ln=15,r=8,p=1$SALT$HASH`.
 * A user from a snapshot of etcd keeps its bcrypt hash until its password changes.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import {
  randomBytes,
  scrypt,
  type ScryptOptions,
  timingSafeEqual,
} from "node:crypto";
import { promisify } from "node:util";
import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { randomHex } from "../base/random.ts";
import { Budget } from "../base/resources/budget.ts";
import type { UserChange, UserWithPassword } from "../proto/generated/entry.ts";

/** log2 of scrypt's N: hashing takes 32 MiB, and about as long as etcd's bcrypt. */
const COST_LOG2 = 15;
const BLOCK_SIZE = 8;
const MEMORY_BYTES_MAX = 64 * 1024 * 1024;
const SALT_BYTES = 16;
/** The length of the secret that signs tokens. */
const SECRET_BYTES = 32;
const HASH_BYTES = 32;
const PREFIX = `$scrypt$ln=${COST_LOG2},r=${BLOCK_SIZE},p=1$`;
const BCRYPT_REGEXP = /^\$2[aby]\$\d\d\$[./A-Za-z0-9]{53}$/;
/**
 * The password of an unknown user is compared with this, so that the check takes the usual time.
 */
const UNKNOWN = {
  salt: Buffer.alloc(SALT_BYTES),
  key: Buffer.alloc(HASH_BYTES),
};

/** Hashes one password at a time, outside the event loop, so that other requests aren't blocked. */
export class PasswordHasher {
  readonly #pending: Budget;
  readonly #running = new Budget(1);

  constructor(pendingMax: number = LIMITS.passwordsMax) {
    this.#pending = new Budget(pendingMax);
  }

  /** @throws {DkvError} OVERLOADED */
  hash(password: string): Promise<string> {
    return this.#enqueue(async () => {
      const salt = randomBytes(SALT_BYTES);
      const key = await derive(password, salt);
      return `${PREFIX}${salt.toString("base64")}$${key.toString("base64")}`;
    });
  }

  /**
   * True if the password matches the hash. Without a hash, it returns false after the usual time,
   * which doesn't reveal that the user is unknown. It does the same for a hash in an unknown
   * format, which a restored backup may contain.
   *
   * @throws {DkvError} OVERLOADED
   */
  verify(password: string, hash = ""): Promise<boolean> {
    return this.#enqueue(async () => {
      if (BCRYPT_REGEXP.test(hash)) return await matchesBcrypt(password, hash);
      const known = parse(hash);
      const { salt, key } = known ?? UNKNOWN;
      return timingSafeEqual(await derive(password, salt), key) &&
        known !== null;
    });
  }

  #enqueue<T>(run: () => Promise<T>): Promise<T> {
    const what = "passwords are waiting to be hashed";
    return this.#pending.hold(what, () => this.#running.inTurn(run));
  }
}

/** A change as requested by a client: with the plain password, or null for no password. */
export type PlainUserChange =
  | Exclude<UserChange, { password: string } | { secret: string }>
  | { readonly type: "enableAuth"; readonly addRoot: boolean }
  | Omit<UserWithPassword, "password"> & {
    readonly type: "addUser" | "setPassword";
    readonly password: string | null;
  };

/**
 * The change as it goes into the Raft log: with the hash in place of its password, or, if it
 * enables authentication, with a new secret for signing tokens.
 *
 * @throws {DkvError} MALFORMED, OVERLOADED
 */
export async function withSecrets(
  change: PlainUserChange,
  passwords: PasswordHasher,
): Promise<UserChange> {
  if (change.type === "enableAuth") {
    return { ...change, secret: randomHex(SECRET_BYTES) };
  }
  if (!("password" in change)) return change;
  const { password } = change;
  if (change.type === "setPassword" && !password) {
    throw new DkvError("MALFORMED", "The new password is empty");
  }
  const hash = password === null ? "" : await passwords.hash(password);
  return { ...change, password: hash };
}

/** The salt and the derived key of a hash; null if the text isn't in the format of dkv's hashes. */
function parse(hash: string): typeof UNKNOWN | null {
  if (!hash.startsWith(PREFIX)) return null;
  const [salt, key] = hash.slice(PREFIX.length).split("$")
    .map((text) => Buffer.from(text, "base64"));
  return salt && key?.length === HASH_BYTES ? { salt, key } : null;
}

function derive(password: string, salt: Buffer): Promise<Buffer> {
  const cost = { N: 2 ** COST_LOG2, r: BLOCK_SIZE, maxmem: MEMORY_BYTES_MAX };
  const run = promisify<string, Buffer, number, ScryptOptions, Buffer>(scrypt);
  return run(password, salt, HASH_BYTES, cost);
}

function matchesBcrypt(password: string, hash: string): Promise<boolean> {
  const worker = new Worker(new URL("./bcrypt_worker.ts", import.meta.url), {
    type: "module",
  });
  return new Promise<boolean>((resolve, reject) => {
    worker.onmessage = ({ data }) => resolve(data);
    worker.onerror = (event) => {
      event.preventDefault();
      const text = `Cannot check a password from etcd: ${event.message}`;
      reject(new DkvError("INTERNAL", text));
    };
    worker.postMessage({ password, hash });
  }).finally(() => worker.terminate());
}
