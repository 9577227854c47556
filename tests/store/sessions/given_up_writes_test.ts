/**
 * The two sides of a session, `client/transport/session.ts` and `store/sessions/sessions.ts`, with
 * a client that has many writes in flight and gives some up, and a network that delivers each
 * attempt at any later time.
 */

import { assert, assertEquals } from "@std/assert";
import { Session } from "../../../client/transport/session.ts";
import type { WriteId } from "../../../proto/generated/kvstore.ts";
import { EMPTY_STATE } from "../../../store.ts";
import { Random } from "../../sim/random.ts";
import { FakeRows, TEST_LIMITS } from "../fake_rows.ts";
import { applyEntry, outcome, put } from "../requests.ts";
import { loadStore } from "../../harness/store.ts";

const SEEDS = 40;
const STEPS = 200;

/** One attempt of a write, on its way to the store. */
interface Attempt {
  readonly writeId: WriteId;
  /** The sequence numbers of the writes that the client had given up before it sent the attempt. */
  readonly after: readonly number[];
}

/** A client and a store. Each delivery checks what the store does. */
class Exchange {
  readonly session = new Session();
  /** The sequence numbers of the writes that the client waits for. */
  readonly waiting = new Set<number>();
  readonly inTransit: Attempt[] = [];
  readonly #rows = new FakeRows();
  #store = loadStore(this.#rows, EMPTY_STATE, TEST_LIMITS);
  readonly #givenUp: number[] = [];
  /** The writes that must not take effect anymore: they have, or a later write has. */
  readonly #over = new Set<number>();

  begin(): Attempt {
    const sequence = this.session.begin();
    this.waiting.add(sequence);
    return this.send(sequence);
  }

  send(sequence: number): Attempt {
    const { doneBelow, givenUp } = this.session;
    const writeId = { client: "c", sequence, doneBelow, givenUp };
    const attempt = { writeId, after: [...this.#givenUp] };
    this.inTransit.push(attempt);
    return attempt;
  }

  giveUp(sequence: number): void {
    this.session.giveUp();
    this.#givenUp.push(sequence);
    this.#settle(sequence);
  }

  /** Applies an attempt, and returns "ok" or the code of the error. */
  deliver({ writeId, after }: Attempt): string {
    const { sequence } = writeId;
    const { revision } = this.#store;
    const { results } = applyEntry(this.#store, [[writeId, put("k")]], 0);
    if (this.#store.revision > revision) {
      assert(!this.#over.has(sequence), `Write ${sequence} took effect late`);
      for (const over of [sequence, ...after]) this.#over.add(over);
    }
    const code = outcome(results[0]!.result);
    if (code === "ok") this.#settle(sequence);
    return code;
  }

  restartStore(): void {
    this.#store = loadStore(this.#rows, this.#store.state, TEST_LIMITS);
  }

  #settle(sequence: number): void {
    this.waiting.delete(sequence);
    this.session.unsettled.delete(sequence);
  }
}

Deno.test("sessions: a write that was given up never follows a later write, and all others succeed", () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const random = new Random(seed);
    const exchange = new Exchange();
    const { waiting, inTransit } = exchange;
    for (let step = 0; step < STEPS; step++) {
      if (waiting.size === 0 || random.chance(300)) exchange.begin();
      if (random.chance(300)) exchange.send(random.pick([...waiting]));
      if (random.chance(100)) exchange.giveUp(random.pick([...waiting]));
      if (random.chance(50)) exchange.restartStore();
      // The attempt stays in transit, because a proxy may deliver it twice.
      if (random.chance(700)) exchange.deliver(random.pick(inTransit));
    }
    for (const sequence of [...waiting].reverse()) {
      const code = exchange.deliver(exchange.send(sequence));
      assertEquals(code, "ok", `seed ${seed}, write ${sequence}`);
    }
    for (const attempt of inTransit) exchange.deliver(attempt);
  }
});

Deno.test("sessions: the oldest write of a client isn't refused for other writes that were given up", () => {
  const exchange = new Exchange();
  const oldest = exchange.begin();
  const second = exchange.begin();
  exchange.giveUp(exchange.begin().writeId.sequence);
  assertEquals(exchange.deliver(exchange.begin()), "ok");
  assertEquals(exchange.deliver(second), "OUT_OF_ORDER");
  assertEquals(exchange.deliver(oldest), "ok");
});
