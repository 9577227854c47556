/**
 * One simulated machine: a real group with a disk in memory and a clock of its own. It can be
 * paused, slowed down, killed and restarted. It does what `node.ts` does, without sockets and
 * files.
 *
 * @module
 */

import { KeyLoader } from "../../store/key_loader.ts";
import type { JoinRequest } from "../../group/join.ts";
import { defaultSettings, type Settings } from "../../base/config.ts";
import { assert, DkvError } from "../../base/errors.ts";
import { Group } from "../../group/group.ts";
import type {
  Configuration,
  MemberId,
  Message,
  SnapshotMeta,
  Term,
} from "../../replicate/message.ts";
import type { Clock } from "./clock.ts";
import { type DiskImage, SimDisk } from "./disk.ts";
import type { Random } from "./random.ts";
import type { Trace } from "./trace.ts";

/** As in `node.ts`: after a pause, at most this many ticks are made up for. */
const CATCH_UP_TICKS_MAX = 2;

/** Thrown inside a turn when the machine loses power or its disk fails. */
export class Crashed extends Error {
  override name = "Crashed";
}

/** What a machine needs from the simulation. */
export interface MachineHost {
  readonly clock: Clock;
  readonly trace: Trace;
  readonly settings: Settings;
  /** Sends a message after `delayMs`. */
  send(from: Machine, message: Message, delayMs: number): void;
  ship(from: Machine, to: MemberId, term: Term): void;
  /** Whether a machine is connected to that of a member. Null if the group must not sleep. */
  readonly isReachable:
    | ((from: Machine, member: MemberId) => boolean)
    | null;
  /** Requests to join from members that rejoined and are connected to this machine. */
  joiners(machine: Machine): JoinRequest[];
  beforeTurn(machine: Machine): void;
  afterTurn(machine: Machine): void;
  /** Handles an error thrown by a turn or a start. */
  failed(machine: Machine, error: unknown): void;
}

/** The default settings with the given changes. */
export function simSettings(changes: Partial<Settings>): Settings {
  return { ...defaultSettings(), ...changes };
}

/** One machine. */
export class Machine {
  readonly name: string;
  readonly #host: MachineHost;
  readonly #random: Random;
  /** The member on this machine. Changes when the machine rejoins after losing its disk. */
  member: MemberId;
  disk: SimDisk;
  group: Group | null = null;
  /** The number of starts. Callbacks meant for an earlier run are dropped. */
  generation = 0;
  /** The disk is damaged or gone, so the machine must rejoin as another member. */
  isLost = false;
  /** Bytes on the disk were changed. */
  isDamaged = false;
  /** The changed disk, which is used from the next start on. */
  damagedImage: DiskImage | null = null;
  /** An earlier copy of the disk. */
  copy: { readonly image: DiskImage; readonly position: number } | null = null;
  /** The highest position of the journal that was sent to another machine. */
  toldPosition = 0;
  pausedUntilMs = 0;
  busyUntilMs = 0;
  /** How long the commits of the current turn took. */
  turnMs = 0;
  /** Each commit takes a random time up to this. */
  commitMsMax = 0;
  /** Makes one of the next commits lose power or fail. */
  commitsUntilCrash: { count: number; phase: "before" | "after" } | null = null;
  /** Speed of the machine's clock; 1000 is exact. */
  readonly ratePerMille: number;
  writeRefusal: string | null = null;
  diskExhausted = false;
  /** Snapshots received completely, as `disk/snapshots.ts` stores them. */
  readonly #arrived = new Map<string, Uint8Array>();
  /** Callbacks of pending client calls, which fail when the machine dies. */
  readonly calls = new Set<() => void>();
  #jumpedMs = 0;
  #lastTickMs = 0;
  #isTurnScheduled = false;

  constructor(
    options: {
      name: string;
      member: MemberId;
      disk: SimDisk;
      random: Random;
      ratePerMille: number;
    },
    host: MachineHost,
  ) {
    this.name = options.name;
    this.member = options.member;
    this.disk = options.disk;
    this.#random = options.random;
    this.ratePerMille = options.ratePerMille;
    this.#host = host;
  }

  /** The machine's real address, whatever the configuration contains. */
  get address(): string {
    return `${this.name}:1`;
  }

  get isUp(): boolean {
    return this.group !== null;
  }

  /** When the process can run again. */
  get availableMs(): number {
    return Math.max(this.pausedUntilMs, this.busyUntilMs);
  }

  /** Starts the process. May fail if the disk is damaged. */
  start(): void {
    assert(!this.isLost, `${this.name} cannot start from a lost disk`);
    this.generation++;
    this.#isTurnScheduled = false;
    this.#arrived.clear();
    this.pausedUntilMs = 0;
    this.busyUntilMs = 0;
    this.#note("start", `as ${this.member}`);
    try {
      this.#putDamagedDisk();
      this.#listenToDisk();
      // Large files are not verified at start.
      if (this.#random.chance(500)) this.disk.verify();
      this.group = this.#makeGroup();
    } catch (error) {
      this.#host.failed(this, error);
      return;
    }
    this.#lastTickMs = this.#localMs();
    const generation = this.generation;
    const phaseMs = this.#random.below(this.#host.settings.tickMs);
    this.#host.clock.after(phaseMs, () => this.#onTimer(generation));
  }

  /** Kills the process; uncommitted writes are lost. */
  kill(why: string): void {
    if (this.group === null) return;
    this.#note("dies", why);
    this.group = null;
    this.generation++;
    this.commitsUntilCrash = null;
    const calls = [...this.calls];
    this.calls.clear();
    for (const lost of calls) lost();
  }

  /** Suspends the process. */
  pause(ms: number): void {
    this.pausedUntilMs = Math.max(
      this.pausedUntilMs,
      this.#host.clock.nowMs + ms,
    );
  }

  /** Moves the machine's clock forward. */
  jump(ms: number): void {
    this.#jumpedMs += ms;
  }

  /** Runs a function in the process as soon as it can run, unless it dies before. */
  whenAvailable(run: (group: Group) => void): void {
    const generation = this.generation;
    const attempt = () => {
      if (generation !== this.generation || this.group === null) return;
      const waitMs = this.availableMs - this.#host.clock.nowMs;
      if (waitMs > 0) this.#host.clock.after(waitMs, attempt);
      else run(this.group);
    };
    attempt();
  }

  /** Runs a function outside of turns that may find the disk damaged. */
  guard(run: () => void): void {
    try {
      run();
    } catch (error) {
      this.#host.failed(this, error);
    }
  }

  /** Receives a message, with the snapshot's data if it is a snapshot message. */
  receive(message: Message, snapshot: Uint8Array | null): void {
    this.whenAvailable((group) => {
      if (message.type === "snapshot") {
        assert(snapshot !== null, "A snapshot arrives before its message");
        this.#arrived.set(nameOf(message.meta), snapshot);
      }
      group.receive(message);
    });
  }

  /** Replaces the disk with a copy. */
  restore(image: DiskImage): void {
    const { onAppend } = this.disk;
    const { configuration } = this.disk.configuration;
    this.disk = new SimDisk({ bootstrap: configuration, image });
    this.disk.onAppend = onAppend;
    this.copy = null;
  }

  #putDamagedDisk(): void {
    const image = this.damagedImage;
    if (image === null) return;
    this.damagedImage = null;
    const { durable: held, onAppend } = this.disk;
    const { configuration } = this.disk.configuration;
    this.disk = new SimDisk({ bootstrap: configuration, image, held });
    this.disk.onAppend = onAppend;
  }

  #listenToDisk(): void {
    this.disk.onCommit = (phase) => {
      const death = this.commitsUntilCrash;
      if (death !== null && death.phase === phase && --death.count < 0) {
        throw new Crashed(`${phase} a commit`);
      }
      if (phase === "before" && this.commitMsMax > 0) {
        this.turnMs += this.#random.below(this.commitMsMax + 1);
      }
    };
  }

  #makeGroup(): Group {
    const generation = this.generation;
    const random = this.#random;
    const { isReachable } = this.#host;
    return new Group({
      id: "default",
      member: this.member,
      disk: this.disk,
      settings: this.#host.settings,
      seed: random.next(),
      origin: random.next() * 2 ** 16 + random.below(2 ** 16),
      clusterId: random.next().toString(16),
      tokenSecret: "",
      outputs: {
        send: (message) => this.#host.send(this, message, this.turnMs),
        wake: () => this.#wake(generation),
        sinceTickMs: () =>
          Math.min(
            this.#localMs() - this.#lastTickMs,
            CATCH_UP_TICKS_MAX * this.#host.settings.tickMs,
          ),
        ...isReachable !== null && {
          isReachable: (member: MemberId) => isReachable(this, member),
        },
        announceCommitAfter: (delayMs) => this.#remind(generation, delayMs),
        sendSnapshot: (to, term) => this.#host.ship(this, to, term),
        installSnapshot: (_disk, meta) => {
          this.#install(meta);
          return new KeyLoader();
        },
        refused: (message, reason) => {
          throw new Error(`${reason}: ${JSON.stringify(message)}`);
        },
        writeRefusal: () => this.writeRefusal,
        diskExhausted: () => this.diskExhausted,
        log: (level, text, fields) => {
          if (level === "debug") return;
          this.#note(level, `${text} ${fields ? JSON.stringify(fields) : ""}`);
        },
      },
    });
  }

  #install(meta: SnapshotMeta): void {
    const image = this.#arrived.get(nameOf(meta));
    assert(
      image !== undefined,
      `No snapshot was received for index ${meta.index}`,
    );
    this.disk.installCopy(image, meta);
    this.#arrived.delete(nameOf(meta));
  }

  #localMs(): number {
    const { nowMs } = this.#host.clock;
    return Math.floor(nowMs * this.ratePerMille / 1000) + this.#jumpedMs;
  }

  #onTimer(generation: number): void {
    if (generation !== this.generation) return;
    const { clock, settings: { tickMs } } = this.#host;
    const waitMs = this.availableMs - clock.nowMs;
    if (waitMs > 0) {
      clock.after(waitMs, () => this.#onTimer(generation));
      return;
    }
    const ticks = Math.floor((this.#localMs() - this.#lastTickMs) / tickMs);
    this.#lastTickMs += ticks * tickMs;
    for (let i = 0; i < Math.min(ticks, CATCH_UP_TICKS_MAX); i++) {
      this.group?.tick();
    }
    if (this.group?.core.role === "leader") {
      for (const request of this.#host.joiners(this)) this.group.join(request);
    }
    const nextMs = Math.ceil(tickMs * 1000 / this.ratePerMille);
    clock.after(nextMs, () => this.#onTimer(generation));
  }

  #remind(generation: number, delayMs: number): void {
    this.#host.clock.after(delayMs, () => {
      if (generation === this.generation) this.group?.announceCommit();
    });
  }

  #wake(generation: number): void {
    if (generation !== this.generation || this.#isTurnScheduled) return;
    this.#isTurnScheduled = true;
    const { clock } = this.#host;
    clock.after(Math.max(0, this.availableMs - clock.nowMs), () => {
      if (generation !== this.generation) return;
      this.#isTurnScheduled = false;
      if (this.availableMs > clock.nowMs) this.#wake(generation);
      else this.#turn();
    });
  }

  #turn(): void {
    const { group } = this;
    assert(group !== null, `${this.name} has no group to run`);
    this.turnMs = 0;
    this.#host.beforeTurn(this);
    try {
      group.turn();
      // Commit at random times when idle, so that crashes meet different states.
      if (this.#random.chance(300)) this.disk.maintain();
    } catch (error) {
      this.#host.failed(this, error);
      return;
    }
    this.busyUntilMs = this.#host.clock.nowMs + this.turnMs;
    this.#host.afterTurn(this);
    this.turnMs = 0;
  }

  #note(what: string, detail: string): void {
    this.#host.trace.add(this.#host.clock.nowMs, {
      who: this.name,
      what,
      detail,
    });
  }
}

/** True if a disk reported damaged data. */
export function isCorruption(error: unknown): boolean {
  return error instanceof DkvError && error.code === "DATA_CORRUPT";
}

/** The bootstrap configuration of a member that rejoins: all founders except its former self. */
export function bootstrapFor(
  founders: readonly string[],
  name: string,
): Configuration {
  return {
    voters: founders.filter((founder) => founder !== name).sort(),
    votersOutgoing: [],
    learners: [],
    learnersNext: [],
  };
}

function nameOf({ index, term }: SnapshotMeta): string {
  return `${term}/${index}`;
}
