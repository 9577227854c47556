/**
 * Runs one migration of all tenants after the other, while nodes fail and shards split. Each
 * release appends an upgrade that adds 1 to every record, so any other value shows a record that
 * was missed or changed twice.
 *
 * Two clients race through each migration, and meanwhile a tenant is erased. That tenant then signs
 * up again with the previous release's records, which a further migration must upgrade. Now and
 * then the function throws, and the next call must continue at that record.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { DkvError, hasClass } from "../../base/errors.ts";
import { delay } from "../../base/time/timer.ts";
import {
  type Client,
  connect,
  type MigrateResult,
  MigrationError,
} from "../../client/client.ts";
import { requestsOf } from "../../client/key_reader.ts";
import { withTimeout } from "../harness/timeout.ts";
import { Random } from "../sim/random.ts";
import { IMPOSSIBLE_CODES } from "./checker.ts";
import type { FaultKind } from "./nemesis.ts";

/** The names of these tenants begin with this text, and no key of another workload does. */
const STEM = "payer";
const TENANTS = Array.from({ length: 40 }, (_, at) => `${STEM}${at}`);
const PREFIX = "fee/";
const KEYS = Array.from({ length: 5 }, (_, at) => `${PREFIX}${at}`);
/** The time for each record, so that most faults come between a batch's read and its commit. */
const CHANGE_MS = 10;
/** A call ends after at most this many records, and the next call continues at its cursor. */
const CALL_RECORDS_MAX = 60;
/** Shorter than many faults, so that some batches have an unknown outcome. */
const TIMEOUT_MS = 2000;
/** The function throws for one of this many records. */
const RECORDS_PER_FAILURE = 100;
const OUTAGE = new Error("The function has failed on purpose");
const RETRY_PAUSE_MS = 200;
const ENDED_MS_MAX = 60_000;

/** How many migrations have ended, and what has happened while one was under way. */
export type MigrationCounts = Record<
  "ended" | "splits" | "erases" | "crashes",
  number
>;

/** What a record is once it has had the upgrades of a release. */
function recordOf(release: number): string {
  return JSON.stringify({ n: release, $v: release });
}

/** The migrations of one database. */
export class Migrations implements AsyncDisposable {
  readonly counts: MigrationCounts = {
    ended: 0,
    splits: 0,
    erases: 0,
    crashes: 0,
  };
  /** Also erases and signs up the tenants, so no write that it has given up can come late. */
  readonly #client: Client;
  readonly #rival: Client;
  readonly #random: Random;
  readonly #running: Promise<void>;
  #isMigrating = false;
  #state: "running" | "ending" | "closed" = "running";

  /** Connects, and begins to migrate. */
  static async start(
    addresses: readonly string[],
    { database, seed }: { database: string; seed: number },
  ): Promise<Migrations> {
    const open = () => connect(addresses, { database });
    return new Migrations(
      [await open(), await open()],
      new Random(seed, "migrations"),
    );
  }

  private constructor(clients: [Client, Client], random: Random) {
    [this.#client, this.#rival] = clients;
    this.#random = random;
    this.#running = this.#run();
    // `check` reports the error.
    this.#running.catch(() => {});
  }

  noteFault(kind: FaultKind): void {
    const isCrash = kind === "power loss" ||
      (kind.startsWith("kill ") && kind !== "kill client");
    if (isCrash && this.#isMigrating) this.counts.crashes++;
  }

  /**
   * Waits for the end of the current migration. Call it after the last fault.
   *
   * @throws unless each migration has changed each record once
   */
  async check(): Promise<void> {
    this.#state = "ending";
    await withTimeout(this.#running, {
      timeoutMs: ENDED_MS_MAX,
      signal: undefined,
      late: () => new Error(`Migration ${this.counts.ended + 1} doesn't end`),
    });
  }

  async #run(): Promise<void> {
    await Promise.all(TENANTS.map((tenant) => this.#signUp(tenant, 0)));
    for (let release = 1; this.#state === "running"; release++) {
      const erased = this.#random.pick(TENANTS);
      await Promise.all([this.#race(release), this.#erase(erased)]);
      await this.#expect(
        TENANTS.filter((tenant) => tenant !== erased),
        release,
      );
      await this.#retry(() => this.#client.tenants.reopen(erased));
      await this.#signUp(erased, release - 1);
      await this.#migrate(this.#rival, release);
      await this.#expect(TENANTS, release);
      this.counts.ended++;
    }
  }

  async #race(release: number): Promise<void> {
    const { shards } = requestsOf(this.#client);
    const shardsBefore = shards.all.length;
    this.#isMigrating = true;
    await Promise.all([this.#client, this.#rival].map(async (client) => {
      await this.#migrate(client, release);
      this.#isMigrating = false;
    }));
    this.counts.splits += shards.all.length - shardsBefore;
  }

  async #migrate({ tenants }: Client, release: number): Promise<void> {
    const addOne = ({ n }: { n: number }) => ({ n: n + 1 });
    const fees = tenants.collection(PREFIX, undefined, {
      upgrades: Array(release).fill(addOne),
    });
    const keep = async (fee: unknown) => {
      await delay(CHANGE_MS);
      if (this.#random.below(RECORDS_PER_FAILURE) === 0) throw OUTAGE;
      return fee;
    };
    // The cursor of the last commit, which outlasts an error.
    let saved: string | null = null;
    do {
      const result: MigrateResult = await this.#retry(() =>
        fees.migrate(keep, {
          cursor: saved,
          onProgress: ({ cursor }) => saved = cursor,
          limit: this.#random.between(1, CALL_RECORDS_MAX),
          timeoutMs: TIMEOUT_MS,
        })
      );
      saved = result.cursor;
    } while (saved !== null);
  }

  async #erase(tenant: string): Promise<void> {
    await delay(this.#random.below(TENANTS.length * KEYS.length * CHANGE_MS));
    await this.#retry(() => this.#client.tenants.erase(tenant));
    if (this.#isMigrating) this.counts.erases++;
  }

  async #signUp(tenant: string, release: number): Promise<void> {
    await this.#retry(() =>
      this.#client.tenants.of(tenant).transaction((tx) => {
        for (const key of KEYS) tx.put(key, recordOf(release));
      })
    );
  }

  /** Asserts that only these tenants have records, all with the number of the release. */
  async #expect(tenants: readonly string[], release: number): Promise<void> {
    const entries = await this.#retry(() =>
      Array.fromAsync(this.#client.list({ prefix: STEM, partial: true }))
    );
    const found = new Set(
      entries.map((entry) => `${entry.key} = ${entry.text()}`),
    );
    const expected = new Set(
      tenants.flatMap((tenant) =>
        KEYS.map((key) => `${tenant}/${key} = ${recordOf(release)}`)
      ),
    );
    const wrong = [...found.symmetricDifference(expected)].sort();
    assertEquals(wrong, [], `Missing or wrong after migration ${release}`);
  }

  /** Repeats a call after each error that a fault explains. */
  async #retry<Result>(call: () => Promise<Result>): Promise<Result> {
    while (true) {
      try {
        return await call();
      } catch (error) {
        const isExplained = error instanceof MigrationError
          ? error.cause === OUTAGE
          : error instanceof DkvError &&
            !IMPOSSIBLE_CODES.has(error.code) && !hasClass(error, "invalid");
        if (!isExplained || this.#state === "closed") throw error;
      }
      await delay(RETRY_PAUSE_MS);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#state = "closed";
    await Promise.all([this.#client.close(), this.#rival.close()]);
    await this.#running.catch(() => {});
  }
}
