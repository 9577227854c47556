/**
 * Sends jobs through a queue while nodes fail and the queue's shard splits. The handler of a job
 * adds 1 to the job's own counter, in the commit that completes the job. So a counter that ends
 * with another value shows a job that was lost or applied twice.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { delay } from "../../base/time/timer.ts";
import {
  type Client,
  connect,
  type Keyspace,
  type MessageOptions,
  type Queue,
} from "../../client/client.ts";
import { eventually } from "../harness/cluster.ts";
import { databaseOf, keyspaceOf } from "./keyspaces.ts";

const QUEUE = "jobs";
/** The prefix of the counters. It is outside of the keys whose history the checker reads. */
const EFFECTS = "effects/";
const PAUSE_MS = 50;
/** Shorter than the longest faults, so that some enqueues and commits have an unknown outcome. */
const TIMEOUT_MS = 5000;
/** Shorter than many faults, so that listeners lose their jobs to each other. */
const LEASE_TTL_MS = 2000;
const LISTENERS = 2;
/** A fault may fail the commit of a job many times, and no job should become a dead letter. */
const RETRY_PAUSES_MS = Array<number>(100).fill(200);
const DRAINED_MS_MAX = 60_000;

/** Where jobs go, and what commits with them. */
export interface JobRoute {
  readonly queue: Pick<Queue, "status"> & {
    listen(...parameters: Parameters<Queue["listen"]>): Promise<unknown>;
  };
  /** The keys that the handlers write to. Job number N belongs to number N modulo their count. */
  readonly keyspaces: readonly Keyspace[];
  enqueue(job: number, options: MessageOptions): Promise<unknown>;
  /** Throws unless the data fits the jobs that were applied. */
  check?(applied: ReadonlySet<number>): Promise<void>;
}

/** The route through one queue of a keyspace. */
export function oneQueue(client: Client, keyspace: string): JobRoute {
  const kv = keyspaceOf(client, keyspace);
  const queue = kv.queue(QUEUE);
  return {
    queue,
    keyspaces: [kv],
    enqueue: (job, options) => queue.enqueue(`${job}`, options),
  };
}

/** The jobs of one route. */
export class Jobs implements AsyncDisposable {
  readonly #client: Client;
  readonly #route: JobRoute;
  readonly #stop = new AbortController();
  /** By job: what the sender has learned about the enqueue. */
  readonly #outcomes: ("ok" | "failed" | "unknown")[] = [];
  #sending = Promise.resolve();

  /** Connects, starts the listeners, and begins to send jobs. */
  static async start(
    addresses: readonly string[],
    { keyspace, open }: {
      keyspace: string;
      open(client: Client, keyspace: string): JobRoute;
    },
  ): Promise<Jobs> {
    const database = databaseOf(keyspace);
    const client = await connect(addresses, {
      database,
      timeoutMs: TIMEOUT_MS,
    });
    const jobs = new Jobs(client, open(client, keyspace));
    for (let count = 0; count < LISTENERS; count++) {
      // A listener has only the time of its lease to start, which a busy machine can exceed.
      await eventually("a listener starts", () => jobs.#listen());
    }
    jobs.#sending = jobs.#send();
    return jobs;
  }

  private constructor(client: Client, route: JobRoute) {
    this.#client = client;
    this.#route = route;
  }

  #listen() {
    return this.#route.queue.listen(async (message, { atomic }) => {
      // Some jobs take longer than the pause between two jobs, so a fault finds some running.
      await delay(Number(message.text()) % (4 * PAUSE_MS));
      await atomic().increment(`${EFFECTS}${message.text()}`).complete()
        .commit();
    }, { concurrency: 8, leaseTtlMs: LEASE_TTL_MS, onError: () => {} });
  }

  async #send(): Promise<void> {
    while (!this.#stop.signal.aborted) {
      const job = this.#outcomes.length;
      try {
        await this.#route.enqueue(job, { backoffMs: RETRY_PAUSES_MS });
        this.#outcomes.push("ok");
      } catch (error) {
        const hadNoEffect = error instanceof DkvError && error.noEffect;
        this.#outcomes.push(hadNoEffect ? "failed" : "unknown");
      }
      await delay(PAUSE_MS);
    }
  }

  /**
   * Stops sending, waits until the queue is empty, and returns the number of jobs that have run.
   * Call it after the last fault.
   *
   * @throws unless each acknowledged job was applied once, each refused job never, and each other
   * job at most once
   */
  async check(): Promise<number> {
    this.#stop.abort();
    await this.#sending;
    await eventually("the queue is empty", async () => {
      const { ready, delayed, running } = await this.#route.queue.status();
      return ready + delayed + running === 0;
    }, DRAINED_MS_MAX);
    const effects = new Map<number, number>();
    const { keyspaces } = this.#route;
    for (const [at, kv] of keyspaces.entries()) {
      for await (const entry of kv.prefix(EFFECTS).list()) {
        const job = Number(entry.key);
        assertEquals(at, job % keyspaces.length, `The keyspace of job ${job}`);
        effects.set(job, Number(entry.text()));
      }
    }
    const wrong = this.#outcomes.flatMap((outcome, job) => {
      const times = effects.get(job) ?? 0;
      const isRight = times === 0
        ? outcome !== "ok"
        : times === 1 && outcome !== "failed";
      return isRight ? [] : [`job ${job} (${outcome}): applied ${times} times`];
    });
    assertEquals(wrong, []);
    await this.#route.check?.(new Set(effects.keys()));
    return effects.size;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    await this.#sending;
    await this.#client.close();
  }
}
