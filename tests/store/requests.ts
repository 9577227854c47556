/**
 * Builds requests, and applies them to a store as a log entry would.
 *
 * @module
 */

import type { Applied, Store } from "../../store.ts";
import { ANONYMOUS } from "../../store/caller.ts";
import type {
  ModifyOperation,
  Operation,
  Request,
  WriteId,
} from "../../store/command.ts";

/** The options of a read inside a transaction. */
export const CURRENT = { revision: 0, serializable: false } as const;

export function bytes(text: string): Uint8Array {
  return Uint8Array.from(text, (character) => character.charCodeAt(0));
}

export function put(key: string, value = "v", lease = 0n): Request & Operation {
  return {
    type: "put",
    key,
    value: bytes(value),
    lease,
    returnPrevious: false,
  };
}

export function del(key: string): Request & Operation {
  return {
    type: "delete",
    range: { start: key, end: key + "\0" },
    returnPrevious: false,
  };
}

export function atomic(
  key: string,
  operand: string,
  options: Partial<ModifyOperation> = {},
): ModifyOperation {
  return {
    type: "modify",
    key,
    function: "add",
    encoding: "decimal",
    operand: bytes(operand),
    returnPrevious: false,
    ...options,
  };
}

export function transact(...then: Operation[]): Request {
  return { type: "transact", compares: [], then, else: [] };
}

/** Applies the next log entry, with requests of an anonymous client. `timeMs` is both the log time and the time of day. */
export function applyEntry(
  store: Store,
  requests: readonly (Request | [WriteId, Request])[],
  timeMs = 0,
): Applied {
  const commands = requests.map((one, id) => {
    const [writeId, request] = Array.isArray(one) ? one : [null, one];
    return { origin: 1, id, caller: ANONYMOUS, writeId, request };
  });
  const index = store.appliedIndex + 1;
  return store.apply({
    index,
    term: 1,
    batch: { timeMs, wallTimeMs: timeMs, commands },
  });
}
