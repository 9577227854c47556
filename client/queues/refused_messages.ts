/**
 * The messages of a listener whose handlers have failed through no fault of their own: the store
 * has refused a call, for example at a used-up quota. The listener reports no failure for such a
 * message, because that would use up a retry. It keeps the message, and runs the handler again
 * later. Waiting adds nothing to the store, and later messages with the same ordering key stay
 * blocked.
 *
 * Returning the message to its queue would be a write, for which the store has no room. The
 * listener would then get the next message, whose handler would cause its effects outside dkv and
 * be refused, too. `job_fate.ts` has the few exceptions. For example, a queue with a rate limit
 * gets the message back, because the limit counts deliveries, so each run needs one.
 *
 * So that a full store can still finish jobs, listeners and their commits may exceed the quota and
 * the limits of the disks by a fixed margin (`hasMargin` in `store/users/footprint.ts`).
 *
 * The price: once refused jobs fill its `concurrency`, the listener of an ordinary queue runs no
 * other jobs, even if these would fit. A handler that is refused for hours repeats its effects
 * outside dkv every few seconds. A backlog whose results outgrow the margin needs an operator.
 *
 * @module
 */

import { DkvError, hasClass, hasCode } from "../../base/errors.ts";
import { isAggregateError } from "../../base/realms.ts";
import { clearTimeout, setTimeout, type Timer } from "../../base/time/timer.ts";
import { backoffMs } from "../transport/retry.ts";
import { MirrorTooLargeError } from "../recipes/mirror.ts";

/** The search for a refusal looks at this many errors at most, because causes can form a cycle. */
const ERRORS_MAX = 10_000;

/**
 * Why a handler has failed: the store has refused one of its calls, such a call has timed out, or
 * the job itself is at fault.
 */
export type FailureKind = "refusal" | "timeout" | "fault";

/**
 * Classifies what a handler has thrown, which can be any value. It looks through the errors that
 * wrap the store's errors: their `cause`, and the `errors` of an `AggregateError`. If there are
 * several errors, a single fault makes the whole a fault.
 */
export function failureKindOf(thrown: unknown): FailureKind {
  let kind: FailureKind = "refusal";
  const errors = [thrown];
  try {
    for (const error of errors) {
      if (errors.length > ERRORS_MAX) return "fault";
      if (error instanceof DkvError) {
        const own = kindOfStoreError(error);
        if (own === "fault") return own;
        if (own === "timeout") kind = own;
      } else if (isAggregateError(error) && error.errors.length > 0) {
        errors.push(...error.errors);
      } else {
        const { cause }: Partial<Error> = Object(error);
        if (cause === undefined) return "fault";
        errors.push(cause);
      }
    }
  } catch {
    return "fault"; // A getter of the thrown value has thrown.
  }
  return kind;
}

/** True if the store is full, busy or unavailable. The call itself is then not at fault. */
function isRefusal(error: DkvError): boolean {
  return hasClass(error, "full", "busy", "unavailable");
}

function kindOfStoreError(error: DkvError): FailureKind {
  // This error has the code QUOTA_EXCEEDED, but comes from a limit of the program itself.
  if (error instanceof MirrorTooLargeError) return "fault";
  if (isRefusal(error) || error.code === "INDEX_NOT_READY") return "refusal";
  if (!hasCode(error, "DEADLINE_EXCEEDED", "OUTCOME_UNKNOWN")) return "fault";
  // The causes tell how the last attempt has ended.
  for (let { cause } = error; cause instanceof DkvError; { cause } = cause) {
    if (isRefusal(cause)) return "refusal";
  }
  return "timeout";
}

/** Removes a message from a line. Returns false if the line doesn't have it. */
export function takeFrom<Message>(line: Message[], message: Message): boolean {
  const at = line.indexOf(message);
  if (at >= 0) line.splice(at, 1);
  return at >= 0;
}

/**
 * Decides when the handlers of refused messages run again. While the store goes on refusing, only
 * one message runs after each pause, and the pauses grow. So a thousand waiting messages cause no
 * more calls, and repeat no more side effects, than a single message.
 */
export class RefusedMessages<Message> {
  readonly #resume: (message: Message) => void;
  /** The messages that wait, in the order of their last refusals. */
  readonly #waiting: Message[] = [];
  /** Each message that has been refused and hasn't ended yet, with the number of its timeouts. */
  readonly #timeouts = new Map<Message, number>();
  /** The number of pauses since a refused message last got through. */
  #pauses = 0;
  #timer: Timer | undefined;
  #isClosed = false;

  /** `resume` must run the handler of the message again. */
  constructor(resume: (message: Message) => void) {
    this.#resume = resume;
  }

  /** True once all refused messages have ended. */
  get isEmpty(): boolean {
    return this.#timeouts.size === 0;
  }

  /** How often a message has waited here because a call of its handler had timed out. */
  timeoutsOf(message: Message): number {
    return this.#timeouts.get(message) ?? 0;
  }

  /** Lets a message wait. Returns false if this was closed, so that the message is not kept. */
  add(message: Message, kind: FailureKind): boolean {
    if (this.#isClosed) return false;
    const timeouts = this.timeoutsOf(message);
    this.#timeouts.set(message, timeouts + Number(kind === "timeout"));
    this.#waiting.push(message);
    this.#pause();
    return true;
  }

  /**
   * Call when a handler has ended without a refusal. If its message was refused before, the store
   * may have room again, so two more messages run at once. Their number thus doubles until all run,
   * or until the store refuses again.
   */
  end(message: Message): void {
    if (!this.#timeouts.delete(message)) return;
    this.#pauses = 0;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#resumeFirst(2);
  }

  /** Takes a message out of its pause. Returns false if it isn't waiting here. */
  take(message: Message): boolean {
    return takeFrom(this.#waiting, message);
  }

  /** Resumes no more messages, and returns the messages that were waiting. */
  close(): Message[] {
    this.#isClosed = true;
    clearTimeout(this.#timer);
    return this.#waiting.splice(0);
  }

  #pause(): void {
    if (this.#timer !== undefined || this.#waiting.length === 0) return;
    const options = { cause: "refusal", random: Math.random() } as const;
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#resumeFirst(1);
    }, backoffMs(++this.#pauses, options));
  }

  #resumeFirst(count: number): void {
    for (const message of this.#waiting.splice(0, count)) this.#resume(message);
    this.#pause();
  }
}
