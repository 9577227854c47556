/**
 * A fault for rounds whose nodes forget sessions soon (`short_sessions_node.ts`): copies of writes
 * wait in a frozen node for longer than the sessions of their clients live.
 *
 * ```text
 *   freeze a node ▸ clients retry elsewhere ▸ clients fall silent ▸ sessions expire ▸ thaw the node
 * ```
 *
 * @module
 */

import type { TestCluster } from "../harness/cluster.ts";
import type { Proxy } from "../harness/proxy.ts";

/** The limits of these nodes. A session ends before the longest timeout of a client. */
export const SHORT_SESSIONS = { sessionTtlMs: 3000, sessionIdleMsMin: 1000 };

/** Long enough for an election, and for the clients to repeat their writes at another node. */
const RETRIES_MS = 4000;
/** How long the thawed node has to propose its copies before the clients write again. */
const LATE_COPIES_MS = 2000;

/** Freezes a node until the sessions of all clients have expired. */
export async function outlastSessions(
  id: string,
  { cluster, proxies, sleep }: {
    readonly cluster: Pick<TestCluster, "freeze" | "thaw">;
    /** The proxies between all clients and all nodes. */
    readonly proxies: readonly Proxy[];
    readonly sleep: (ms: number) => Promise<void>;
  },
): Promise<void> {
  cluster.freeze(id);
  await sleep(RETRIES_MS);
  // Each write would prolong the session of its client.
  for (const proxy of proxies) proxy.pause("forward");
  await sleep(2 * SHORT_SESSIONS.sessionTtlMs);
  cluster.thaw(id);
  await sleep(LATE_COPIES_MS);
  // The requests that the proxies have held back are late copies, too.
  for (const proxy of proxies) proxy.resume("forward");
}
