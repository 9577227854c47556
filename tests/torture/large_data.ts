/**
 * The data of `deno task torture large`, and its checks. The _stored_ records are loaded once. The
 * _live_ records belong to writers, who change them during each phase and keep a model of them.
 * Both kinds are spread over tenants, so that a split moves some of them.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { delay } from "../../base/time/timer.ts";
import { closedLoop } from "../../cli/load.ts";
import { type Client, unchecked } from "../../mod.ts";
import {
  idOf,
  numberOf,
  type User,
  USER_INDEXES,
  USER_PREFIX,
  userOf,
} from "../harness/user_records.ts";
import { Random } from "../sim/random.ts";
import { tenantsBeside } from "../client/tenants/other_client.ts";

/** The keys of all stored records begin with this prefix. */
export const STORED_PREFIX = "stored";
export const WRITERS = 8;
const TENANTS = 16;
const BATCH_RECORDS = 200;
const KEYS_PER_WRITER = 200;
/** Without pauses, the writers would use up the history that the revert needs. */
const PAUSE_MS = 40;

function declareUsers(kv: Client) {
  return tenantsBeside(kv).collection(USER_PREFIX, unchecked<User>(), {
    indexes: USER_INDEXES,
  });
}

type Users = ReturnType<ReturnType<typeof declareUsers>["of"]>;

/** All records of a batch have the same tenant. */
function tenantOf(n: number): string {
  return STORED_PREFIX + Math.floor(n / BATCH_RECORDS) % TENANTS;
}

async function checkCounts(users: Users, expected: number): Promise<void> {
  assertEquals(await users.count(), expected, "The count of records");
  for (const name of ["email", "newest", "updatedAt"] as const) {
    assertEquals(
      await users.by(name).count(),
      expected,
      `The count of the index ${name}`,
    );
  }
}

export async function storeRecords(kv: Client, records: number): Promise<void> {
  await declareUsers(kv).ready();
  await closedLoop((batch) => {
    const transaction = kv.atomic();
    const end = Math.min(records, (batch + 1) * BATCH_RECORDS);
    for (let n = batch * BATCH_RECORDS; n < end; n++) {
      transaction.put(
        `${tenantOf(n)}/${USER_PREFIX}${idOf(n)}`,
        JSON.stringify(userOf(n)),
      );
    }
    return transaction.commit();
  }, { inFlight: 8, count: Math.ceil(records / BATCH_RECORDS) });
}

/** Compares every stored record, and the counts of all indexes. */
export async function checkStored(kv: Client, records: number): Promise<void> {
  // Declaring would build the indexes again if they were lost.
  assertEquals(
    (await kv.tenants.indexes.list()).map(({ name }) => name).sort(),
    Object.keys(USER_INDEXES),
  );
  let total = 0;
  await closedLoop(async (at) => {
    const tenant = STORED_PREFIX + at;
    const users = declareUsers(kv).of(tenant);
    let listed = 0;
    let previous = "";
    for await (const { key, value } of users.list()) {
      const n = numberOf(value);
      const belongs = n < records && key === idOf(n) && tenant === tenantOf(n);
      assert(belongs && key > previous, `${tenant} lists ${key} unexpectedly`);
      assertEquals(JSON.stringify(value), JSON.stringify(userOf(n)));
      previous = key;
      listed++;
    }
    await checkCounts(users, listed);
    total += listed;
  }, { inFlight: 4, count: TENANTS });
  assertEquals(total, records, "The number of stored records");
}

/** Changes the records of its own tenant, and checks every response. No call may fail. */
export class Writer {
  readonly #all: ReturnType<typeof declareUsers>;
  readonly #own: Users;
  readonly #random: Random;
  readonly #model = new Map<string, User>();
  #puts = 0;

  constructor(kv: Client, { id, seed }: { id: number; seed: number }) {
    this.#all = declareUsers(kv);
    this.#own = this.#all.of(`live${id}`);
    this.#random = new Random(seed, `writer ${id}`);
  }

  /** Replaces or deletes a live record. */
  async write(): Promise<void> {
    await delay(PAUSE_MS);
    const key = idOf(this.#random.below(KEYS_PER_WRITER));
    const old = this.#model.get(key) ?? null;
    assertEquals(await this.#own.get(key), old);
    if (this.#random.chance(1, 4)) {
      await this.#own.delete(key);
      this.#model.delete(key);
    } else {
      const user = userOf(this.#puts++);
      await this.#own.put(key, user);
      this.#model.set(key, user);
    }
    if (old) assertEquals(await this.#own.by("email").get(old.email), null);
  }

  /** Reads a stored record through an index. */
  async read(
    records: number,
    { mayBeMissing }: { mayBeMissing: boolean },
  ): Promise<void> {
    const n = this.#random.below(records);
    const user = userOf(n);
    const found = await this.#all.of(tenantOf(n)).by("email").get(user.email);
    if (found !== null || !mayBeMissing) assertEquals(found, user);
  }

  /** Compares the live records with the model. Call between writes. */
  async check(): Promise<void> {
    const found = new Map<string, User>();
    for await (const { key, value } of this.#own.list()) found.set(key, value);
    assertEquals(found, this.#model);
    await checkCounts(this.#own, this.#model.size);
  }
}
