/**
 * Creates users, enables authentication, and then keeps changing what the users may do, while their
 * writes are in flight.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { TRUSTED } from "../../store/caller.ts";
import type { UserChange } from "../../store/command.ts";
import { DELETE_WEB, permit, SET_UP } from "../store/permission_model.ts";
import type { SimGroup } from "./group.ts";
import type { Random } from "./random.ts";

const PAUSE_MS_MAX = 500;
const TIMEOUT_MS = 2000;

export class Administrator {
  readonly #host: SimGroup;
  readonly #random: Random;
  /** How many changes of `SET_UP` are confirmed. */
  #confirmed = 0;
  #isStopped = false;

  constructor(host: SimGroup, random: Random) {
    this.#host = host;
    this.#random = random;
  }

  start(): void {
    this.#think();
  }

  stop(): void {
    this.#isStopped = true;
  }

  #think(): void {
    if (this.#isStopped) return;
    const waitMs = 1 + this.#random.below(PAUSE_MS_MAX);
    this.#host.clock.after(
      this.#host.cluster.idleMs + waitMs,
      () => this.#change(),
    );
  }

  #change(): void {
    const next = SET_UP[this.#confirmed];
    const change = next ??
      (this.#random.chance(10) ? DELETE_WEB : permit(this.#random.chance(500)));
    this.#propose(change, (isConfirmed) => {
      if (isConfirmed && next !== undefined) this.#confirmed++;
      this.#think();
    });
  }

  #propose(change: UserChange, done: (isConfirmed: boolean) => void): void {
    const replica = this.#random.pick(this.#host.clientTargets());
    if (!replica.isUp) return done(false);
    let isOpen = true;
    const finish = (isConfirmed: boolean) => {
      if (isOpen) done(isConfirmed);
      isOpen = false;
    };
    // The replica may crash before it responds.
    this.#host.clock.after(2 * TIMEOUT_MS, () => finish(false));
    replica.whenAvailable((group) => {
      try {
        group.propose({ type: "changeUsers", change }, {
          caller: TRUSTED,
          writeId: null,
          timeoutMs: TIMEOUT_MS,
          settle: (outcome) => finish(!(outcome instanceof Error)),
        });
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        finish(false);
      }
    });
  }
}
