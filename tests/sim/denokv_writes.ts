/**
 * The atomic writes that simulated Deno KV clients make, and the checks of conditional increments.
 * These writes have no id, so they are never retried.
 *
 * @module
 */

import type { AtomicWriteRequest } from "../../store/command.ts";
import type { Entry } from "../../proto/generated/kvstore.ts";
import { entryKey } from "../../proto/formats/denokv_keys.ts";
import {
  decodeStoredValue,
  type DenoKvValue,
  fromDenoKvNumber,
  toVersionstamp,
} from "../../proto/formats/denokv_value.ts";
import type { Mutation } from "../../proto/generated/entry.ts";
import { textOf } from "./checks/states.ts";
import type { Operation } from "./history.ts";
import type { Oracle } from "./oracle.ts";
import type { Random } from "./random.ts";
import { DENO_KV_DATABASE as DATABASE } from "../store/users/permission_model.ts";
import { must } from "./violation.ts";

/** A counter that is only incremented, each time with a check. */
const COUNT = "count";
const EMPTY: Uint8Array = new Uint8Array(0);

/** The store's key of the counter. */
export const COUNT_KEY = entryKey(DATABASE, COUNT);

/**
 * Writes the next number, on condition that the entry is unchanged. `name` is unique for each
 * attempt.
 */
export function countUp(
  entry: Entry | undefined,
  name: string,
): AtomicWriteRequest {
  const next = entry === undefined ? 1 : numberIn(entry.value) + 1;
  const text = new TextEncoder().encode(`${next} ${name}`);
  const value = { encoding: "bytes", data: text } as const;
  const versionstamp = entry === undefined
    ? ""
    : toVersionstamp(entry.modRevision);
  return {
    type: "atomicWrite",
    database: DATABASE,
    checks: [{ key: COUNT, versionstamp }],
    mutations: [{ type: "set", key: COUNT, value, expireAtMs: 0 }],
  };
}

/** Up to four random changes of a few keys. Zero changes make an empty commit. */
export function anyWrite(random: Random, nowMs: number): AtomicWriteRequest {
  const mutations = Array.from({ length: random.below(5) }, (): Mutation => {
    const key = `m${random.below(4)}`;
    const value: DenoKvValue = fromDenoKvNumber({
      type: "u64",
      value: BigInt(random.below(1000)),
    });
    const expireAtMs = random.chance(500) ? 0 : nowMs + random.between(1, 3000);
    const type = random.pick(
      [
        "set",
        "setSuffixed",
        "delete",
        "sum",
        "sum",
        "min",
        "max",
        "text",
      ] as const,
    );
    switch (type) {
      case "set":
      case "setSuffixed":
        return { type, key, value, expireAtMs };
      case "text":
        // A value that can't be incremented.
        return {
          type: "set",
          key,
          value: { encoding: "bytes", data: Uint8Array.of(1) },
          expireAtMs,
        };
      case "delete":
        return { type, key };
      case "sum":
        return { type, key, value, min: EMPTY, max: EMPTY, clamp: false };
      case "min":
      case "max":
        return { type, key, value };
    }
  });
  return {
    type: "atomicWrite",
    database: DATABASE,
    checks: [],
    mutations,
  };
}

/** The value that an operation writes to the counter; null for other operations. */
function countOf({ request }: Operation): string | null {
  if (request?.type !== "atomicWrite") return null;
  const [mutation] = request.mutations;
  const isCount = request.checks.length === 1 && mutation?.type === "set" &&
    mutation.key === COUNT;
  return isCount ? textOf(mutation.value.data) : null;
}

/**
 * Each number must be written exactly once, successful increments must be in real-time order, and
 * failed ones must have no effect.
 */
export function checkCounts(
  operations: readonly Operation[],
  oracle: Oracle,
): void {
  const written = new Map<string, number>();
  for (const { key, entry, revision } of oracle.model.events) {
    if (key !== COUNT_KEY || entry === null) continue;
    const text = textOf(decodeStoredValue(entry.value).data);
    must(
      Number(text.split(" ")[0]) === written.size + 1 && !written.has(text),
      "each number written once",
      () =>
        `"${text}" at revision ${revision}, after ${written.size} other numbers`,
    );
    written.set(text, revision);
  }
  const reported: { number: number; operation: Operation }[] = [];
  for (const operation of operations) {
    const text = countOf(operation);
    if (text === null) continue;
    const { outcome, result, client } = operation;
    const isOpen = outcome === "unknown" || outcome === "open";
    if (isOpen) continue;
    const isDone = result?.type === "atomicWrite" &&
      result.failedChecks.length === 0;
    const revision = isDone ? result.revision : undefined;
    must(
      written.get(text) === revision,
      "increments match their responses",
      () =>
        `${client} got ${outcome}, revision ${revision}, for "${text}"; its revision is ` +
        `${written.get(text)}`,
    );
    if (isDone) reported.push({ number: parseInt(text), operation });
  }
  reported.sort((a, b) => a.number - b.number);
  let lastCall = 0;
  for (const { number, operation } of reported) {
    must(
      operation.return > lastCall,
      "increments in real-time order",
      () =>
        `${operation.client} wrote ${number} before a lower number was requested`,
    );
    lastCall = Math.max(lastCall, operation.call);
  }
}

function numberIn(value: Uint8Array): number {
  return parseInt(textOf(decodeStoredValue(value).data));
}
