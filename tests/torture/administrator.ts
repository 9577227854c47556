/**
 * Adds and deletes a role by turns, with the client library, while nodes stall and fail. Nobody
 * else uses the role, so it is only missing or there unexpectedly if a change was applied twice.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import { type Client, connect } from "../../client/client.ts";
import { delay } from "../../base/time/timer.ts";
import { Users } from "../../client/users.ts";

const PAUSE_MS = 100;
/** Longer than most faults, so that a change is retried across them. */
const TIMEOUT_MS = 30_000;

export class Administrator implements AsyncDisposable {
  readonly #stop = new AbortController();
  readonly #running: Promise<void>;

  static async start(
    addresses: readonly string[],
    onViolation: (text: string) => void,
  ): Promise<Administrator> {
    const client = await connect(addresses, { timeoutMs: TIMEOUT_MS });
    return new Administrator(client, onViolation);
  }

  private constructor(client: Client, onViolation: (text: string) => void) {
    this.#running = this.#run(client, onViolation).finally(() =>
      client.close()
    );
  }

  async #run(client: Client, onViolation: (text: string) => void) {
    const { signal } = this.#stop;
    const users = new Users(client, { signal });
    for (let number = 1; !signal.aborted;) {
      try {
        await users.addRole(`role${number}`);
        await delay(PAUSE_MS, signal);
        await users.deleteRole(`role${number}`);
      } catch (error) {
        if (signal.aborted) return;
        const isExpected = error instanceof DkvError &&
          !/^ROLE_/.test(error.code);
        if (!isExpected) onViolation(`role${number}: ${error}`);
        // The state of the role may be unknown.
        number++;
      }
      await delay(PAUSE_MS, signal);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort();
    await this.#running;
  }
}
