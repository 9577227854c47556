/**
 * Lists what `verification.ts` verifies on a node: the SQLite file of each replica, the key index
 * (the tree of all keys) in that file, and the journal. A repair stops the replica, or the whole
 * node for `default` and the journal. So each item says whether it is _dispensable_: whether every
 * group would keep its majority after that stop. A key index also needs a good replica to copy.
 *
 * @module
 */

import type { Scheduler } from "../../base/resources/scheduler.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import type { ReplicaFiles } from "../disk/data_directory.ts";
import { translateError } from "../disk/errors.ts";
import type { Redundancy } from "../placement/redundancy.ts";
import type { HostedReplica } from "../replicas/hosted_replica.ts";
import type { Replicas } from "../replicas/replicas.ts";
import { faultError, type KeyChecks } from "./key_checks.ts";
import type { Damage, VerifiedFile } from "./verification.ts";

export interface VerifiedFilesOptions {
  readonly replicas: Pick<Replicas, "all" | "main" | "defaultGroup">;
  readonly files: Pick<ReplicaFiles, "journal" | "verifySlowly">;
  readonly redundancy: Pick<Redundancy, "mayLeave" | "mayStop">;
  readonly keyChecks: Pick<KeyChecks, "check" | "failed" | "hasGoodSource">;
  readonly scheduler: Scheduler;
}

export function verifiedFilesOf(node: VerifiedFilesOptions): VerifiedFile[] {
  return [
    ...node.replicas.all.map((replica) => fileOf(replica, node)),
    ...node.replicas.all.map((replica) => keyIndexOf(replica, node)),
    journalOf(node),
  ];
}

/** The key indexes that have failed their last check, and so need no second reading. */
export function failedChecksOf(node: VerifiedFilesOptions): Damage[] {
  return node.keyChecks.failed.map((replica) => ({
    file: keyIndexOf(replica, node),
    error: faultError(replica),
  }));
}

function fileOf(
  replica: HostedReplica,
  { replicas, files, redundancy }: VerifiedFilesOptions,
): VerifiedFile {
  const { id } = replica.group;
  return {
    name: `${id}.db`,
    verify: (done) => files.verifySlowly(replica.disk, done),
    // The file needs no verification if it is closed, or if an incoming snapshot will replace it.
    isObsolete: () => replica.isHalted || replica.incoming.isBusy,
    isDispensable() {
      if (id === DEFAULT) return redundancy.mayStop;
      const placement = replicas.defaultGroup.catalogue.group(id);
      return placement !== null && redundancy.mayLeave(placement);
    },
    setDamaged(isDamaged) {
      replica.isDamaged = isDamaged;
      // Wake the group: an idle (quiescent) leader wouldn't hand its leadership over.
      if (isDamaged) replica.group.quiescence.disturb();
    },
    fail: replica.fail,
  };
}

function keyIndexOf(
  replica: HostedReplica,
  node: VerifiedFilesOptions,
): VerifiedFile {
  const { keyChecks } = node;
  const { name, isObsolete, isDispensable, fail } = fileOf(replica, node);
  return {
    name: `the key index of ${name}`,
    verify: (done) => keyChecks.check(replica, () => done(null)),
    // A damaged file gets a repair of its own, and a read of it could stop the replica too early.
    isObsolete: () => isObsolete() || replica.isDamaged,
    isDispensable: () =>
      isDispensable() && keyChecks.hasGoodSource(replica.group.id),
    fail,
  };
}

function journalOf(
  { replicas: { main }, files, redundancy, scheduler }: VerifiedFilesOptions,
): VerifiedFile {
  return {
    name: "the journal",
    verify(done) {
      const steps = files.journal.verify();
      const step = () => {
        if (!steps.next().done) return true;
        done(null);
        return false;
      };
      return scheduler.schedule(step, {
        priority: "verification",
        onError: (error) => done(translateError(main.disk.path, error)),
      });
    },
    isObsolete: () => main.isHalted,
    isDispensable: () => redundancy.mayStop,
    fail: main.fail,
  };
}
