/**
 * Creates users, enables authentication, and then keeps changing what the users may do, while their
 * writes are in flight. It retries each change with its write id, and some copies arrive late, like
 * the requests in the socket of a stalled node.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import type { UserChange } from "../../proto/generated/entry.ts";
import type { WriteId } from "../../proto/generated/kvstore.ts";
import type { Result } from "../../store/result.ts";
import { DELETE_WEB, permit, SET_UP } from "../store/users/permission_model.ts";
import type { SimGroup } from "./group.ts";
import type { Random } from "./random.ts";
import { must } from "./violation.ts";

const PAUSE_MS_MAX = 500;
const TIMEOUT_MS = 2000;
const ATTEMPTS_MAX = 3;
const LATE_MS_MAX = 800;
const CLIENT = "administrator";

interface Write {
  readonly change: UserChange;
  readonly writeId: WriteId;
}

export class Administrator {
  readonly #host: SimGroup;
  readonly #random: Random;
  #sequence = 0;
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
    const change = SET_UP[this.#confirmed] ??
      (this.#random.chance(10) ? DELETE_WEB : permit(this.#random.chance(500)));
    const since = this.#host.oracle.index;
    const sequence = ++this.#sequence;
    const writeId = { client: CLIENT, sequence, doneBelow: sequence, since };
    this.#send({ change, writeId });
    if (!this.#random.chance(300)) return;
    this.#host.clock.after(
      this.#random.below(LATE_MS_MAX),
      () => this.#propose({ change, writeId }, () => {}),
    );
  }

  #send(write: Write, attempts = 1): void {
    if (this.#isStopped || attempts > ATTEMPTS_MAX) return this.#think();
    this.#propose(write, (result) => {
      const { clock, oracle } = this.#host;
      const code = result && codeOf(result);
      if (code === "SESSION_EXPIRED") return this.#think();
      if (code === null || code === "OVERLOADED") {
        return clock.after(PAUSE_MS_MAX, () => this.#send(write, attempts + 1));
      }
      // The oracle has the entry once the cycle is over.
      clock.after(1, () => {
        const name = `${CLIENT}/${write.writeId.sequence}`;
        const expected = codeOf(oracle.writes.get(name)!.result);
        must(
          code === expected,
          "results match the model",
          () => `${name} ${write.change.type} got ${code}, not ${expected}`,
        );
        this.#confirmed++;
        this.#think();
      });
    });
  }

  /** Makes one attempt. The result is null if the attempt has failed. */
  #propose(
    { change, writeId }: Write,
    done: (result: Result | null) => void,
  ): void {
    const replica = this.#random.pick(this.#host.clientTargets());
    if (!replica.isUp) return done(null);
    let isOpen = true;
    const finish = (result: Result | null) => {
      if (isOpen) done(result);
      isOpen = false;
    };
    // The replica may crash before it responds.
    this.#host.clock.after(2 * TIMEOUT_MS, () => finish(null));
    replica.whenAvailable((group) => {
      try {
        group.requests.propose(
          { type: "changeUsers", change },
          {
            caller: TRUSTED,
            writeId,
            timeoutMs: TIMEOUT_MS,
            settle: (outcome) =>
              finish(outcome instanceof Error ? null : outcome),
          },
        );
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        finish(null);
      }
    });
  }
}

function codeOf(result: Result): string {
  return result.type === "error" ? result.code : result.type;
}
