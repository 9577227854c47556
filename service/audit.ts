/**
 * Logs what administrators do: who, from which address, what, and whether it succeeded. It never logs
 * passwords, keys or values. Anyone can fail any number of times, so only some failures are logged.
 *
 * @module
 */

import { DkvError } from "../base/errors.ts";
import type { Caller } from "../store/caller.ts";
import type { PlainUserChange } from "../store/user_change.ts";
import type { CallOptions } from "./admission.ts";
import { printable } from "../group/validate.ts";

const FAILURES_PER_MINUTE = 60;
const MINUTE_MS = 60_000;
/** The fields of changes that are logged. */
const NAMES: readonly string[] = ["user", "role", "database"];

/** Takes a line and its fields. */
export type AuditLog = (
  text: string,
  fields: Readonly<Record<string, string>>,
) => void;

export class Audit {
  readonly #log: AuditLog;
  readonly #nowMs: () => number;
  /** Since `#minuteMs`. */
  #failures = 0;
  #minuteMs = -Infinity;

  constructor(log: AuditLog, nowMs: () => number = () => performance.now()) {
    this.#log = log;
    this.#nowMs = nowMs;
  }

  /** Runs an action and logs its outcome. */
  async run<T>(
    action: string,
    { caller, reader }: Pick<CallOptions, "caller" | "reader">,
    run: () => Promise<T>,
  ): Promise<T> {
    const log = (result: string) => {
      const from = reader?.getPeer?.() ?? "this node";
      this.#log(`audit: ${action}`, { user: nameOf(caller), from, result });
    };
    try {
      const result = await run();
      log("done");
      return result;
    } catch (error) {
      if (this.#mayLogFailure()) {
        log(error instanceof DkvError ? error.code : "failed");
      }
      throw error;
    }
  }

  #mayLogFailure(): boolean {
    const nowMs = this.#nowMs();
    if (nowMs - this.#minuteMs >= MINUTE_MS) {
      const skipped = this.#failures - FAILURES_PER_MINUTE;
      if (skipped > 0) this.#log(`audit: ${skipped} more actions failed`, {});
      this.#minuteMs = nowMs;
      this.#failures = 0;
    }
    return ++this.#failures <= FAILURES_PER_MINUTE;
  }
}

function nameOf(caller: Caller): string {
  if (caller.type !== "user") return caller.type;
  return new TextDecoder().decode(
    Uint8Array.from(caller.name, (unit) => unit.charCodeAt(0)),
  );
}

/** Describes a change without its secrets. */
export function describeChange(change: PlainUserChange): string {
  const names = Object.entries(change).flatMap(([field, name]) =>
    NAMES.includes(field) ? [`${field} ${printable(name)}`] : []
  );
  return [change.type, ...names].join(" ");
}
