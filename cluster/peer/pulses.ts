/**
 * The main thread's side of the pulses between this node and one other node. A _pulse_ is a small
 * call that says "I'm running, but my messages to you are late", so that a busy node isn't taken
 * for a frozen node. A second thread, the _watchdog_, sends the pulses, because the main thread may
 * be stalled (`base/pulse.ts`). Each `Outbound` (`outbound.ts`) has one object of this class.
 *
 * @module
 */

import { addPulseTarget } from "../../base/freezes.ts";
import { PulseState, type PulseTarget } from "../../base/pulse.ts";
import { type Hello, writePulseRequest } from "../../proto/generated/peer.ts";
import { encodeForPeer } from "./frame.ts";
import { PEER_SERVICE } from "./rpc.ts";

export class Pulses {
  /** Null while the watchdog thread has no order to send pulses. */
  #state: PulseState | null = null;
  #tls: PulseTarget["tls"] = null;
  #hasReceived = false;
  #heardMs = -Infinity;

  /**
   * Tells the watchdog thread where to send pulses. Call regularly, to pass on new certificates.
   */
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
    // Without TLS, the incarnation proves to the other node who sends the pulse. With TLS, the
    // certificate does.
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

  /** Call when the other node has sent or answered a pulse, or a frame is arriving slowly. */
  received(): void {
    this.#hasReceived = true;
    this.#heardMs = performance.now();
  }

  /** True if the other node has sent or answered a pulse within this time. */
  wasHeardWithin(ms: number): boolean {
    if (this.#state?.takeAnswer()) this.received();
    return performance.now() - this.#heardMs < ms;
  }

  /**
   * True if the other node has sent or answered a pulse since the last call. False while this
   * node's stream to the other node isn't open, because a node counts as merely late only if it is
   * connected in both directions.
   */
  take(): boolean {
    if (this.#state?.takeAnswer()) this.received();
    const isHeard = this.#hasReceived && this.#state !== null;
    this.#hasReceived = false;
    return isHeard;
  }
}
