/**
 * Whether a node should get requests. `cluster/monitoring/readiness.ts` decides it.
 *
 * @module
 */

export interface Readiness {
  readonly isReady: boolean;
  /**
   * Why the node isn't ready. For a ready node: a problem that an operator must still correct,
   * usually empty.
   */
  readonly reason: string;
}
