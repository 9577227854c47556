/**
 * Checks that the status never flatters. After all other faults have ended, one node gets a lasting
 * fault. Whenever `dkv status` or the metric behind the alerts then says that the cluster survives
 * the loss of a node, the next node is stopped, and every group must still commit a write.
 *
 * @module
 */

import { NO_BYTES, Reader } from "../../../base/encoding/protobuf.ts";
import { statusOf } from "../../../cluster/monitoring/status.ts";
import {
  type NodeRow,
  summaryOf,
} from "../../../client/admin/cluster_summary.ts";
import { nodeStatusOf } from "../../../proto/formats/node_status.ts";
import { readStatusResponse } from "../../../proto/generated/kvstore_client.ts";
import { NO_OP } from "../../../store/command.ts";
import type { Cluster } from "../cluster.ts";
import type { SimGroup } from "../group.ts";
import type { Machine } from "../machine.ts";
import { Random } from "../random.ts";
import { must } from "../violation.ts";

const EMPTY_STATUS = nodeStatusOf(readStatusResponse(new Reader(NO_BYTES)));
const FOREVER_MS = 1e9;
/** How long the nodes get to notice the fault: an election, an election timeout and a report. */
const NOTICE_MS = 3000;
/** How long the operator waits for the status to allow the next stop. */
const WAIT_MS = 3000;
const WRITE_MS_MAX = 20_000;
/** More entries than most plans keep for a follower. */
const MISSED_ENTRIES = 60;

export function checkSurvival(cluster: Cluster): void {
  const random = new Random(cluster.plan.seed, "survival");
  const running = cluster.machines.filter(({ host }) => host !== undefined);
  if (!claimsSurvival(cluster)) return;
  const victim = random.pick(running);
  harm(victim, random);
  cluster.runFor(NOTICE_MS);
  // The victim comes last, because a restart would thaw a frozen victim.
  for (const machine of [...running.filter((one) => one !== victim), victim]) {
    if (cluster.runWhile(WAIT_MS, () => !claimsSurvival(cluster))) return;
    cluster.count("stops that the status allowed");
    machine.crash("the status allows it", FOREVER_MS);
    const stuck = findUnwritable(cluster);
    must(
      !stuck,
      "the status never flatters",
      () => `without ${machine.name}: ${stuck}`,
    );
    machine.start();
    cluster.runWhile(WRITE_MS_MAX, () => machine.host === undefined);
  }
}

function harm(machine: Machine, random: Random): void {
  const { cluster } = machine;
  const fault = random.pick(["none", "full", "frozen", "behind"] as const);
  cluster.note("fault", fault, `${machine.name}, until the end`);
  if (fault === "full") machine.space = "exhausted";
  if (fault === "frozen") {
    machine.process!.pausedUntilMs = cluster.clock.nowMs + FOREVER_MS;
  }
  if (fault !== "behind") return;
  // The disk is full while a group goes on. Then it has room for entries, but not for a copy.
  const group = random.pick(cluster.liveGroups);
  machine.space = "exhausted";
  machine.takesCopies = false;
  for (let entry = 0; entry < MISSED_ENTRIES; entry++) {
    group.leader?.whenAvailable((leader) =>
      leader.requests.proposeOwn(NO_OP, () => {})
    );
    cluster.runFor(100);
  }
  machine.space = "enough";
}

function claimsSurvival({ machines, config, clock }: Cluster): boolean {
  const answering = machines.filter(({ host, process }) =>
    host !== undefined && process!.pausedUntilMs <= clock.nowMs
  );
  const rows = answering.map(({ host, name }): NodeRow => ({
    address: name,
    status: {
      ...EMPTY_STATUS,
      ...statusOf(host!.statusFacts, config),
      nodeId: name,
    },
  }));
  // As in `config/alerts.yml`.
  const tolerated = answering.filter(({ isReady }) => isReady)
    .map(({ host }) => host!.redundancy.failuresTolerated);
  return summaryOf(rows)?.text.startsWith("survives") ||
    (tolerated.length > 0 && Math.min(...tolerated) > 0);
}

/** A group that commits no write in time; undefined if all groups do. */
export function findUnwritable(
  cluster: Cluster,
  groups: readonly SimGroup[] = cluster.liveGroups,
): SimGroup | undefined {
  const waiting = new Set(groups);
  cluster.runWhile(WRITE_MS_MAX, () => {
    for (const group of waiting) {
      for (const replica of group.members) {
        replica.whenAvailable((own) => {
          const mayWrite = own.core.role === "leader" &&
            !own.leadership.lacksSpace;
          if (!mayWrite || own.pending.proposals > 0) return;
          own.requests.proposeOwn(NO_OP, (outcome) => {
            if (!(outcome instanceof Error)) waiting.delete(group);
          });
        });
      }
    }
    return waiting.size > 0;
  });
  return [...waiting][0];
}
