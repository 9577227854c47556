/**
 * Writers that put increasing numbers, each under its own key, and remember which of them were
 * acknowledged. At the end, the store must have every acknowledged number or a later one.
 *
 * @module
 */

import { assert } from "@std/assert";
import { eventually, type TestCluster } from "./cluster.ts";
import type { TestDatabase } from "./kinds.ts";
import { setTimeout as delay } from "node:timers/promises";

/** Error codes that guarantee that the write had no effect. */
const NO_EFFECT_CODES = new Set(["NO_LEADER", "NOT_LEADER", "OVERLOADED"]);
const CALL_MS = 3000;
/** The delay before the next attempt, so that writers don't overload a node that rejects them. */
const PAUSE_MS = 20;
/** The delay before each write of a throttled writer. */
const THROTTLED_MS = 200;

interface WireEntry {
  readonly value: Uint8Array;
}

/** Writers that use the nodes in turn. */
export class Writers implements AsyncDisposable {
  readonly #cluster: TestCluster;
  readonly #prefix: string;
  readonly #partOf: (key: string) => string;
  readonly #loops: Promise<void>[] = [];
  /** For each key, the last acknowledged number and the last number that may have been written. */
  readonly #keys = new Map<string, { acknowledged: number; tried: number }>();
  #stopping = false;
  #isThrottled = false;
  #acknowledged = 0;
  #lastAcknowledgedMs = performance.now();
  #longestGapMs = 0;

  constructor(
    cluster: TestCluster,
    options: {
      prefix?: string;
      /** Default: `default`. */
      database?: TestDatabase;
      writers?: number;
    } = {},
  ) {
    this.#cluster = cluster;
    this.#partOf = options.database?.partOf ?? (() => "default");
    this.#prefix = options.prefix ?? "load";
    for (let at = 0; at < (options.writers ?? 8); at++) {
      this.#loops.push(this.#run(at));
    }
  }

  /** The number of acknowledged writes. */
  get acknowledged(): number {
    return this.#acknowledged;
  }

  /** The longest time in which no write was acknowledged. */
  get longestGapMs(): number {
    const now = performance.now();
    return Math.max(this.#longestGapMs, now - this.#lastAcknowledgedMs);
  }

  /** Waits until `count` more writes are acknowledged. */
  async more(count: number): Promise<void> {
    this.#isThrottled = false;
    const target = this.#acknowledged + count;
    await eventually(
      `${count} more acknowledged writes`,
      () => this.#acknowledged >= target,
    );
  }

  /** Slows the writers down until the next call of {@linkcode more}, to save CPU time. */
  throttle(): void {
    this.#isThrottled = true;
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await Promise.all(this.#loops);
  }

  /** Checks that every running node has all acknowledged writes. */
  async verify(): Promise<void> {
    for (const id of this.#cluster.running()) {
      for (const [key, { acknowledged, tried }] of this.#keys) {
        const found = await this.#read(id, key);
        assert(
          found >= acknowledged && found <= tried,
          `${id} has ${found} under ${key}: acknowledged ${acknowledged}, tried ${tried}`,
        );
      }
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }

  async #run(at: number): Promise<void> {
    const key = `${this.#prefix}/${at}`;
    const account = { acknowledged: 0, tried: 0 };
    this.#keys.set(key, account);
    for (let node = at; !this.#stopping; node++) {
      if (this.#isThrottled) await delay(THROTTLED_MS);
      const ids = this.#cluster.running();
      const id = ids[node % ids.length];
      if (id === undefined) {
        await delay(PAUSE_MS);
        continue;
      }
      const outcome = await this.#put(id, key, account.tried + 1);
      // A failed write had no effect, so its number can be used again.
      if (outcome !== "failed") account.tried++;
      if (outcome !== "done") {
        await delay(PAUSE_MS);
        continue;
      }
      account.acknowledged = account.tried;
      this.#acknowledged++;
      this.#longestGapMs = this.longestGapMs;
      this.#lastAcknowledgedMs = performance.now();
    }
  }

  async #put(
    id: string,
    key: string,
    number: number,
  ): Promise<"done" | "failed" | "unknown"> {
    const request = { key: bytes(key), value: bytes(String(number)) };
    try {
      await this.#cluster.call(id, "KeyValue.Put", request, {
        timeoutMs: CALL_MS,
        database: this.#partOf(key),
      });
      return "done";
    } catch (error) {
      const [code] = (error as { metadata?: { get(name: string): unknown[] } })
        .metadata?.get("dkv-code") ?? [];
      return NO_EFFECT_CODES.has(String(code)) ? "failed" : "unknown";
    }
  }

  async #read(id: string, key: string): Promise<number> {
    const { entry } = await eventually(
      `${id} serves a read`,
      () =>
        this.#cluster.call<{ entry: WireEntry | null }>(
          id,
          "KeyValue.Get",
          { key: bytes(key) },
          { database: this.#partOf(key) },
        ),
    );
    return entry === null ? 0 : Number(new TextDecoder().decode(entry.value));
  }
}

export function bytes(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}
