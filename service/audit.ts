/**
 * The audit log. Each line names an action, its user, the user's address and the result. No line
 * contains passwords, tokens or values.
 *
 * Every successful action of an administrator gets a line. Clients can cause all other events at
 * any rate, so these lines are limited twice. Each kind of event has its own rate, so that wrong
 * passwords can't hide a delete. Within a kind, each source has a lower rate, so that one client
 * can't hide another. Each order of magnitude of a change is a kind of its own, so that small
 * deletes can't hide a large delete. The events above a rate are counted, and reported with their
 * source.
 *
 * A _source_ is a user at one IP address, with one database and one result. For each kind, a source
 * gets 60 lines at once, and then one per second. All sources together get 300, and then five per
 * second, and as many again for failures. Changes of more than 100, 1,000, 10,000 and 100,000 keys
 * each have these limits anew. The events without a line are reported every ten seconds and when
 * the node stops, for up to 100 sources of each kind.
 *
 * @module
 */

import { withoutPort } from "../base/call.ts";
import { DkvError } from "../base/errors.ts";
import type { LogFields } from "../base/monitoring/log.ts";
import { TokenBucket } from "../base/resources/token_bucket.ts";
import type { Clock } from "../base/time/clock.ts";
import { printableKey } from "../store/validate.ts";
import type { PlainUserChange } from "./passwords.ts";
import { namesOf, type Requester, type RequesterNames } from "./requester.ts";

const LINES_PER_SOURCE = { perSecond: 1, burst: 60 };
const LINES_PER_KIND = { perSecond: 5, burst: 300 };
/** Further sources of a kind count as one source without a name. */
const SOURCES_PER_KIND_MAX = 100;
/** Changes of more keys or messages than each of these numbers have their own limit. */
const SIZES = [100, 1000, 10_000, 100_000];
const TICKS_PER_FLUSH = 10;
/** The fields of a change of the users that may appear in the log. Others may be secret. */
const NAMES: readonly string[] = ["user", "role", "database"];

/** Writes one line to the node's log. */
type AuditLog = (text: string, fields: LogFields) => void;

export type AuditKind =
  | "administer"
  | "log in"
  | "use access token"
  | "delete range"
  | "delete all keys"
  | "delete bookkeeping"
  | "delete by index"
  | "delete messages"
  | "drop index"
  | "erase tenant"
  | "revert";

export interface AuditEvent extends RequesterNames {
  readonly kind: AuditKind;
  /** The text of the line. Default: the kind. */
  readonly action?: string;
  readonly database?: string | undefined;
  /** `done`, or the code of the error. */
  readonly result: string;
  /** How many keys or messages have changed. */
  readonly changed?: number | undefined;
  /** For a delete in batches: the keys in its range, and the revision before its first batch. */
  readonly keys?: number | undefined;
  readonly revision?: number | undefined;
}

type Administrator = Requester & Pick<AuditEvent, "database">;

export class Audit {
  readonly #log: AuditLog;
  readonly #clock: Pick<Clock, "nowMs">;
  /** The failures of a kind have their own limit, because failing needs no permission. */
  readonly #limits = new Map<string, LineLimit>();
  #ticks = 0;

  constructor(log: AuditLog, nowMs: () => number = () => performance.now()) {
    this.#log = log;
    this.#clock = { nowMs };
  }

  /** Runs an action of an administrator, and logs its outcome. */
  async run<T>(
    action: string,
    requester: Administrator,
    run: () => Promise<T>,
  ): Promise<T> {
    const result = await this.check(action, requester, run);
    this.done(action, requester);
    return result;
  }

  /** Runs a step of an administrator's action, and logs only a failure. */
  async check<T>(
    action: string,
    requester: Administrator,
    run: () => Promise<T>,
  ): Promise<T> {
    try {
      return await run();
    } catch (error) {
      const result = resultOfError(error);
      this.record({ ...eventOf(action, requester), result });
      throw error;
    }
  }

  /** Logs that an action of an administrator has succeeded. */
  done(action: string, requester: Administrator): void {
    this.#write({ ...eventOf(action, requester), result: "done" });
  }

  /** Logs an event, or only counts it if there are too many. */
  record(event: AuditEvent): void {
    const limit = this.#limits.getOrInsertComputed(
      limitNameOf(event),
      () => new LineLimit(this.#clock),
    );
    if (limit.admit(event)) this.#write(event);
  }

  /** Call about once per second. */
  tick(): void {
    if (++this.#ticks % TICKS_PER_FLUSH === 0) this.flush();
  }

  /** Logs how many events got no line. Call it before the node ends. */
  flush(): void {
    for (const [kind, limit] of this.#limits) {
      for (const { skipped, fields } of limit.takeSkipped()) {
        this.#log(`audit: ${skipped} more of: ${kind}`, fields);
      }
    }
  }

  #write(event: AuditEvent): void {
    const { kind, action = kind, user, from, via, database, result, changed } =
      event;
    const size = event.keys === undefined
      ? { changed }
      : { keys: event.keys, revision: event.revision };
    // Clients choose the names in an action, and a name must not look like the field `user=root`.
    const text = action.replaceAll("=", "\\x3d");
    this.#log(`audit: ${text}`, { user, from, via, database, result, ...size });
  }
}

function eventOf(
  action: string,
  requester: Administrator,
): Omit<AuditEvent, "result"> {
  const { database } = requester;
  return { kind: "administer", action, database, ...namesOf(requester) };
}

/** Events with the same name share a limit. */
function limitNameOf(
  { kind, result, changed = 0, keys = changed }: AuditEvent,
): string {
  const name = result === "done" ? kind : `failed ${kind}`;
  const size = SIZES.findLast((size) => keys > size);
  return size === undefined ? name : `${name}, each above ${size}`;
}

/** The events of a kind that have the same user, IP address, database and result. */
interface Source {
  readonly fields: LogFields;
  readonly lines: TokenBucket;
  /** How many events got no line since the last report. */
  skipped: number;
}

/** Limits the lines for one kind of event. */
class LineLimit {
  readonly #clock: Pick<Clock, "nowMs">;
  readonly #lines: TokenBucket;
  readonly #sources = new Map<string, Source>();

  constructor(clock: Pick<Clock, "nowMs">) {
    this.#clock = clock;
    this.#lines = new TokenBucket(clock, LINES_PER_KIND);
  }

  /** True if the event may have a line. Otherwise, it counts the event as skipped. */
  admit(event: AuditEvent): boolean {
    const source = this.#sourceOf(event);
    const mayLog = source.lines.tryTake() && this.#lines.tryTake();
    if (!mayLog) source.skipped++;
    return mayLog;
  }

  /** Returns the sources with skipped events and resets their counts. Forgets quiet sources. */
  takeSkipped(): Source[] {
    const found = [];
    for (const [id, source] of this.#sources) {
      if (source.skipped > 0) found.push({ ...source });
      source.skipped = 0;
      if (source.lines.tokens >= LINES_PER_SOURCE.burst) {
        this.#sources.delete(id);
      }
    }
    return found;
  }

  #sourceOf({ user, from, database, result }: AuditEvent): Source {
    const fields = { user, from: withoutPort(from), database, result };
    const id = JSON.stringify(fields);
    const hasRoom = this.#sources.has(id) ||
      this.#sources.size < SOURCES_PER_KIND_MAX;
    return this.#sources.getOrInsertComputed(hasRoom ? id : "", () => ({
      fields: hasRoom ? fields : {},
      lines: new TokenBucket(this.#clock, LINES_PER_SOURCE),
      skipped: 0,
    }));
  }
}

/** Only the code of an error is logged, because its message may quote a value. */
export function resultOfError(error: unknown): string {
  return error instanceof DkvError ? error.code : "failed";
}

/** Describes a change without its secrets. */
export function describeChange(change: PlainUserChange): string {
  const fields = "access" in change ? { ...change, ...change.access } : change;
  const names = Object.entries(fields).flatMap(([field, name]) =>
    NAMES.includes(field) && typeof name === "string"
      ? [`${field} ${printableKey(name)}`]
      : []
  );
  return [change.type, ...names].join(" ");
}
