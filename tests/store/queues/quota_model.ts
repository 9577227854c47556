/**
 * Which requests of `queue_worker.ts` a node accepts at a quota. The real `QuotaCheck` decides, and
 * this model compares each decision with the rules in `docs/queues.md`: a request that adds nothing
 * is always accepted, and so is a job's transaction that adds no more than its message takes.
 *
 * @module
 */

import { assert, assertEquals } from "@std/assert";
import { hasCode } from "../../../base/errors.ts";
import type * as api from "../../../proto/generated/kvstore.ts";
import { QuotaCheck } from "../../../service/quota.ts";
import type { Store } from "../../../store.ts";
import { DEFAULT, UNLIMITED } from "../../../store/catalogue.ts";
import type { Request } from "../../../store/command.ts";
import { commandOf } from "../../../store/operations/table.ts";
import type { Random } from "../../sim/random.ts";
import { KEYS_PER_MESSAGE, QUEUE } from "./queue_model.ts";

/** The size on disk that the quota sees. A quota of this many bytes is always used up. */
const USED_BYTES = 1;
/** The most that a job's result and its write to the counter weigh, besides the result's data. */
const COMPLETION_BYTES_MAX = 100;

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
  const keys = Math.max(1, store.quotaKeys + random.between(-4, 4));
  if (random.chance(500)) return UNLIMITED;
  return {
    ...UNLIMITED,
    ...random.chance(700) ? { keys } : { bytes: USED_BYTES },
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
    const neededKeys = this.#options.store().quotaKeys + KEYS_PER_MESSAGE;
    const { isUsedUp } = this.#check;
    assertEquals(
      isUsedUp,
      bytes > 0 || keys > 0 && neededKeys > keys,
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
    const addedKeys = sum(operations, (operation) => this.#keysOf(operation));
    const usedKeys = store().quotaKeys + this.#reservedKeys;
    const lacksKeys = keys > 0 && addedKeys > 0 && usedKeys + addedKeys > keys;
    const release = this.#decide(request);
    const isAccepted = release !== null;
    if (bytes > 0 && operations.some(addsBytes)) {
      this.#checkPaysBytes(operations, { isAccepted });
      count(isAccepted ? "paid in bytes" : "refused for bytes");
    } else if (lacksKeys) {
      assertEquals(isAccepted, this.#paysKeys(operations), "Paid in keys");
      count(isAccepted ? "paid in keys" : "refused for keys");
    } else assert(isAccepted, "Refused although the quota has room");
    if (release === null) return null;
    const reservedKeys = keys > 0 && !lacksKeys ? addedKeys : 0;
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
    if (operation.type !== "modify") return Number(addsSetting(operation));
    return Number(!this.#options.store().has(operation.key));
  }

  /** True if a transaction completes a message that counts as many keys as the transaction adds. */
  #paysKeys(operations: readonly api.Operation[]): boolean {
    const { queues } = this.#options.store();
    const completion = operations.find(isCompletion);
    const held = completion && queues.held(completion);
    if (!held) return false;
    if (held.hasUsedAllowance && operations.some(addsMessage)) return false;
    // A new message that leaves its id or its result behind would never make room again.
    const leavesKey = (operation: api.Operation) =>
      addsMessage(operation) && queues.settings(QUEUE).keep !== null ||
      operation.type === "enqueue" && operation.id !== "" &&
        operation.keepIdMs !== 0;
    const addedKeys = sum(operations, (operation) => this.#keysOf(operation));
    return addedKeys + operations.filter(leavesKey).length <= KEYS_PER_MESSAGE;
  }

  /** The exact weights are the store's matter, so only clear cases have a right decision. */
  #checkPaysBytes(
    operations: readonly api.Operation[],
    { isAccepted }: { isAccepted: boolean },
  ): void {
    const { queues } = this.#options.store();
    const completion = operations.find(isCompletion);
    const payer = completion ??
      operations.find((operation) => operation.type === "report");
    const held = payer && queues.held(payer);
    if (!held || !completion && held.hasUsedAllowance) {
      return assert(!isAccepted, "Accepted although no message pays");
    }
    const isKept = queues.settings(QUEUE).keep !== null;
    const resultBytes = isKept ? completion?.result?.length ?? 0 : 0;
    const valueBytes = sum(
      operations,
      (operation) => operation.type === "enqueue" ? operation.value.length : 0,
    );
    if (resultBytes + 2 * valueBytes > held.bytes) {
      return assert(!isAccepted, "Accepted although the message is too small");
    }
    const isPaid = !operations.some(addsMessage) &&
      resultBytes + COMPLETION_BYTES_MAX <= held.bytes;
    assert(isAccepted || !isPaid, "Refused although the message pays");
  }
}

function operationsOf(request: Request): readonly api.Operation[] {
  if (request.type === "transact") return request.then;
  return request.type === "enqueue" ? [request] : [];
}

function isCompletion(
  operation: api.Operation,
): operation is api.Operation & { type: "finish" } {
  return operation.type === "finish" && operation.errors.length === 0;
}

/** A schedule counts as a message. A schedule without a time is a removal. */
function addsMessage(operation: api.Operation): boolean {
  if (operation.type === "schedule") {
    return operation.everyMs > 0 || operation.cron !== "";
  }
  return operation.type === "enqueue" ||
    operation.type === "changeMessages" && operation.action === "runSchedule";
}

/** A pause needs no room, and an empty setting is a removal. */
function addsSetting(operation: api.Operation): boolean {
  if (operation.type !== "configureQueue") return false;
  const { rateLimit, defaults, keep } = operation;
  return [rateLimit, defaults, keep]
    .some((setting) => Object.values(setting ?? {}).some(Boolean));
}

function addsBytes(operation: api.Operation): boolean {
  return addsMessage(operation) || addsSetting(operation) ||
    operation.type === "modify";
}

function sum(
  operations: readonly api.Operation[],
  weigh: (operation: api.Operation) => number,
): number {
  return operations.reduce((total, operation) => total + weigh(operation), 0);
}
