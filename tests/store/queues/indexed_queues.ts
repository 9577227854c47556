/**
 * A `MessageIndex` on rows in memory, without the rest of a store. For the tests of the index and
 * of the hand-out.
 *
 * @module
 */

import { NO_BYTES } from "../../../base/encoding/protobuf.ts";
import { Digest } from "../../../store/verification/digest.ts";
import { StoreLoader } from "../../../store/store_loader.ts";
import { StepBudget } from "../../../store/budgets/step_budget.ts";
import { EMPTY_HEAD, type Head } from "../../../store/queues/head.ts";
import { MessageIndex } from "../../../store/queues/message_index.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";
import { FakeRows } from "../fake_rows.ts";

export class IndexedQueues {
  readonly rows = new FakeRows();
  readonly digest = new Digest(0);
  readonly #state = { ...EMPTY_STATE };
  index: MessageIndex = this.#load();

  /** Forgets all memory and loads it from the rows, like a replica that restarts. */
  reload(): void {
    this.index = this.#load();
  }

  #load(): MessageIndex {
    const { rows, digest } = this;
    const loader = new StoreLoader();
    while (loader.step(rows));
    return new MessageIndex(
      { rows, digest, state: this.#state, stepBudget: new StepBudget() },
      loader.messages,
    );
  }

  /** Adds a message. By default it is ready, in the queue `q`, behind all others. */
  add(fields: Partial<Head> = {}, body: Uint8Array = NO_BYTES): Head {
    const number = this.index.nextSequence();
    const head = {
      ...EMPTY_HEAD,
      number,
      turn: number,
      arrival: number,
      queue: "q",
      id: `m${number}`,
      ...fields,
    };
    this.index.add(head, body);
    return head;
  }
}
