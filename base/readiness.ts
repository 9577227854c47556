/**
 * Whether a node should get requests. `cluster/health.ts` decides it.
 *
 * @module
 */

export interface Readiness {
  readonly isReady: boolean;
  /** Why the node isn't ready. If it is: what an operator must correct anyway, usually empty. */
  readonly reason: string;
}
