/**
 * The Prometheus metrics for the depth, age, listeners and totals of the queues in the groups that
 * a node leads.
 *
 * Only a limited number of queues get time series of their own. The remaining queues of each group
 * appear together as the queue `(others)`. It has the sum of their messages, their longest wait,
 * the fewest listeners among the queues that have waited longest, and no counters.
 *
 * @module
 */

import type {
  Labels,
  MetricsText,
  Series,
} from "../../base/monitoring/metrics.ts";
import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { printable } from "../../base/encoding/text.ts";
import {
  ALL_MESSAGE_STATES,
  queuePartsOf,
} from "../../proto/formats/queue_path.ts";
import {
  EVERY_TENANT,
  isDeclaration,
  shownPath,
} from "../../proto/formats/tenant.ts";
import type { QueueStatus } from "../../proto/generated/kvstore.ts";
import type { MessageCounts } from "../../store/queues/queue_groups.ts";
import type { LedKeys } from "../replicas/replica_summary.ts";

/** Clients choose the names of queues, so the number of series needs a limit. */
const QUEUES_MAX = 200;
/** Beyond that limit, each database still gets this many, so that no other database silences it. */
const DATABASE_QUEUES_MIN = 10;
/**
 * Declarations have their own limit, so that no tenant can crowd them out. A declaration counts
 * once for each shard that has it.
 */
const DECLARATIONS_MAX = 1000;
/** The label `queue` of the series for all queues of a group that are beyond these limits. */
const OTHERS = "(others)";

/** A queue or a declaration with series of its own. */
interface ListedQueue {
  readonly group: string;
  readonly labels: Labels;
  readonly status: QueueStatus;
}

type Gauges =
  & MessageCounts
  & Pick<QueueStatus, "ageMs" | "listeners" | "isPaused" | "tenants">;

export function writeQueueMetrics(
  text: MetricsText,
  groups: readonly LedKeys[],
): void {
  const listed = [
    ...queuesIn(groups, EVERY_TENANT).take(DECLARATIONS_MAX),
    ...ordinaryQueuesIn(groups),
  ];
  const queues = [...listed, ...othersIn(groups, listed)];
  const messages = queues.flatMap(({ labels, status }) =>
    ALL_MESSAGE_STATES.map((
      state,
    ): Series => [{ ...labels, state }, status[state]])
  );
  const seriesOf = (valueOf: (status: Gauges) => number) =>
    queues.map(({ labels, status }): Series => [labels, valueOf(status)]);
  // The other queues have no totals: a sum would fall when a queue leaves it, which no counter may.
  const totalsOf = (valueOf: (status: QueueStatus) => number) =>
    listed.map(({ labels, status }): Series => [labels, valueOf(status)]);
  text.add({
    dkv_queue_messages: [
      "On the leader: the messages of a queue that are ready, blocked, delayed, running, dead, or completed and kept.",
      messages,
    ],
    dkv_queue_age_seconds: [
      "On the leader: how long the oldest due message of a queue has waited for a listener.",
      seriesOf(({ ageMs }) => ageMs / 1000),
    ],
    dkv_queue_listeners: [
      "On the leader: the listeners of a queue.",
      seriesOf(({ listeners }) => listeners),
    ],
    dkv_queue_tenants: [
      "On the leader: the tenants with unfinished messages in a queue that is declared for all tenants.",
      queues.flatMap(({ labels, status: { tenants } }): Series[] =>
        tenants === undefined ? [] : [[labels, tenants]]
      ),
    ],
    dkv_queue_paused: [
      "On the leader: whether a queue is paused.",
      seriesOf(({ isPaused }) => Number(isPaused)),
    ],
    dkv_queue_enqueued_total: [
      "On the leader: the messages that were added to a queue.",
      totalsOf(({ enqueuedTotal }) => enqueuedTotal),
    ],
    dkv_queue_completed_total: [
      "On the leader: the messages of a queue that listeners have completed.",
      totalsOf(({ completedTotal }) => completedTotal),
    ],
    dkv_queue_failed_total: [
      "On the leader: the deliveries of a queue that have failed.",
      totalsOf(({ failedTotal }) => failedTotal),
    ],
  });
}

function ordinaryQueuesIn(groups: readonly LedKeys[]) {
  const queues: ListedQueue[] = [];
  for (
    const shards of Map.groupBy(groups, ({ database }) => database).values()
  ) {
    const room = Math.max(DATABASE_QUEUES_MIN, QUEUES_MAX - queues.length);
    const ordinary = queuesIn(shards, "").filter(({ status }) =>
      !isDeclaration(status.queue)
    );
    queues.push(...ordinary.take(room));
  }
  return queues;
}

/**
 * Yields the gauges for the queues of each group that aren't listed. The gauges raise the alerts
 * that these queues would raise: the messages are added up, the age is the highest, and the
 * listeners are the fewest among the queues that have waited longest and aren't paused.
 */
function* othersIn(
  groups: readonly LedKeys[],
  listed: readonly ListedQueue[],
): Generator<{ labels: Labels; status: Gauges }> {
  const byGroup = Map.groupBy(listed, ({ group }) => group);
  const waitingMax = Math.max(
    DATABASE_QUEUES_MIN,
    Math.floor(QUEUES_MAX / groups.length),
  );
  for (const { database, group, queues, wallMs } of groups) {
    const names = byGroup.get(group)?.map(({ status }) => status.queue) ?? [];
    const others = queues.others(names, waitingMax);
    if (others === null) continue;
    const waiting = others.waiting.map((name) => queues.status(name, wallMs));
    const [worst] = waiting.toSorted((a, b) =>
      Number(a.isPaused) - Number(b.isPaused) || a.listeners - b.listeners
    );
    yield {
      labels: { database, queue: OTHERS, group },
      status: {
        ...others.counts,
        tenants: others.tenants || undefined,
        ageMs: Math.max(0, ...waiting.map(({ ageMs }) => ageMs)),
        listeners: worst?.listeners ?? 0,
        isPaused: worst?.isPaused ?? false,
      },
    };
  }
}

/** Yields the queues with a prefix. It lists a declaration instead of its tenants' queues. */
function* queuesIn(
  groups: readonly LedKeys[],
  prefix: string,
): Generator<ListedQueue> {
  for (const { database, group, queues, wallMs } of groups) {
    for (const queue of queues.ungroupedNames({ prefix })) {
      // Each shard of a database has the declaration, and needs its own series.
      const labels = {
        database,
        queue: labelOf(shownPath(queue)),
        ...isDeclaration(queue) && { group },
      };
      yield { group, labels, status: queues.status(queue, wallMs) };
    }
  }
}

/**
 * The value of the label `queue`. It is the name of the queue, or its whole path if the queue is
 * below a prefix, because queues below different prefixes can have the same name.
 */
function labelOf(queue: string): string {
  const { prefix, name } = queuePartsOf(queue)!;
  return printable(fromLatin1(prefix === "" ? name : queue));
}
