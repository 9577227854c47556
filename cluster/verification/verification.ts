/**
 * Verifies all files of a node regularly, so that damage in data that nobody reads is found while
 * other copies exist. A pass reads the file of each replica, then checks each key index
 * (`key_checks.ts`), and then reads the journal. It wakes no idle replica
 * (`../replicas/dormancy.ts`).
 *
 * A start verifies the same files, and counts as the first pass. So the node needn't remember its
 * passes, however often it restarts.
 *
 * A worker reads one file at a time, and pauses so that it works for 2% of the time. Such a share
 * suits every disk, and needs no setting. But SQLite checks the structure of a file in one
 * statement, which doesn't pause, and holds up the checkpoints. So the write-ahead log grows by all
 * writes of that time, and a start after a crash must read that log.
 *
 * Two limits remain. A pass doesn't notice damage on the disk while the operating system has an
 * intact page in its cache. And a leader that meets damage while it makes a snapshot, before a pass
 * has found the damage, stops its replica at once.
 *
 * @module
 */

import type { Settings } from "../../base/config.ts";
import { hasCode } from "../../base/errors.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { Cancel, Clock } from "../../base/time/clock.ts";

/** The verification is overdue when the last complete pass began this many intervals ago. */
const OVERDUE_INTERVALS = 2;
/** How often the node checks whether the repair of a damaged file has become possible. */
const REPAIR_CHECK_MS = 5000;

/** The file of a replica, its key index, or the journal. */
export interface VerifiedFile {
  /** The same in every pass. */
  readonly name: string;
  /** Reads the file at a bounded rate. Calls `done` later, with the error or null. */
  verify(done: (error: unknown) => void): Cancel;
  /** True if the file is closed, or if a snapshot is about to replace it. */
  isObsolete(): boolean;
  /** True if every group keeps its majority after {@linkcode fail}. */
  isDispensable(): boolean;
  /** A replica with a damaged file can't send snapshots, so it must leave leading to another. */
  setDamaged?(isDamaged: boolean): void;
  /** Stops the replica or the node that uses the file. */
  fail(error: unknown): void;
}

export interface VerificationOptions {
  readonly settings: Pick<Settings, "verifyIntervalMs">;
  readonly clock: Pick<Clock, "nowMs" | "wallMs">;
  /** The files in use. A file that is opened later is verified at that time. */
  readonly files: () => VerifiedFile[];
  /** The key indexes that have failed a check, in a pass or not. They need no second reading. */
  readonly failedChecks: () => Damage[];
  /** True while a replica is being opened, or is verified for the first time. */
  readonly isOpening: () => boolean;
  /** True while no other node would stop a replica: see `repair_turns.ts`. */
  readonly hasRepairTurn: () => boolean;
  readonly logger: Pick<Logger, "info" | "warn" | "error">;
}

export interface VerificationState {
  /** The Unix time at which the last complete pass began; 0 before the end of the first pass. */
  readonly verifiedAtMs: number;
  readonly isOverdue: boolean;
  /** The names of the damaged files that are still in use. */
  readonly damaged: readonly string[];
}

/** A time by the monotonic clock, and as Unix time. */
interface Moment {
  readonly nowMs: number;
  readonly wallMs: number;
}

export interface Damage {
  readonly file: VerifiedFile;
  readonly error: Error;
}

interface Pass {
  readonly began: Moment;
  readonly waiting: VerifiedFile[];
  reading: { readonly file: VerifiedFile; readonly cancel: Cancel } | null;
  /** The damage that waits for this node's turn. The pass doesn't end before that turn. */
  found: Damage[];
  /** True if a file could not be read, for a reason that says nothing about the file. */
  hasGap: boolean;
}

export class Verification {
  readonly #options: VerificationOptions;
  readonly #started: Moment;
  /** When the last complete pass began. */
  #verified: Moment | null = null;
  #pass: Pass | null = null;
  #dueMs: number;
  #repairCheckMs = 0;
  /** The damaged files that are still in use, by name. */
  readonly #damaged = new Map<string, VerifiedFile>();

  constructor(options: VerificationOptions) {
    this.#options = options;
    this.#started = this.#now;
    this.#dueMs = this.#started.nowMs + options.settings.verifyIntervalMs;
  }

  get state(): VerificationState {
    const { clock, settings, failedChecks } = this.#options;
    const ageMs = clock.nowMs() - (this.#verified ?? this.#started).nowMs;
    return {
      verifiedAtMs: this.#verified?.wallMs ?? 0,
      isOverdue: ageMs > OVERDUE_INTERVALS * settings.verifyIntervalMs,
      damaged: [
        ...this.#damaged.keys(),
        ...failedChecks().map(({ file }) => file.name),
      ],
    };
  }

  /** Makes a pass begin now, or right after the pass that is running. */
  request(): void {
    this.#dueMs = -Infinity;
  }

  /** Call on every tick. At most one file begins in a tick. */
  tick(): void {
    const { clock, isOpening, failedChecks, hasRepairTurn } = this.#options;
    if (this.#verified === null && !isOpening()) this.#verified = this.#started;
    if (this.#damaged.size > 0) this.#reviewDamage();
    if (this.#pass !== null) this.#continue(this.#pass);
    else if (clock.nowMs() >= this.#dueMs) this.#begin();
    for (const { file, error } of failedChecks()) {
      const mayRepair = !file.isObsolete() && file.isDispensable();
      if (mayRepair && hasRepairTurn()) file.fail(error);
    }
  }

  /** Gives up the running pass. */
  halt(): void {
    this.#pass?.reading?.cancel();
    this.#pass = null;
  }

  get #now(): Moment {
    const { clock } = this.#options;
    return { nowMs: clock.nowMs(), wallMs: Math.floor(clock.wallMs()) };
  }

  /**
   * Asks for a pass once a damaged file can be repaired. The file is read again first, because the
   * node may have deleted the damaged part meanwhile.
   */
  #reviewDamage(): void {
    const nowMs = this.#options.clock.nowMs();
    if (nowMs < this.#repairCheckMs) return;
    this.#repairCheckMs = nowMs + REPAIR_CHECK_MS;
    for (const file of this.#damaged.values()) {
      if (file.isObsolete()) this.#forget(file);
      else if (this.#pass === null && file.isDispensable()) this.request();
    }
  }

  #begin(): void {
    const { files, settings } = this.#options;
    const began = this.#now;
    const others = files().filter(({ name }) => !this.#damaged.has(name));
    const waiting = [...this.#damaged.values(), ...others];
    this.#dueMs = began.nowMs + settings.verifyIntervalMs;
    this.#pass = { began, waiting, reading: null, found: [], hasGap: false };
  }

  #continue(pass: Pass): void {
    pass.found = pass.found.filter((damage) => !this.#tryToSettle(damage));
    if (this.#pass === null) return; // The repair has stopped the node.
    // Stop reading an obsolete file. The reader would hold up the snapshot that replaces the file,
    // or keep the space of a deleted file in use.
    if (pass.reading?.file.isObsolete()) {
      pass.reading.cancel();
      pass.reading = null;
    }
    if (pass.reading !== null) return;
    const file = pass.waiting.shift();
    if (file === undefined && pass.found.length === 0) return this.#end(pass);
    if (file === undefined || file.isObsolete()) return;
    const cancel = file.verify((error) => {
      pass.reading = null;
      if (!file.isObsolete()) this.#onResult(file, { error, pass });
    });
    pass.reading = { file, cancel };
  }

  #onResult(
    file: VerifiedFile,
    { error, pass }: { error: unknown; pass: Pass },
  ): void {
    const { logger } = this.#options;
    const isDamage = hasCode(error, "DATA_CORRUPT") ||
      hasCode(error, "DISK_FAILED");
    if (error === null) this.#forget(file);
    else if (!isDamage) {
      pass.hasGap = true;
      logger.warn(`${file.name} was not verified`, { reason: String(error) });
    } else {
      file.setDamaged?.(true);
      pass.found.push({ file, error: error as Error });
    }
  }

  /**
   * Begins the repair of a file, or keeps the file in use. False if the repair must await a turn.
   *
   * The repair of a file begins by stopping its replica, or the whole node. If that would cost a
   * group its majority, a damaged byte that nobody reads would cause an outage, and nothing could
   * be repaired. So such a file stays in use, with a warning. That is safe, because every read
   * checks its own rows. But the node must not restart meanwhile, because a start would find the
   * damage.
   *
   * A repair also waits for this node's _turn_: a recurring period in which no other node begins a
   * repair (`repair_turns.ts`). If two nodes stopped their replicas of one group at once, each
   * would count on the other for the majority.
   */
  #tryToSettle({ file, error }: Damage): boolean {
    const { hasRepairTurn, logger } = this.#options;
    if (file.isObsolete()) this.#forget(file);
    else if (!file.isDispensable()) {
      this.#damaged.set(file.name, file);
      logger.error(
        `${error.message}. The file stays in use until there is a majority without it. Don't restart this node`,
      );
    } else if (hasRepairTurn()) {
      this.#forget(file);
      file.fail(error);
    } else return false;
    return true;
  }

  #forget(file: VerifiedFile): void {
    this.#damaged.delete(file.name);
    file.setDamaged?.(false);
  }

  #end({ began, hasGap }: Pass): void {
    const { clock, logger } = this.#options;
    this.#pass = null;
    if (hasGap) return;
    this.#verified = began;
    const durationMs = Math.round(clock.nowMs() - began.nowMs);
    logger.info("the verification of all files has ended", { durationMs });
  }
}
