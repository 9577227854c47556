/**
 * Counts what a command causes, in units of work (`base/resources/work.ts`) and in bytes. The size
 * of a request says little about that: a put of 4 KiB can add 32,000 entries to indexes.
 *
 * A command counts all its work before its first change, while it can still be stopped:
 *
 * - It is *refused* if it exceeds `transactionWorkMax` or `derivedBytesMax`.
 * - It is *sent back* to its node, unless it is small, if other commands have done more than
 *   `uncheckedWorkMax` since that node checked the quota and the memory. The node checks it again,
 *   and proposes it again (`service/write_queue.ts`). Otherwise, thousands of commands could pass
 *   the same check, and each use a whole budget while all other writes wait.
 *
 * The counts decide whether a command is refused, so all replicas must count the same work.
 *
 * @see docs/decisions.md#each-command-has-a-budget
 * @module
 */

import type { Mutable } from "../../base/encoding/protobuf.ts";
import type { Steps } from "../../base/resources/scheduler.ts";
import type { Meter } from "../../base/resources/work.ts";
import type { ErrorCode } from "../../base/errors.ts";
import type { Command } from "../../proto/generated/entry.ts";
import type { StoreLimits } from "../limits.ts";
import type { LogEntryRules } from "../entry_rules.ts";
import type { StepBudget } from "./step_budget.ts";
import { type ErrorResult, errorResult } from "../result.ts";
import type { StoreState } from "../rows.ts";

/** The result of a command that its node must check again. */
export const SENT_BACK: ErrorResult = errorResult(
  "OVERLOADED",
  "Other writes have done too much work since the node has checked this write (uncheckedWorkMax)",
);

/** The result of a command that must run in a later log entry. Its node proposes it again. */
export const POSTPONED: ErrorResult = errorResult(
  "OVERLOADED",
  "The write was postponed to a later log entry",
);

/** The result of a command that its node must hold until the expired keys are deleted. */
export const AWAITS_EXPIRY: ErrorResult = errorResult(
  "OVERLOADED",
  "The write waits for the delete of more expired keys than one batch has (expiryBatchWork)",
);

/** True if a command had no effect, and will be repeated. No session keeps such a result. */
export function isProvisional(result: object): boolean {
  return result === SENT_BACK || result === POSTPONED ||
    result === AWAITS_EXPIRY;
}

/** What {@linkcode CommandBudget} needs from the store. */
export interface CommandBudgetNeeds {
  readonly limits: Pick<
    StoreLimits,
    | "transactionWorkMax"
    | "derivedBytesMax"
    | "uncheckedWorkMax"
    | "smallWriteWorkMax"
  >;
  readonly state: Mutable<Pick<StoreState, "work">>;
  readonly stepBudget: Pick<StepBudget, "meter">;
  readonly rules: Pick<LogEntryRules, "deleteBytesMax">;
}

/**
 * A command may _copy_ a stored message of a queue, for example when it runs a schedule. The copy
 * is written to its table and to the log for backups, each in one piece. With this weight, the
 * copies of a command block a node about as long as the largest put does.
 */
const COPY_WEIGHT = 3;

/** The advice of each error for a command beyond its budget. */
export const BUDGET_ADVICE = "change less in one write";

/** The refusal of a command beyond its budget. Most such commands are large deletes. */
function beyondBudget(code: ErrorCode, reason: string): ErrorResult {
  const message = `${reason}. ` +
    "dkv del deletes any range in batches, and so does kv.delete without returnPrevious";
  return { ...errorResult(code, message), advice: BUDGET_ADVICE };
}

/** The budget of the command that the store is applying. */
export class CommandBudget {
  /**
   * The sum of all calls of {@linkcode reserveCopy} since this object was created. Only its growth
   * between two commands is equal on all replicas.
   */
  copiedBytes = 0;
  readonly #store: CommandBudgetNeeds;
  #work = 0;
  #derivedBytes = 0;
  #deletedBytes = 0;
  #isCheckOutdated = false;
  /** Counting ends once this is set, because replicas notice it at different pauses. */
  #refusal: ErrorResult | null = null;

  constructor(store: CommandBudgetNeeds) {
    this.#store = store;
  }

  /**
   * Call before each command. `checkedAtWork` was the store's total work when the command's node
   * checked the quota and the memory. A command without it is never sent back.
   */
  begin({ checkedAtWork }: Command): void {
    const { state, limits } = this.#store;
    this.#work = this.#derivedBytes = this.#deletedBytes = 0;
    this.#refusal = null;
    this.#isCheckOutdated = checkedAtWork !== undefined &&
      state.work - checkedAtWork > limits.uncheckedWorkMax;
  }

  /** Adds the work of the command to the store's total. */
  end(): void {
    if (this.#refusal === SENT_BACK) return;
    const { state, limits } = this.#store;
    state.work += Math.floor(Math.min(this.#work, limits.transactionWorkMax));
  }

  /** The work that the command has done or reserved. */
  get work(): number {
    return this.#work;
  }

  /** The result of the command if it must make no change; otherwise null. */
  get refusal(): ErrorResult | null {
    return this.#refusal;
  }

  /**
   * Counts work that the command does now. True if the step is over, or if the command must stop.
   */
  readonly meter: Meter = (work) => {
    this.reserve(work);
    return this.#store.stepBudget.meter(work) || this.#refusal !== null;
  };

  /** Counts work that the command will do later. */
  reserve(work: number): void {
    if (this.#refusal !== null) return;
    const { transactionWorkMax: max, smallWriteWorkMax } = this.#store.limits;
    this.#work += work;
    if (this.#isCheckOutdated && this.#work > smallWriteWorkMax) {
      this.#refusal = SENT_BACK;
    } else if (this.#work > max) {
      const units = Math.ceil(this.#work);
      this.#refusal = beyondBudget(
        "REQUEST_TOO_LARGE",
        `The transaction was stopped after ${units} units of work, at most ${max} ` +
          "(transactionWorkMax). Change fewer records or messages, or narrow its queries and counts",
      );
    }
  }

  /** Counts bytes that the command will store although they aren't in its request. */
  reserveBytes(bytes: number): void {
    const max = this.#store.limits.derivedBytesMax;
    this.#derivedBytes += bytes;
    if (this.#derivedBytes <= max) return;
    this.#refusal ??= beyondBudget(
      "REQUEST_TOO_LARGE",
      "The deleted keys, index entries and copied messages of the write count as " +
        `${this.#derivedBytes} bytes or more, at most ${max} (derivedBytesMax)`,
    );
  }

  /** Counts bytes of deleted keys and index entries, which take disk space until a compaction. */
  reserveDeleteRoom(bytes: number): void {
    this.#deletedBytes += bytes;
    const { deleteBytesMax } = this.#store.rules;
    if (this.#deletedBytes <= deleteBytesMax) return;
    this.#refusal ??= beyondBudget(
      "DISK_FULL",
      `The deleted keys and index entries count as ${this.#deletedBytes} bytes or more, and the ` +
        `disks have room for ${deleteBytesMax} at once`,
    );
  }

  /** Counts bytes of stored messages that the command will write again. */
  reserveCopy(bytes: number): void {
    this.reserveBytes(COPY_WEIGHT * bytes);
    if (this.#refusal === null) this.copiedBytes += bytes;
  }

  /** Stops a command that has changed nothing, unless it is stopped already. */
  stop(result: ErrorResult): void {
    this.#refusal ??= result;
  }

  /**
   * Lets a command that {@linkcode stop} has stopped run again, with a whole budget. The store
   * stops a command whose queries pass too many keys while some are expired, deletes the expired
   * records, and then runs the command again.
   */
  restart(): void {
    this.end();
    this.#work = this.#derivedBytes = this.#deletedBytes = 0;
    this.#refusal = null;
  }

  /** Runs steps that change nothing, and abandons them as soon as the command must stop. */
  *guard<T>(steps: Steps<T>): Steps<T | ErrorResult> {
    while (true) {
      const step = steps.next();
      if (this.#refusal !== null) return this.#refusal;
      if (step.done) return step.value;
      yield;
    }
  }
}
