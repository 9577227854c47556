/**
 * Checks the passwords of logins, for `authentication.ts`. It limits how fast passwords can be
 * guessed, and does so by waiting, so that a correct login never fails because of others.
 *
 * ```text
 *   login ─▶ lane of name and address ─▶ lane of the address ─▶ lane of the name ─▶ hash
 *                    └─────────── the user has logged in from there before ───────────▲
 * ```
 *
 * A _lane_ is a queue that admits one login at a time; after some wrong passwords, only one per
 * second. The shortcut in the drawing keeps attackers at other addresses from delaying a user.
 *
 * The queue remembers the _verdict_ on each password: whether it was correct. So a thousand
 * programs with the same password cost one hash, and count as one guess if the password is wrong.
 *
 * The price: with a copy of a node's memory, recent passwords can be guessed at the speed of
 * SHA-256.
 *
 * @module
 */

import type { LRUCache } from "lru-cache";
import { createHmac, randomBytes } from "node:crypto";
import { type CallHandle, withoutPort } from "../base/call.ts";
import { lruMap } from "../base/collections/lru.ts";
import { DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { Budget } from "../base/resources/budget.ts";
import { TokenBucket } from "../base/resources/token_bucket.ts";
import { type Clock, SYSTEM_CLOCK } from "../base/time/clock.ts";
import type { PasswordHasher } from "./passwords.ts";

export interface Login {
  readonly name: string;
  readonly password: string;
  /** The hash of the user's password; undefined if the user is unknown or has no password. */
  readonly hash: string | undefined;
  readonly reader?: CallHandle | undefined;
}

type Timers = Pick<Clock, "nowMs" | "after">;
/** "wrongAgain" is a remembered wrong password, which doesn't count as another guess. */
type Verdict = "correct" | "wrong" | "wrongAgain";

/**
 * How many wrong passwords an address may send, or a user name may get, before logins slow down.
 */
const GUESSES_PER_ADDRESS = 10;
const GUESSES_PER_NAME = 100;
/**
 * The size of each table of recent logins: the lanes, in which logins wait, and the results of
 * checked passwords.
 */
const REMEMBERED_MAX = 10_000;
/** The memory of a waiting login without its password, approximately. */
const LOGIN_BYTES = 2048;

export class LoginQueue {
  readonly #passwords: Pick<PasswordHasher, "verify">;
  readonly #clock: Timers;
  readonly #bytes = new Budget(LIMITS.loginBytesMax);
  /** The lane for each pair of an address and a user name. */
  readonly #pairs = lruMap<string, Lane>(REMEMBERED_MAX);
  readonly #addresses = lruMap<string, Lane>(REMEMBERED_MAX);
  readonly #names = lruMap<string, Lane>(REMEMBERED_MAX);
  /**
   * The lanes of the pairs that have logged in successfully. They have a map of their own, so that
   * an attacker who tries many names can't push them out of memory.
   */
  readonly #knownPairs = lruMap<string, Lane>(REMEMBERED_MAX);
  /**
   * Whether recent passwords were correct. The key of the map is an HMAC of name, hash and
   * password, with a secret that only this process has, so the map reveals no password.
   */
  readonly #verdicts = lruMap<string, boolean>(REMEMBERED_MAX);
  readonly #key = randomBytes(32);

  constructor(
    passwords: Pick<PasswordHasher, "verify">,
    clock: Timers = SYSTEM_CLOCK,
  ) {
    this.#passwords = passwords;
    this.#clock = clock;
  }

  /**
   * True if the password is correct.
   *
   * @throws {DkvError} CANCELLED if the client has stopped waiting; OVERLOADED above
   *   `LIMITS.loginBytesMax`
   */
  async verify(login: Login): Promise<boolean> {
    const address = withoutPort(login.reader?.getPeer?.() ?? "");
    const ofAddress = this.#laneOf(this.#addresses, address);
    const bytes = LOGIN_BYTES + login.password.length;
    ofAddress.bytes.check(bytes, "bytes of waiting logins");
    const pair = `${address} ${login.name}`;
    const ofPair = this.#knownPairs.peek(pair) ??
      this.#laneOf(this.#pairs, pair);
    const check = () => this.#check(login);
    const checkNew = () =>
      ofAddress.run(
        login,
        () => this.#laneOf(this.#names, login.name).run(login, check),
      );
    ofAddress.bytes.charge(bytes);
    const verdict = await ofPair.run(login, async () => {
      const verdict = await (this.#knownPairs.has(pair) ? check() : checkNew());
      if (verdict === "correct") this.#knownPairs.set(pair, ofPair);
      return verdict;
    }).finally(() => ofAddress.bytes.release(bytes));
    return verdict === "correct";
  }

  #laneOf(lanes: LRUCache<string, Lane>, key: string): Lane {
    const lane = lanes.get(key) ?? new Lane(this.#clock, {
      guesses: lanes === this.#names ? GUESSES_PER_NAME : GUESSES_PER_ADDRESS,
      bytes: this.#bytes.child(LIMITS.loginBytesMax / 2),
    });
    lanes.set(key, lane);
    return lane;
  }

  /**
   * Checks a password, by a remembered verdict or by hashing it. Call it only for a login that has
   * waited in its lanes: if a remembered password skipped that wait, an attacker could tell from
   * the speed of the response that a guess is right. For the same reason, a guess counts from here
   * on, even if its client disconnects.
   */
  async #check({ name, password, hash }: Login): Promise<Verdict> {
    const id = createHmac("sha256", this.#key).update(
      JSON.stringify([name, hash, password]),
    ).digest("base64");
    const known = this.#verdicts.peek(id);
    const isCorrect = known ?? await this.#passwords.verify(password, hash);
    this.#verdicts.set(id, isCorrect);
    return isCorrect ? "correct" : known === undefined ? "wrong" : "wrongAgain";
  }
}

/** Logins that share a rate of guesses, in order of arrival. */
class Lane {
  /** The memory of the waiting logins. */
  readonly bytes: Budget;
  readonly #clock: Timers;
  readonly #guesses: TokenBucket;
  readonly #turn = new Budget(1);

  constructor(
    clock: Timers,
    { guesses, bytes }: { guesses: number; bytes: Budget },
  ) {
    this.bytes = bytes;
    this.#clock = clock;
    this.#guesses = new TokenBucket(clock, { perSecond: 1, burst: guesses });
  }

  run({ reader }: Login, check: () => Promise<Verdict>): Promise<Verdict> {
    return this.#turn.inTurn(async () => {
      if (reader?.cancelled) {
        throw new DkvError("CANCELLED", "The client has cancelled the login");
      }
      const waitMs = (1 - this.#guesses.tokens) * 1000;
      if (waitMs > 0) {
        await new Promise<void>((resolve) =>
          this.#clock.after(waitMs, resolve)
        );
      }
      const verdict = await check();
      if (verdict === "wrong") this.#guesses.take(1);
      return verdict;
    });
  }
}
