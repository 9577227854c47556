/**
 * The records of a torture run, written as JSON lines: requests and responses, watch events,
 * faults, and the history on each node. `worker.ts` and `round.ts` write them, and `checker.ts`
 * reads them.
 *
 * ```text
 *   round ▸ call … return … call … events … fault … ▸ history (of each node) ▸ final
 * ```
 *
 * Times are in milliseconds of the harness's clock. Times of workers are converted. Because the
 * difference between the clocks is uncertain, calls get the earliest possible time and returns the
 * latest.
 *
 * @module
 */

import { unreachable } from "../../base/errors.ts";
import type { Entry } from "../../client/client.ts";

/** The prefix of all keys that clients write and watch. */
export const ROOT = "t/";
/** The prefix of keys that are put, deleted, and compared and set. */
export const REGISTERS = `${ROOT}r/`;
/** The prefix of accounts: `t/b/EPOCH/NUMBER`. */
export const BANKS = `${ROOT}b/`;
/** The prefix of keys that are only put, so that their version counts the writes. */
export const COUNTERS = `${ROOT}c/`;
/** The counters of a round: one for puts, one for puts with a comparison. */
export const COUNTER_KEYS = [`${COUNTERS}puts`, `${COUNTERS}sets`] as const;
/**
 * The prefix of the numbers that clients increment, one for each client. It is outside of
 * {@linkcode ROOT}, because the checks of the history need a unique value for each write.
 */
export const SUMS = "sums/";
/** The last key written under each of the prefixes. It completes the watches of that prefix. */
export const END = "end";

/** An operation of a client. Every write of a run has a unique value. */
export type Request =
  | { readonly type: "get"; readonly key: string }
  | { readonly type: "put"; readonly key: string; readonly value: string }
  | { readonly type: "delete"; readonly key: string }
  /** Puts `value` if the key has the value `expected`. "" means that the key doesn't exist. */
  | {
    readonly type: "compareAndSet";
    readonly key: string;
    readonly expected: string;
    readonly value: string;
  }
  /** Puts `value` if the key was last changed at `modRevision`. */
  | {
    readonly type: "increment";
    readonly key: string;
    readonly modRevision: number;
    readonly value: string;
  }
  /** Lets the store add 1 to a number that only this client changes. */
  | { readonly type: "add"; readonly sum: string }
  /** Reads all accounts of a bank, in one transaction or as a list. */
  | {
    readonly type: "balances";
    readonly bank: string;
    readonly list: boolean;
  }
  /** Writes two accounts if they haven't changed since they were read. */
  | {
    readonly type: "transfer";
    readonly bank: string;
    readonly accounts: readonly [number, number];
    /** The revisions that were read. */
    readonly modRevisions: readonly [number, number];
    readonly values: readonly [string, string];
  }
  /** Puts several keys in one unconditional transaction. */
  | {
    readonly type: "mark";
    readonly keys: readonly string[];
    readonly value: string;
  };

/** An account as it was read. Revision 0 and "" if it has never been written. */
export type Account = readonly [value: string, modRevision: number];

/**
 * The result of an operation. If it changed nothing, `revision` is the store's current revision.
 */
export type Response =
  | {
    readonly type: "got";
    /** "" if the key doesn't exist. */
    readonly value: string;
    readonly modRevision: number;
  }
  | {
    readonly type: "put";
    readonly revision: number;
    readonly version: number;
    /** The replaced value, if requested. "" if the key didn't exist. */
    readonly previous?: string;
  }
  | {
    readonly type: "deleted";
    readonly revision: number;
    readonly deleted: number;
    readonly previous: string;
  }
  | {
    readonly type: "compared";
    readonly revision: number;
    readonly succeeded: boolean;
    /** The new version of the key. 0 if the comparison failed. */
    readonly version: number;
  }
  | { readonly type: "added"; readonly value: number }
  | {
    readonly type: "balances";
    /** 0 if the response doesn't include it. */
    readonly revision: number;
    readonly accounts: readonly Account[];
  }
  | {
    readonly type: "transferred";
    readonly revision: number;
    readonly succeeded: boolean;
    /** If the comparison failed, all accounts of the bank. */
    readonly accounts: readonly Account[];
  };

/** How an operation ended. */
export type Outcome =
  | { readonly type: "ok"; readonly response: Response }
  /** A failed operation had no effect. An unknown one may have taken effect, or may still do so. */
  | {
    readonly type: "failed" | "unknown";
    readonly code: string;
    readonly message: string;
  };

/** A watch event. After a delete, the value is null and the version is 0. */
export type Event = readonly [
  revision: number,
  key: string,
  value: string | null,
  version: number,
];

/**
 * A record that a worker writes, with its own times. The file has the same records, converted and
 * with the worker's database.
 */
export type WorkerRecord =
  | {
    readonly t: "call";
    /** The id of the operation, unique in a run. */
    readonly op: string;
    readonly at: number;
    readonly request: Request;
  }
  | {
    readonly t: "return";
    readonly op: string;
    readonly at: number;
    readonly outcome: Outcome;
  }
  /** A watch has started. It delivers events from revision `from` on. */
  | {
    readonly t: "watch";
    readonly watch: string;
    readonly prefix: string;
    readonly from: number;
  }
  | {
    readonly t: "events";
    readonly watch: string;
    readonly events: readonly Event[];
  }
  | {
    readonly t: "watchEnded";
    readonly watch: string;
    readonly error: string;
  };

/** A record in the file. The records of a database are checked together. */
export type TortureRecord =
  | WorkerRecord & { readonly database: string }
  | { readonly t: "run"; readonly seed: number; readonly seconds: number }
  | {
    readonly t: "round";
    readonly round: number;
    readonly nodes: number;
    readonly databases: readonly string[];
    readonly settings: object;
  }
  /** A client process was killed. Its operations and watches are incomplete. */
  | { readonly t: "killed"; readonly worker: string }
  | {
    readonly t: "fault";
    readonly at: number;
    readonly kind: string;
    readonly text: string;
  }
  /** A line of output of a node. */
  | {
    readonly t: "line";
    readonly at: number;
    readonly node: string;
    readonly text: string;
  }
  /** A part of a node's history of all keys under {@linkcode ROOT}. */
  | {
    readonly t: "history";
    readonly database: string;
    readonly node: string;
    readonly events: readonly Event[];
  }
  /** The final state of a key on a node. */
  | {
    readonly t: "final";
    readonly database: string;
    readonly node: string;
    readonly key: string;
    readonly value: string;
    readonly version: number;
  }
  /** A violation found while the round was running. */
  | { readonly t: "violation"; readonly check: string; readonly text: string };

/** The record of a change that a watch has delivered. */
export function eventOf(
  { revision, key, entry }: {
    revision: number;
    key: string;
    entry: Entry | null;
  },
): Event {
  return [revision, key, entry?.text() ?? null, entry?.version ?? 0];
}

/** Returns the worker of an operation or watch: `r0w2.1-17` → `r0w2`. */
export function workerOf(name: string): string {
  return name.slice(0, name.indexOf("."));
}

/** Returns the client of an operation: `r0w2.1-17` → `r0w2.1`. */
export function clientOf(op: string): string {
  return op.slice(0, op.lastIndexOf("-"));
}

/** Returns the keys and values that a request adds to the history if it takes effect. */
export function writesOf(
  request: Request,
): readonly { readonly key: string; readonly value: string | null }[] {
  switch (request.type) {
    case "get":
    case "balances":
    case "add":
      return [];
    case "put":
    case "compareAndSet":
    case "increment":
      return [{ key: request.key, value: request.value }];
    case "delete":
      return [{ key: request.key, value: null }];
    case "transfer":
      return request.accounts.map((account, at) => ({
        key: accountKey(request.bank, account),
        value: request.values[at]!,
      }));
    case "mark":
      return request.keys.map((key) => ({ key, value: request.value }));
    default:
      unreachable(request);
  }
}

/** The number of accounts of a bank. */
export const ACCOUNTS = 5;

/** The balance of an account that has never been written. */
export const FIRST_BALANCE = 100;

export function accountKey(bank: string, account: number): string {
  return `${BANKS}${bank}/${account}`;
}

/** Returns the balance in the value of an account, such as `75 r0w1.2-33`. */
export function balanceOf(value: string): number {
  return value === "" ? FIRST_BALANCE : Number(value.split(" ")[0]);
}
