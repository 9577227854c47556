/**
 * One attempt of a simulated client at one replica: the delays on the way, lost responses, broken
 * connections and the timeout.
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Random } from "./random.ts";
import type { SimReplica } from "./replica.ts";

/** How an attempt has failed. `error` is null if the connection broke or the attempt timed out. */
export interface Failure {
  readonly type: "error";
  readonly error: DkvError | null;
}

/** How the replica ends an attempt. */
export interface Responder<Reply> {
  readonly respond: (reply: Reply) => void;
  /** Responds with a `DkvError`, and throws any other error. */
  readonly fail: (error: unknown) => void;
}

export interface AttemptOptions<Reply> {
  readonly random: Random;
  /** Runs in the process of the replica. May throw instead of calling `fail`. */
  readonly handle: (responder: Responder<Reply>) => void;
  /** Called exactly once, at the client. */
  readonly done: (reply: Reply | Failure) => void;
}

export function attemptAt<Reply>(
  replica: SimReplica,
  { random, handle, done }: AttemptOptions<Reply>,
): void {
  const { cluster } = replica.machine;
  const { clock, plan: { client: { lostResponses, timeoutMs } } } = cluster;
  let isOpen = true;
  const finish = (reply: Reply | Failure) => {
    if (!isOpen) return;
    isOpen = false;
    replica.calls.delete(lost);
    done(reply);
  };
  const lost = () =>
    clock.after(1, () => finish({ type: "error", error: null }));
  const respond = (reply: Reply | Failure) => {
    if (random.chance(lostResponses) && !cluster.isHealed) return;
    replica.calls.delete(lost);
    clock.after(
      (replica.machine.process?.spentMs ?? 0) + random.between(0, 2),
      () => finish(reply),
    );
  };
  const fail = (error: unknown) => {
    if (!(error instanceof DkvError)) throw error;
    respond({ type: "error", error });
  };
  clock.after(random.between(0, 2), () => {
    if (!replica.isUp) {
      return fail(new DkvError("UNREACHABLE", "connection refused"));
    }
    replica.calls.add(lost);
    replica.whenAvailable(() => {
      try {
        handle({ respond, fail });
      } catch (error) {
        fail(error);
      }
    });
  });
  clock.after(timeoutMs + 500, () => finish({ type: "error", error: null }));
}
