/**
 * The main thread's side of the pulses between this node and one other node (see `base/pulse.ts`).
 *
 * @module
 */

import { addPulseTarget } from "../../base/freezes.ts";
import { PulseState, type PulseTarget } from "../../base/pulse.ts";
import { type Hello, writePulseRequest } from "../../proto/generated/peer.ts";
import { encodeForPeer } from "./frame.ts";
import { PEER_SERVICE } from "./rpc.ts";

export class Pulses {
  /** Null while the witness thread has no order to send pulses. */
  #state: PulseState | null = null;
  #tls: PulseTarget["tls"] = null;
  #hasReceived = false;
  #heardMs = -Infinity;

  /** When {@linkcode take} last returned true, as `performance.now()`. */
  get heardMs(): number {
    return this.#heardMs;
  }

  /** Tells the witness thread where to send pulses. Call regularly, to pass on new certificates. */
  open(
    hello: () => Hello,
    { address, tls }: Pick<PulseTarget, "address" | "tls">,
  ): void {
    const isRenewed = tls?.cert !== this.#tls?.cert ||
      tls?.ca !== this.#tls?.ca;
    if (this.#state !== null && !isRenewed) return;
    this.close();
    this.#state = new PulseState();
    this.#tls = tls && { ca: tls.ca, cert: tls.cert, key: tls.key };
    const { nodeId, incarnation } = hello();
    const request = { nodeId, incarnation: tls === null ? incarnation : "" };
    addPulseTarget({
      address,
      tls: this.#tls,
      path: PEER_SERVICE.Pulse.path,
      // A copy, because the encoded request may be a view of a much larger buffer.
      request: new Uint8Array(encodeForPeer(writePulseRequest, request)),
      memory: this.#state.memory,
    });
  }

  close(): void {
    this.#state?.close();
    this.#state = null;
  }

  /** Says when this node's next tick is due, and if large messages are in flight. */
  expectTick(delayMs: number, options: { hasBacklog: boolean }): void {
    this.#state?.report(Date.now() + delayMs, options);
  }

  /** Call when a pulse of the other node has arrived. */
  received(): void {
    this.#hasReceived = true;
  }

  /** True if the other node has sent or answered a pulse since the last call. */
  take(): boolean {
    const isHeard = this.#state !== null &&
      (this.#state.takeAnswer() || this.#hasReceived);
    this.#hasReceived = false;
    if (isHeard) this.#heardMs = performance.now();
    return isHeard;
  }
}
