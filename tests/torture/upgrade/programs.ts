/**
 * The programs that use a cluster during its upgrade: one of each release for each database. They
 * log in with a password, write records and read them by key and by index, and enqueue and run
 * jobs. They stay connected from the beginning to the end.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { z } from "zod";
import { closedLoop } from "../../../cli/load.ts";
import type { Client } from "../../../client/client.ts";
import { Users } from "../../../client/users.ts";
import { eventually } from "../../harness/cluster.ts";
import type { Random } from "../../sim/random.ts";
import type { Site } from "./site.ts";

/** `orders` has fewer replicas than there are nodes, so some nodes pass its calls on. */
export const DATABASES = ["default", "orders", "events"];
const SHARDS = 2;
/** The databases and shards, each of which has its own replicas. */
export const GROUPS = ["default", "orders", "events#0", "events#1"];
/** The jobs of each database that wait from before the upgrade until after it. */
export const WAITING_JOBS = 10;

const LOGIN = { user: "app", password: "the password of app" };
/**
 * The pause before each of a program's sequences of calls. At a fixed rate instead, the calls would
 * pile up on a slow machine until they time out.
 */
const PAUSE_MS = 200;
const Order = z.object({ code: z.string(), total: z.number() });

/** Creates the databases and the user of the programs. */
export async function prepareDatabases(site: Site): Promise<void> {
  await using root = await site.connect("new");
  await root.databases.create("orders");
  await root.databases.create("events", { shards: SHARDS });
  const users = new Users(root);
  await users.add(LOGIN.user, LOGIN.password);
  await users.addRole("app");
  await users.grantRole(LOGIN.user, "app");
  for (const database of DATABASES) {
    const all = { prefix: "" };
    await users.grantPermission("app", "readWrite", all, { database });
  }
}

export class Programs implements AsyncDisposable {
  /** The longest time that a program has needed for its sequence of calls. */
  longestRoundMs = 0;
  readonly #random: Random;
  readonly #stack = new AsyncDisposableStack();
  readonly #clients: Client[] = [];
  /** How often each job has run, by its text. */
  readonly #runs = new Map<string, number>();
  /** The jobs that a listener should complete now. */
  readonly #due = new Set<string>();
  readonly #waiting: string[] = [];
  readonly #listenerErrors: unknown[] = [];
  #rounds = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  get rounds(): number {
    return this.#rounds;
  }

  /** Connects the programs, and enqueues the waiting jobs with the client of the last release. */
  async start(site: Site): Promise<void> {
    const login = { ...LOGIN, tls: { ca: site.cluster.tls.ca } };
    for (const database of DATABASES) {
      const options = { ...login, database };
      const old = this.#stack.use(await site.connect("old", options));
      await ordersOf(old).ready();
      for (let n = 0; n < WAITING_JOBS; n++) {
        const text = `${database}-waiting-${n}`;
        await old.queue("waiting").enqueue(text);
        this.#waiting.push(text);
      }
      const current = this.#stack.use(await site.connect("new", options));
      this.#clients.push(old, current);
    }
    await this.#listen("jobs");
  }

  /**
   * Runs `action` under load, and then waits for the jobs of that load. Rejects if a call has
   * failed, or a job has run twice. Afterwards, the programs write nothing.
   */
  async during(action: () => Promise<void>): Promise<void> {
    const end = new AbortController();
    const options = { inFlight: 1, signal: end.signal };
    const loads = this.#clients.map((kv) =>
      closedLoop(() => delay(PAUSE_MS).then(() => this.#round(kv)), options)
    );
    await Promise.all([action().finally(() => end.abort()), ...loads]);
    await this.#checkJobs();
  }

  /** Runs the jobs that have waited since the start. */
  async runWaitingJobs(): Promise<void> {
    for (const text of this.#waiting) this.#due.add(text);
    await this.#listen("waiting");
    await this.#checkJobs();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
  }

  async #round(kv: Client): Promise<void> {
    const startMs = performance.now();
    const code = `${this.#random.hex(2)}-${this.#rounds++}`;
    const order = { code, total: this.#random.below(1000) };
    const orders = ordersOf(kv);
    await orders.put(code, order);
    assertEquals(await orders.by("code").get(code), order);
    // Unlike the records, these keys are spread over all shards.
    await kv.put(`${code}/note`, code);
    const note = await kv.get(`${code}/note`);
    assertEquals([note?.text(), note?.version], [code, 1]);
    this.#due.add(code);
    await kv.queue("jobs").enqueue(code);
    const roundMs = performance.now() - startMs;
    this.longestRoundMs = Math.max(this.longestRoundMs, roundMs);
  }

  async #listen(queue: string): Promise<void> {
    const onError = (error: unknown) => void this.#listenerErrors.push(error);
    for (const kv of this.#clients) {
      const listener = await kv.queue(queue).listen(async (job, { atomic }) => {
        const text = job.text();
        this.#runs.set(text, (this.#runs.get(text) ?? 0) + 1);
        await atomic().complete().commit();
        this.#due.delete(text);
      }, { concurrency: 4, onError });
      this.#stack.defer(() => listener.stop());
    }
  }

  async #checkJobs(): Promise<void> {
    await eventually(
      () => `the jobs ${[...this.#due]} are completed`,
      () => this.#due.size === 0,
    );
    const repeated = [...this.#runs].filter(([, runs]) => runs > 1);
    assertEquals(repeated, [], "Jobs have run more than once");
    assertEquals(this.#listenerErrors, [], "Listeners have reported errors");
  }
}

export function ordersOf(kv: Client) {
  const indexes = { code: { unique: true }, total: {} } as const;
  return kv.collection("order/", Order, { indexes });
}
