/**
 * Stops a transaction or an update whose function conflicts with itself. A function that reads a
 * key through `tx`, and changes that key through the client, makes its own commit fail. Without
 * this module, it would run again until its timeout, and repeat the change each time.
 *
 * Writes of plain keys aren't refused, unlike the writes of collections
 * (`transactions/running_functions.ts`): a program may count a failed login outside of its
 * transaction on purpose, so that the count stays when the function throws.
 *
 * The async context tells the function's calls from the other calls of its client. This module
 * watches a function only from its second run on, so calls without a conflict aren't slowed down.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { LeftoverError } from "../../base/outcome.ts";
import { describeKey } from "../calls/keys.ts";
import { createAsyncContext } from "../transport/runtime.ts";
import type { StoreChange } from "./key_changes.ts";

/** A run notes no further changes once its notes take this much memory. */
const NOTED_BYTES_MAX = 8 * 1024 * 1024;
/** About the memory of a change besides its key and value. */
const CHANGE_BYTES = 200;

const ADVICE = {
  transaction: "write the key through `tx`, or through `collection.in(tx)`",
  update:
    "only return the new value, or use `kv.transaction` with `tx` or `collection.in(tx)`",
};

/** One run of a function. */
interface WatchedRun {
  /** Identifies the client. Another client may use the same key in another database. */
  readonly client: object;
  readonly changes: StoreChange[];
  bytes: number;
}

/** Has the runs from whose functions the present code descends; several if they are nested. */
const context = createAsyncContext<readonly WatchedRun[]>();
/** The runs that are watched now. A timer or a socket can keep an earlier run in its context. */
const watched = new Set<WatchedRun>();

function enclosingRuns(): WatchedRun[] {
  return context?.getStore()?.filter((run) => watched.has(run)) ?? [];
}

/**
 * Call this when the program makes a write. If a watched function makes it, the result is a
 * function that takes the changes of the write.
 *
 * @internal
 */
export function outsideWriteNoter(
  client: object,
): ((changes: readonly StoreChange[]) => void) | undefined {
  if (watched.size === 0) return undefined;
  const runs = enclosingRuns().filter((run) => run.client === client);
  if (runs.length === 0) return undefined;
  return (changes) => runs.forEach((run) => note(run, changes));
}

function note(run: WatchedRun, changes: readonly StoreChange[]): void {
  for (const change of changes) {
    if (run.bytes > NOTED_BYTES_MAX) return;
    run.changes.push(change);
    run.bytes += CHANGE_BYTES;
    if ("span" in change) continue;
    run.bytes += change.name.length + (change.value?.length ?? 0);
  }
}

/** Watches the runs of one transaction or update. Call `end` when that call ends. @internal */
export class OutsideWrites {
  readonly #client: object;
  readonly #call: keyof typeof ADVICE;
  #run: WatchedRun | undefined;
  #isRepeated = false;
  /**
   * True if the last run has conflicted with itself. A single such run is allowed, because its
   * write may be a setup that the next run skips.
   */
  #hasOutdatedItself = false;

  constructor(client: object, call: keyof typeof ADVICE) {
    this.#client = client;
    this.#call = call;
  }

  /** Runs the function. The watch lasts through the commit, for writes without `await`. */
  watch<Result>(body: () => Result): Result {
    if (!this.#isRepeated || context === undefined) return body();
    this.#run = { client: this.#client, changes: [], bytes: 0 };
    watched.add(this.#run);
    return context.run([...enclosingRuns(), this.#run], body);
  }

  /**
   * Call after each conflict. `findOutdated` returns the name of a key whose change has outdated
   * a read of the run.
   *
   * @throws {DkvError} MALFORMED, without `noEffect`, if it does so for two runs in a row.
   */
  noteConflict(
    findOutdated: (changes: readonly StoreChange[]) => string | undefined,
  ): void {
    const changes = this.#run?.changes ?? [];
    this.end();
    this.#isRepeated = true;
    const name = changes.length > 0 ? findOutdated(changes) : undefined;
    if (name !== undefined && this.#hasOutdatedItself) throw this.#error(name);
    this.#hasOutdatedItself = name !== undefined;
  }

  /** Ends the watch of the present run, even if its function still hangs. */
  end(): void {
    if (this.#run === undefined) return;
    watched.delete(this.#run);
    this.#run = undefined;
  }

  #error(name: string): DkvError {
    const call = this.#call;
    const hint = call === "transaction" ? " Is `.in(tx)` missing?" : "";
    const text = `The function has changed ${
      describeKey(name)
    } outside of its ${call}, and so has outdated its own read in two runs in a row.${hint} The ${call} has written nothing, but the outside changes of all its runs stay`;
    const advice = ADVICE[call];
    return new LeftoverError(new DkvError("MALFORMED", text, { advice }));
  }
}
