/**
 * Decides when a node sends _pulses_: small calls that tell another node "I'm running, but my
 * messages to you are late". Without pulses, a node that is short of CPU time would look like a
 * frozen node. Its event loop stalls for longer than an election timeout, and its heartbeats wait
 * behind large entries for seconds.
 *
 * So pulses come from another thread, the watchdog of `freezes.ts`, on a connection of their own.
 *
 * ```text
 *   main thread ── shared memory ──▶ watchdog ── pulse ──▶ other node
 *               ◀─────────────────────       ◀─ answer ──
 * ```
 *
 * A node sends pulses while its event loop is late, or large messages are in flight. A pulse or its
 * answer restarts the election timeouts between the two nodes, and so does each part of a large
 * message on a slow link. A node that is frozen, cut off or blocked by its disk sends none, and is
 * replaced as fast as ever. A second connection alone wouldn't help with the stalls, and a longer
 * timeout would delay every failover.
 *
 * The price: a slow node keeps all its groups, so their requests wait even if another node has
 * time. Pulses put an election off for up to about 10 s with the default settings
 * (`replicate/silence.ts`). So if a node computes for ever, or a replica fails on a slow node, the
 * election can take that long to begin. A write that takes longer than that to reach a majority,
 * such as 8 MB at 500 KB a second, needs a higher `electionTicksMin`.
 *
 * @module
 */

/** Where the watchdog sends pulses. The main thread posts this object to the watchdog. */
export interface PulseTarget {
  /** As `host:port`. */
  readonly address: string;
  /** The contents of PEM files; null without encryption. */
  readonly tls: Readonly<Record<"ca" | "cert" | "key", string>> | null;
  /** The path of the gRPC method. */
  readonly path: string;
  readonly request: Uint8Array;
  /** The memory of a {@linkcode PulseState}. */
  readonly memory: SharedArrayBuffer;
}

/** The main thread counts as stalled when its tick is overdue by this time. */
const STALL_MS_MIN = 50;
/**
 * A stalled process that uses less than this part of a core is waiting, probably for a read or a
 * write on a disk that hangs. Such a node sends no pulses, because other nodes should take over.
 */
const WORKING_CORES_MIN = 0.05;
/** Pulses go on for this long after a delay, because the messages may still be on their way. */
export const LINGER_MS = 2000;

// The slots of the shared memory.
const TICK_DUE_MS = 0;
const HAS_BACKLOG = 1;
const IS_ANSWERED = 2;
const IS_CLOSED = 3;
const SLOTS = 4;

/** What the watchdog has measured in one round: the time since it last woke from its sleep. */
export interface WatchdogRound {
  /** Unix time, the only clock that threads have in common. A jump of it costs a few pulses. */
  readonly wallMs: number;
  /** The length of the round. */
  readonly passedMs: number;
  /** The CPU time that the whole process has used in the round. */
  readonly cpuMs: number;
}

/** The pulses to one node. Each of the two threads has an instance, on the same memory. */
export class PulseState {
  readonly memory: SharedArrayBuffer;
  readonly #slots: BigInt64Array;
  /** On the watchdog: the time since the messages were last seen to be late. */
  #punctualMs = Infinity;

  constructor(memory = new SharedArrayBuffer(8 * SLOTS)) {
    this.memory = memory;
    this.#slots = new BigInt64Array(memory);
  }

  /** On the main thread: says when the next tick is due, and if large messages are in flight. */
  report(tickDueMs: number, { hasBacklog }: { hasBacklog: boolean }): void {
    Atomics.store(this.#slots, TICK_DUE_MS, BigInt(Math.round(tickDueMs)));
    Atomics.store(this.#slots, HAS_BACKLOG, BigInt(hasBacklog));
  }

  /** On the main thread: true if the other node has answered a pulse since the last call. */
  takeAnswer(): boolean {
    return Atomics.exchange(this.#slots, IS_ANSWERED, 0n) === 1n;
  }

  /** On the main thread: ends the pulses for good. */
  close(): void {
    Atomics.store(this.#slots, IS_CLOSED, 1n);
  }

  get isClosed(): boolean {
    return Atomics.load(this.#slots, IS_CLOSED) === 1n;
  }

  /** On the watchdog: call when the other node has answered a pulse. */
  answered(): void {
    Atomics.store(this.#slots, IS_ANSWERED, 1n);
  }

  /** On the watchdog: call after each round. Returns true if a pulse is due. */
  round({ wallMs, passedMs, cpuMs }: WatchdogRound): boolean {
    const dueMs = Number(Atomics.load(this.#slots, TICK_DUE_MS));
    const isStalled = dueMs > 0 && wallMs - dueMs >= STALL_MS_MIN;
    const hasBacklog = Atomics.load(this.#slots, HAS_BACKLOG) === 1n;
    this.#punctualMs += passedMs;
    if (isStalled && cpuMs < WORKING_CORES_MIN * passedMs) return false;
    if (isStalled || hasBacklog) this.#punctualMs = 0;
    return this.isLate;
  }

  /** On the watchdog: true while the connection for pulses is needed. */
  get isLate(): boolean {
    return this.#punctualMs < LINGER_MS && !this.isClosed;
  }
}
