/**
 * Which requests of `queue_worker.ts` a node accepts at a quota. The real `QuotaCheck` decides, and
 * this model compares each decision with the rules in `docs/queues.md`: a request that adds nothing
 * is always accepted, and listeners and their commits have a margin.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { hasCode } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import type * as api from "../../../proto/generated/kvstore.ts";
import { QuotaCheck } from "../../../service/quota.ts";
import type { Store } from "../../../store.ts";
import { DEFAULT, UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import type { Request } from "../../../store/command.ts";
import { commandOf } from "../../../store/operations/table.ts";
import type { Random } from "../../sim/random.ts";
import { KEYS_PER_MESSAGE } from "./queue_model.ts";

/** The size on disk that the quota sees. With a quota of 1 byte, the margin is used up, too. */
const USED_BYTES = 1 + LIMITS.listenerMarginBytes;

/** What the model reads, and where it counts. Each call must return the current value. */
export interface QuotaModelOptions {
  readonly store: () => Store;
  /** A result of {@linkcode drawQuota}, or `UNLIMITED`. */
  readonly quota: () => api.Quota;
  /** Counts an event by its name. */
  readonly count: (what: string) => void;
}

/** No quota, a quota of bytes that is used up, or a quota of keys near what `store` uses. */
export function drawQuota(random: Random, store: Store): api.Quota {
  const keys = Math.max(1, store.usage.quotaKeys + random.between(-4, 4));
  if (random.chance(500)) return UNLIMITED;
  return {
    ...UNLIMITED,
    ...random.chance(700) ? { keys } : { bytes: random.pick([1, USED_BYTES]) },
  };
}

/** The quota of one node. */
export class QuotaModel {
  readonly #options: QuotaModelOptions;
  readonly #check: QuotaCheck;
  #epoch = 0;
  /** The keys that are reserved for accepted requests that haven't ended. */
  #reservedKeys = 0;

  constructor(options: QuotaModelOptions) {
    this.#options = options;
    const database = () => ({
      name: DEFAULT,
      groups: [DEFAULT],
      isSharded: false,
      replicas: 3,
      quota: options.quota(),
    });
    this.#check = new QuotaCheck({
      database: DEFAULT,
      // With a new epoch each time, the check never uses an outdated quota.
      catalogue: () => ({ epoch: ++this.#epoch, alarms: () => [], database }),
      store: options.store,
      bytes: () => USED_BYTES,
      nowMs: () => 0,
    });
  }

  /** True if another message has no room. A leader writes that into its log entries. */
  get isUsedUp(): boolean {
    const { bytes, keys } = this.#options.quota();
    const neededKeys = this.#options.store().usage.quotaKeys + KEYS_PER_MESSAGE;
    const { isUsedUp } = this.#check;
    assertEquals(
      isUsedUp,
      bytes > 0 || (keys > 0 && neededKeys > keys),
      "The quota is used up",
    );
    return isUsedUp;
  }

  /**
   * Returns null if the quota refuses a request, and otherwise a function to call when the request
   * has ended. Throws if the decision is wrong.
   */
  admit(request: Request): (() => void) | null {
    const { quota, store, count } = this.#options;
    const { bytes, keys } = quota();
    const operations = operationsOf(request);
    const isListen = request.type === "listen";
    const addedKeys = Number(isListen) +
      sum(operations, (operation) => this.#keysOf(operation));
    const usedKeys = store().usage.quotaKeys + this.#reservedKeys;
    const lacksKeys = keys > 0 && addedKeys > 0 && usedKeys + addedKeys > keys;
    const lacksBytes = bytes > 0 && (isListen || operations.some(addsBytes));
    let hasRoom = !lacksKeys && !lacksBytes;
    if (!hasRoom && (isListen || operations.some(isByJob))) {
      // No run has enough keys to use up their margin.
      hasRoom = lacksKeys || bytes === USED_BYTES;
      count(hasRoom ? "in margin" : "beyond margin");
    } else if (!hasRoom) count(`refused for ${lacksKeys ? "keys" : "bytes"}`);
    const release = this.#decide(request);
    assertEquals(release !== null, hasRoom, "The quota accepts the request");
    if (release === null) return null;
    const reservedKeys = keys > 0 ? addedKeys : 0;
    this.#reservedKeys += reservedKeys;
    return () => {
      this.#reservedKeys -= reservedKeys;
      release();
    };
  }

  #decide(request: Request): (() => void) | null {
    try {
      const footprint = commandOf(request).footprint(request);
      return this.#check.checkWrite(footprint) ?? (() => {});
    } catch (error) {
      if (hasCode(error, "QUOTA_EXCEEDED")) return null;
      throw error;
    }
  }

  /** The most keys that an operation adds. */
  #keysOf(operation: api.Operation): number {
    if (addsMessage(operation)) return KEYS_PER_MESSAGE;
    if (operation.type !== "modify") return 0;
    return Number(!this.#options.store().keys.has(operation.key));
  }
}

function operationsOf(request: Request): readonly api.Operation[] {
  if (request.type === "transact") return request.then;
  return request.type === "enqueue" ? [request] : [];
}

function isByJob(operation: api.Operation): boolean {
  return operation.type === "report" ||
    (operation.type === "finish" && operation.errors.length === 0);
}

/** A schedule counts as a message. A schedule without a time is a removal. */
function addsMessage(operation: api.Operation): boolean {
  if (operation.type === "schedule") {
    return operation.everyMs > 0 || operation.cron !== "";
  }
  return operation.type === "enqueue" ||
    (operation.type === "changeMessages" && operation.action === "runSchedule");
}

function addsBytes(operation: api.Operation): boolean {
  return addsMessage(operation) ||
    operation.type === "modify" ||
    (operation.type === "finish" && operation.result !== undefined) ||
    (operation.type === "report" && operation.progress !== undefined);
}

function sum(
  operations: readonly api.Operation[],
  weigh: (operation: api.Operation) => number,
): number {
  return operations.reduce((total, operation) => total + weigh(operation), 0);
}
