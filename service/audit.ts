/**
 * Logs what administrators do: who, from which address, what, and whether it succeeded. It never
 * logs passwords, keys or values. Anyone can fail any number of times, so only some failures are
 * logged.
 *
 * @module
 */

import { TokenBucket } from "../base/token_bucket.ts";
import { DkvError } from "../base/errors.ts";
import { type Caller, isUnverified } from "../store/caller.ts";
import type { PlainUserChange } from "./passwords.ts";
import { fromName } from "./names.ts";
import type { CallOptions } from "./admission.ts";
import { printable } from "../store/validate.ts";

const LOGGED_FAILURES = { perSecond: 1, burst: 60 };
/** The fields of a change of the users that may appear in the log. Others may be secret. */
const NAMES: readonly string[] = ["user", "role", "database"];

/** Writes one line to the node's log. */
type AuditLog = (text: string, fields: Record<string, string>) => void;

export class Audit {
  readonly #log: AuditLog;
  readonly #failures: TokenBucket;
  /** How many failures were left out of the log since the last failure that was logged. */
  #skipped = 0;

  constructor(log: AuditLog, nowMs: () => number = () => performance.now()) {
    this.#log = log;
    this.#failures = new TokenBucket({ nowMs }, LOGGED_FAILURES);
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
    const mayLog = this.#failures.tryTake();
    if (mayLog && this.#skipped > 0) {
      this.#log(`audit: ${this.#skipped} more actions failed`, {});
    }
    this.#skipped = mayLog ? 0 : this.#skipped + 1;
    return mayLog;
  }
}

function nameOf(caller: Caller): string {
  if (isUnverified(caller)) return "anonymous";
  return caller.type === "user" ? fromName(caller.name) : caller.type;
}

/** Describes a change without its secrets. */
export function describeChange(change: PlainUserChange): string {
  const fields = "access" in change ? { ...change, ...change.access } : change;
  const names = Object.entries(fields).flatMap(([field, name]) =>
    NAMES.includes(field) && typeof name === "string"
      ? [`${field} ${printable(name)}`]
      : []
  );
  return [change.type, ...names].join(" ");
}
