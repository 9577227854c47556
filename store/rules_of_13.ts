/**
 * The four rules by which log entries of cluster version 13 (dkv 0.3.0) differ from later entries.
 *
 * No node writes such entries, but a journal or a leader's log may still have them. Each must get
 * the result that its client was told, so these rules stay. They can't be replaced by a migration,
 * because a replica doesn't know at its start which entries of its journal are committed.
 * `tests/versions/0.3.0-rules/` has a journal with an entry for each rule.
 *
 * Add no rule here. A new rule comes as a field of the entry, whose absence means the old rule.
 *
 * @module
 */

/** A store, whose cluster version rises at the same log entry on all replicas. */
export interface Versioned {
  readonly clusterVersion: number;
}

/** True until the store applies its first entry of a later cluster version. */
function appliesRulesOf13({ clusterVersion }: Versioned): boolean {
  return clusterVersion <= 13;
}

/**
 * The length of a key has no limit of its own (`key_limit.ts`). Otherwise, a replay would lose an
 * acknowledged write.
 */
export function takesLongKeys(store: Versioned): boolean {
  return appliesRulesOf13(store);
}

/**
 * `$gt` and `$lte` in the bounds of a query are invalid values. Otherwise, a replay would carry out
 * a delete that was refused.
 */
export function refusesBoundOperators(store: Versioned): boolean {
  return appliesRulesOf13(store);
}

/**
 * The refusal of a write whose login has ended is the result of its retries, too. Otherwise, a
 * replay would apply a retry that was refused.
 */
export function keepsRefusalOfLogin(store: Versioned): boolean {
  return appliesRulesOf13(store);
}

/**
 * A message whose listeners were lost two or three times is an "early suspect", and runs alone on a
 * listener (`queues/hand_out.ts`). Otherwise, a replay would hand out other messages, and refuse
 * commands that were acknowledged.
 */
export function hasEarlySuspects(store: Versioned): boolean {
  return appliesRulesOf13(store);
}
