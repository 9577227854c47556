/**
 * Reads a value, passes it to a function of the program, and writes the result unless the key has
 * changed meanwhile. After such a conflict, it starts over.
 *
 * ```text
 *   get ─▶ change ─▶ compare and write ─▶ done
 *    ▲       ▲              │ conflict
 *    │       └──────────────┤ with the value that the failed write has read
 *    └──── other calls ◀────┘ of this client go first (`contenders.ts`)
 * ```
 *
 * Each update has its own requests, and calls its function itself. So the function runs in the
 * async context of its caller, and only ever gets a value that the store has held.
 *
 * An update has no place in the order of calls. Its function may hang or call the client, so later
 * calls could only wait for it with a timer, and the order would depend on that timer.
 *
 * @module
 */

import { isBytes } from "../base/is_bytes.ts";
import { type CallOptions, checkBytes } from "./arguments.ts";
import { describeKey, type Key, nameOf, toBytes, type Value } from "./keys.ts";
import type { Operation, Transaction } from "./operation.ts";
import type { Requests } from "./requests.ts";
import type { Entry } from "./result.ts";
import { Deadline } from "./transport/deadline.ts";

/**
 * Computes the new value of a key from the current value, which is null if the key doesn't exist.
 */
export type Updater = (current: Uint8Array | null) => Value | Promise<Value>;

/**
 * Runs an update until it succeeds. Without `timeoutMs`, the timeout of the client limits each
 * request, but not the whole update. Otherwise, the last of many updates of a busy key would fail
 * although the cluster is healthy.
 *
 * @internal
 */
export async function update(
  requests: Requests,
  key: Key,
  { change, ...limits }: CallOptions & { change: Updater },
): Promise<Uint8Array> {
  // Copies a binary key, because the program may reuse its buffer while the update runs.
  if (typeof key !== "string") key = new Uint8Array(key);
  const deadline = new Deadline(limits);
  const contender = requests.contender(deadline);
  try {
    let old = await requests.get(key, deadline.left());
    while (true) {
      const value = await changed(old, { change, deadline });
      const startMs = performance.now();
      const { succeeded, results: [read] } = await requests.transact(
        compareAndWrite(key, { old, value }),
        deadline.left(),
      );
      if (succeeded) return value;
      const name = nameOf(requests.prefix.key(key));
      deadline.noteConflict(startMs, describeKey(name));
      const hasWaited = await contender.waitForOthers({ keys: [name] });
      // The failed write has read the current entry, which saves a get unless the update has waited
      // since. That gives the loser of a conflict a head start: otherwise, another client that
      // updates the key without a break could win every time.
      old = !hasWaited && read?.type === "get"
        ? read.entry
        : await requests.get(key, deadline.left());
    }
  } finally {
    contender.leave();
  }
}

/** Calls the program's function. Returns a copy of its result, since it may reuse its buffer. */
async function changed(
  old: Entry | null,
  { change, deadline }: { change: Updater; deadline: Deadline },
): Promise<Uint8Array> {
  let value = change(old?.value ?? null);
  // Only an asynchronous function is raced against the deadline. A synchronous function can't be
  // interrupted, and usually costs less than the race.
  if (typeof value !== "string" && !isBytes(value)) {
    value = await deadline.wait(Promise.resolve(value));
  }
  checkBytes("The result of change", value);
  return new Uint8Array(toBytes(value));
}

/**
 * The transaction that writes `value` if the key is still as in `old`, and else reads the key.
 *
 * @internal
 */
export function compareAndWrite(
  key: Key,
  { old, value }: { old: Entry | null; value: Value },
): Transaction {
  const { modRevision = 0, lease = 0n } = old ?? {};
  // `set` keeps the TTL or lease that the key has at the time of the write. A put with the old
  // lease could undo a renewal of the TTL, because a renewal doesn't change `modRevision`.
  const write: Operation = lease === 0n
    ? { type: "put", key, value }
    : { type: "modify", function: "set", key, operand: value };
  return {
    compares: [{ key, modRevision }],
    then: [write],
    else: [{ type: "get", key }],
  };
}
