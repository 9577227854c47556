/**
 * This node's proposals: writes of its clients whose results aren't known yet.
 *
 * ```text
 *              submit(term)                     settle(id)
 *   add ─▶ queued ────────▶ submitted in term T ──────────▶ the client gets the result
 *             ▲                  │
 *             └──────────────────┘ an entry of a later term was applied before this proposal
 * ```
 *
 * A proposal is _submitted_ when this replica appends it to the log or forwards it to the leader.
 * Submitting it again is safe. A leader appends a forwarded proposal only in the term T given in
 * the message, and once an entry of a later term is committed, no further entry of term T can be
 * committed. So an election delays a write instead of making it fail, and no write is applied
 * twice.
 *
 * @see docs/decisions.md#any-node-accepts-writes-and-forwards-them
 * @module
 */

import { giveBack, isBorrowed } from "../../base/resources/buffer_pool.ts";
import type { GroupBudgets } from "../../base/resources/resources.ts";
import type { Caller } from "../../store/users/caller.ts";
import {
  batchCommands,
  decodeCommand,
  encodeCommand,
  type Request,
} from "../../store/command.ts";
import type { WriteId } from "../../proto/generated/kvstore.ts";
import { assert, DkvError, NOTHING_CHANGED } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import type { Term } from "../../replicate/message.ts";
import type { Store } from "../../store.ts";
import {
  AWAITS_EXPIRY,
  isProvisional,
  POSTPONED,
} from "../../store/budgets/command_budget.ts";
import type { Result, ResultOf } from "../../store/result.ts";
import { SlidingMap } from "../../base/collections/sliding_map.ts";
import type { CallHandle } from "../../base/call.ts";
import { HeldWrites } from "./held_writes.ts";

/**
 * A forwarded proposal is overdue one tick later for this many of its bytes. Otherwise, copies of a
 * large proposal would fill the connection while the leader still replicates the first.
 */
const BYTES_PER_TICK = 256 * 1024;

/** The options of a write and the callback for its result. */
export interface WriteWaiter {
  /** Who sent the write. */
  readonly caller: Caller;
  /** How long the write may take. Null means the default, `requestTimeoutMs`. */
  readonly timeoutMs: number | null;
  /** Identifies the write, so that a retry is not applied again. Null: there are no retries. */
  readonly writeId: WriteId | null;
  /** See `defer_reads` in `proto/entry.proto`. */
  readonly deferReads?: boolean | undefined;
  /** The call of the client, for its address and for the memory of returned entries. */
  readonly reader?: CallHandle | undefined;
  /** Called once, usually during a Ready cycle. Must not throw. */
  settle(outcome: Result | Error): void;
}

/**
 * Gets a write that the store has sent back (`store/budgets/command_budget.ts`), and the time that
 * is left for it. It must propose the write again or settle its waiter, and must not throw.
 */
export type Recheck = (
  request: Request,
  rest: { waiter: WriteWaiter; timeoutMs: number },
) => void;

/** A write without a result. */
export interface Proposal {
  readonly id: number;
  /** The command, encoded. */
  data: Uint8Array;
  /** True from the first submission on: a message to another node may then refer to `data`. */
  wasSubmitted: boolean;
  readonly waiter: WriteWaiter;
  readonly deadlineTick: number;
  readonly recheck: Recheck | undefined;
  /** The term in which it was submitted; null while it is queued. */
  term: Term | null;
  /** When it was last sent to the leader. */
  sentTick: number;
  /** Reports the times of the write when it ends; null unless `RequestTimer` has chosen it. */
  onEnd: (() => void) | null;
}

export interface ProposalsOptions {
  /** Identifies this process in every command. */
  origin: number;
  budgets: Pick<GroupBudgets, "proposals" | "proposalBytes">;
  /** The maximum size of an encoded command, which must fit into one message between nodes. */
  commandBytesMax: number;
  /** The time from now until a tick. */
  msUntil: (tick: number) => number;
  /** Requests a Ready cycle, which submits the queued proposals. */
  wake: () => void;
  store: () => Pick<Store, "expiry" | "leases" | "keys" | "revision">;
}

/** The writes of this node's clients that have no result yet. */
export class Proposals {
  readonly #options: ProposalsOptions;
  /** All proposals by id. Ids increase, so the first is the oldest. */
  readonly #all = new SlidingMap<Proposal>();
  /** The writes that wait for the store to delete keys. They are no longer in `#all`. */
  readonly #held: HeldWrites;
  /** The queued proposals, in the order of submission. */
  #queue: Proposal[] = [];
  /** No proposal has an earlier deadline, so {@linkcode expire} needn't search before this tick. */
  #dueTick = Infinity;
  #lastId = 0;
  #bytes = 0;
  /**
   * The number of proposals that got no result from the store, for example for lack of a leader.
   */
  failed = 0;

  constructor(options: ProposalsOptions) {
    this.#options = options;
    this.#held = new HeldWrites(options.budgets);
  }

  get size(): number {
    return this.#all.size + this.#held.size;
  }

  /** The total size of the commands of all proposals. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The total size of the commands that are submitted, and have no result yet. */
  get submittedBytes(): number {
    return this.#queue.reduce(
      (rest, { data }) => rest - data.length,
      this.#bytes,
    );
  }

  /** How many proposals are not submitted yet. */
  get queued(): number {
    return this.#queue.length;
  }

  /**
   * All proposals with an id below this number have a result, and are never forwarded again. The
   * leader can therefore forget their ids.
   */
  get settledBelow(): number {
    return this.#all.first ?? this.#lastId + 1;
  }

  /**
   * Queues a write. `checkedAtWork` is the total work that the store had done when this node
   * checked the quota and the memory for the write. The store never sends back a write without
   * `checkedAtWork`.
   *
   * @throws {DkvError} REQUEST_TOO_LARGE, OVERLOADED
   */
  add(
    request: Request,
    { waiter, deadlineTick, recheck, checkedAtWork }: {
      waiter: WriteWaiter;
      deadlineTick: number;
      recheck?: Recheck | undefined;
      checkedAtWork?: number | undefined;
    },
  ): Proposal {
    const { origin, budgets } = this.#options;
    const commandBytesMax = request.type === "restore"
      ? LIMITS.restoreBytesMax
      : this.#options.commandBytesMax;
    budgets.proposals.check(1, "writes are pending on this node");
    const id = this.#lastId + 1;
    const { writeId, caller, deferReads } = waiter;
    const data = encodeCommand({
      origin,
      id,
      writeId,
      caller,
      request,
      deferReads,
      checkedAtWork,
    });
    if (data.length > commandBytesMax) {
      throw new DkvError(
        "REQUEST_TOO_LARGE",
        `The write is too large: ${data.length} bytes, at most ${commandBytesMax} (setting requestBytesMax, and its margin)`,
      );
    }
    budgets.proposalBytes.check(
      data.length,
      "bytes are pending in writes on this node",
    );
    this.#lastId = id;
    this.#bytes += data.length;
    budgets.proposals.charge(1);
    budgets.proposalBytes.charge(data.length);
    const proposal = {
      id,
      data,
      wasSubmitted: false,
      waiter,
      deadlineTick,
      recheck,
      term: null,
      sentTick: 0,
      onEnd: null,
    };
    this.#all.set(id, proposal);
    this.#queue.push(proposal);
    if (deadlineTick < this.#dueTick) this.#dueTick = deadlineTick;
    return proposal;
  }

  /** The {@linkcode oldest} queued proposals. They stay queued. */
  next(bytesMax: number): Proposal[] {
    return oldest(this.#queue, bytesMax);
  }

  /**
   * Removes the proposals returned by {@linkcode next} from the queue: they were submitted in
   * `term`.
   */
  submitted(
    proposals: readonly Proposal[],
    { term, tick }: { term: Term; tick: number },
  ): void {
    const last = proposals.length - 1;
    assert(
      proposals[last] === this.#queue[last],
      () => `${proposals.length} writes were submitted out of order`,
    );
    this.#queue = this.#queue.slice(proposals.length);
    for (const proposal of proposals) {
      proposal.wasSubmitted = true;
      proposal.term = term;
      proposal.sentTick = tick;
    }
  }

  /** The proposals submitted in `term` and last sent before the tick `before`, up to `bytesMax`. */
  overdue(
    term: Term,
    { before, bytesMax }: { before: number; bytesMax: number },
  ): Proposal[] {
    const isOverdue = ({ term: sentTerm, sentTick, data }: Proposal) =>
      sentTerm === term &&
      sentTick + Math.floor(data.length / BYTES_PER_TICK) < before;
    return oldest(this.#all.values().filter(isOverdue), bytesMax);
  }

  /**
   * Gives a client its result. Ignores a proposal that has ended already, for example by timeout.
   */
  settle(id: number, outcome: Result | DkvError): void {
    const proposal = this.#all.get(id);
    if (proposal === undefined) return;
    this.#forget(proposal);
    if (proposal.term === null) this.#pruneQueue();
    if (outcome instanceof DkvError) {
      this.failed++;
      proposal.waiter.settle(outcome);
    } else if (isProvisional(outcome)) this.#repeat(proposal, outcome);
    else if (outcome.type === "revoked") this.#settleRevoke(proposal, outcome);
    else proposal.waiter.settle(outcome);
  }

  /**
   * Proposes a write again for which the store has answered with a _provisional_ result: the
   * command had no effect (`store/budgets/command_budget.ts`). There are three such results:
   *
   * - `SENT_BACK`: other writes have done so much work since this node checked the quota and the
   *   memory for the write that the node must check again, with the write's `Recheck`.
   * - `POSTPONED`: the command must run in a later log entry. It is queued again at once, and keeps
   *   its old check, so the store can still send it back.
   * - `AWAITS_EXPIRY`: the store must first delete many expired keys. The write is _held_ on this
   *   node until then (`held_writes.ts`), and then goes to its `Recheck`, if it has one.
   */
  #repeat(
    { waiter, recheck, data, deadlineTick }: Proposal,
    result: Result,
  ): void {
    const { store, msUntil } = this.#options;
    // The copy keeps a waiting write from holding its whole log entry in memory.
    const { request, checkedAtWork } = decodeCommand(new Uint8Array(data));
    const resume = () => {
      if (recheck !== undefined && result !== POSTPONED) {
        return recheck(request, { waiter, timeoutMs: msUntil(deadlineTick) });
      }
      try {
        this.add(request, { waiter, deadlineTick, recheck, checkedAtWork });
        this.#options.wake();
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        waiter.settle(error);
      }
    };
    if (result !== AWAITS_EXPIRY) return resume();
    // The write waits only for the keys that have expired so far. Further keys may never stop
    // coming.
    const { untilMs } = store().expiry;
    this.#held.add({
      deadlineTick,
      bytes: data.length,
      isReady: () =>
        store().keys.firstDeadlineMs >
        Math.min(untilMs, store().expiry.untilMs),
      resume,
      giveUp: ({ code, message } = AWAITS_EXPIRY) =>
        waiter.settle(new DkvError(code, `${message}. ${NOTHING_CHANGED}`)),
    });
  }

  /**
   * Holds back the result of a revoke until all keys of the lease are deleted, because a read that
   * follows the revoke must find none of them.
   */
  #settleRevoke(
    { waiter, data, deadlineTick }: Proposal,
    result: ResultOf<"revoked">,
  ): void {
    const { store } = this.#options;
    const { request } = decodeCommand(data);
    // A client that uses a write id twice gets the result of another request.
    const lease = request.type === "revoke" ? request.lease : 0n;
    const isGone = () => store().leases.causeOfEnd(lease) === null;
    if (isGone()) return waiter.settle(result);
    const text =
      `Lease ${lease} is revoked, but some of its keys may not be deleted yet`;
    this.#held.add({
      deadlineTick,
      bytes: 0,
      isReady: isGone,
      resume: () => waiter.settle({ ...result, revision: store().revision }),
      giveUp: () => waiter.settle(new DkvError("OUTCOME_UNKNOWN", text)),
    });
  }

  /**
   * Ends the proposals that the leader of `term` has refused. A refusal is ignored if its proposal
   * has been queued again or submitted in a later term: the next leader may append that proposal,
   * so the client must not be told that nothing was changed.
   */
  refused(
    { ids, term }: { ids: readonly number[]; term: Term },
    error: DkvError,
  ): void {
    for (const id of ids) {
      if (this.#all.get(id)?.term === term) this.settle(id, error);
    }
  }

  /**
   * Call when the first entry of `term` is applied. A proposal that was submitted in an earlier
   * term and hasn't been applied by now never will be, so it is queued again.
   */
  requeueBefore(term: Term): void {
    const lost: Proposal[] = [];
    for (const proposal of this.#all.values()) {
      if (proposal.term === null || proposal.term >= term) continue;
      proposal.term = null;
      lost.push(proposal);
    }
    if (lost.length > 0) this.#queue = [...lost, ...this.#queue];
  }

  /** No proposal times out or resumes before this tick. */
  get dueTick(): number {
    return this.#held.size > 0 ? 0 : this.#dueTick;
  }

  /** Ends the proposals whose deadline has passed. */
  expire(tick: number): void {
    this.#held.tick(tick);
    if (tick < this.#dueTick) return;
    const expired: Proposal[] = [];
    this.#dueTick = Infinity;
    for (const proposal of this.#all.values()) {
      const { deadlineTick } = proposal;
      if (deadlineTick <= tick) expired.push(proposal);
      else if (deadlineTick < this.#dueTick) this.#dueTick = deadlineTick;
    }
    this.#settleAll(expired, ({ term }) =>
      term === null
        ? new DkvError(
          "NO_LEADER",
          "The write was not submitted before its deadline: this node cannot reach a leader, or " +
            `the leader is overloaded. ${NOTHING_CHANGED}`,
        )
        : new DkvError(
          "OUTCOME_UNKNOWN",
          "The write was submitted but not confirmed before its deadline: it may or may not " +
            "take effect",
        ));
  }

  /**
   * Call after installing a snapshot. Ends all submitted proposals with OUTCOME_UNKNOWN: the
   * snapshot may include them, but not their results, and submitting them again could apply them
   * twice.
   */
  settleSubmittedUnknown(): void {
    const submitted = this.#all.values().filter(({ term }) => term !== null);
    this.#settleAll(submitted, () =>
      new DkvError(
        "OUTCOME_UNKNOWN",
        "This node fell behind and received a snapshot: the write may or may not have taken effect",
      ));
  }

  /** Ends all proposals, because this replica serves no more requests. */
  close(
    { code, message } = new DkvError("SHUTTING_DOWN", "The node is stopping"),
  ): void {
    this.#held.close({ code, message });
    this.#settleAll(
      this.#all.values(),
      ({ term }) =>
        term === null
          ? new DkvError(code, `${message}. ${NOTHING_CHANGED}`)
          : new DkvError(
            "OUTCOME_UNKNOWN",
            `${message}: the write was submitted and may or may not take effect`,
          ),
    );
  }

  #settleAll(
    proposals: readonly Proposal[],
    outcome: (proposal: Proposal) => DkvError,
  ): void {
    this.failed += proposals.length;
    for (const proposal of proposals) this.#forget(proposal);
    if (proposals.some(({ term }) => term === null)) this.#pruneQueue();
    for (const proposal of proposals) {
      proposal.waiter.settle(outcome(proposal));
    }
  }

  #forget({ id, data, onEnd }: Proposal): void {
    onEnd?.();
    this.#all.delete(id);
    this.#bytes -= data.length;
    this.#options.budgets.proposals.release(1);
    this.#options.budgets.proposalBytes.release(data.length);
  }

  /** Removes the settled proposals from the queue. */
  #pruneQueue(): void {
    this.#queue = this.#queue.filter(({ id }) =>
      this.#all.get(id) !== undefined
    );
  }
}

/**
 * Makes large proposals refer to their copies in a log entry, and gives their own buffers back to
 * the pool. `batch` is the data of the entry, and must begin with these proposals. Call it before
 * {@linkcode Proposals.submitted}.
 */
export function shareWithEntry(
  proposals: readonly Proposal[],
  batch: Uint8Array,
): void {
  let copies: Uint8Array[] | undefined;
  proposals.forEach((proposal, at) => {
    if (proposal.wasSubmitted || !isBorrowed(proposal.data)) return;
    copies ??= batchCommands(batch);
    giveBack(proposal.data);
    proposal.data = copies[at]!;
  });
}

/**
 * The first proposals of a queue, up to `bytesMax` but at least one; none if `bytesMax` isn't
 * positive.
 */
export function oldest<Queued extends { readonly data: Uint8Array }>(
  queue: Queued[],
  bytesMax: number,
): Queued[] {
  if (bytesMax <= 0) return [];
  let bytes = 0;
  const end = queue.findIndex(({ data }, at) => {
    bytes += data.length;
    return at > 0 && bytes > bytesMax;
  });
  return end === -1 ? queue : queue.slice(0, end);
}
