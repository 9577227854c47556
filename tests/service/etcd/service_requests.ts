/**
 * Random requests about members, maintenance, locks and elections for the differential fuzzer. None
 * of them waits or changes the members: `etcdctl_commands.ts` compares such requests.
 *
 * @module
 */

import type { Random } from "../../sim/random.ts";
import type { Call, Request, Step } from "./steps.ts";

/** A call of one of these services. */
export type ServiceCall = `${
  | "Cluster"
  | "Maintenance"
  | "Lock"
  | "Election"
}.${string}`;

/** Random parts of requests, which `generate.ts` also uses. */
export interface Parts {
  lease(): string;
  value(): string;
  /** A step with keys or leases that doesn't make the player write. */
  plainStep(): Step;
}

const UNKNOWN_MEMBER = "18446744073709551615";
const PEER_URL = "http://127.0.0.1:9";

/** A few steps that belong together. */
export function serviceSteps(random: Random, parts: Parts): Step[] {
  const kinds = [members, maintenance, maintenance, alarms, lock, election];
  return random.pick(kinds)(random, parts);
}

function step(call: Call, request: Request = {}): Step {
  return { call, request };
}

function members(random: Random): Step[] {
  const ID = UNKNOWN_MEMBER;
  return [random.pick([
    step("Cluster.MemberList", { linearizable: random.chance(500) }),
    step("Cluster.MemberAdd", {
      peerURLs: random.pick([[], ["node4"], [PEER_URL, "http://node4"]]),
      isLearner: random.chance(500),
    }),
    step("Cluster.MemberUpdate", { ID, peerURLs: [PEER_URL] }),
    step("Cluster.MemberRemove", { ID }),
    step("Cluster.MemberPromote", { ID }),
  ])];
}

function maintenance(random: Random): Step[] {
  if (random.chance(30)) return [step("Maintenance.Defragment")];
  if (random.chance(200)) {
    // After two puts, none of these is the revision of a compaction: see `compare.ts`.
    const put = step("KV.Put", { key: "a" });
    const revision = random.pick(["-1", "0", "1", "current-1", "current+1"]);
    return [put, put, step("Maintenance.HashKV", { revision })];
  }
  return [random.pick([
    step("Maintenance.Status"),
    step("Maintenance.Hash"),
    step("Maintenance.MoveLeader", { targetID: UNKNOWN_MEMBER }),
    step("Maintenance.Downgrade", {
      action: random.pick(["VALIDATE", "ENABLE", "CANCEL"]),
      version: random.pick(["", "old", "3.3", "3.6.0"]),
    }),
  ])];
}

function alarms(random: Random, parts: Parts): Step[] {
  const memberID = random.pick(["0", "7", UNKNOWN_MEMBER]);
  const alarm = (action: string, ...types: string[]) =>
    step("Maintenance.Alarm", { action, memberID, alarm: random.pick(types) });
  return [
    alarm("ACTIVATE", "NOSPACE", "NOSPACE", "NONE"),
    alarm(random.pick(["GET", "DEACTIVATE"]), "NONE", "NOSPACE", "CORRUPT"),
    parts.plainStep(),
    random.chance(200) ? step("Maintenance.Status") : parts.plainStep(),
    alarm("DEACTIVATE", "NOSPACE"),
  ];
}

/** Each lease has its own name, so nobody waits. Without a lease, the key would be random. */
function candidate(parts: Parts): { name: string; key: string; lease: string } {
  const lease = parts.lease();
  if (lease === "0") return candidate(parts);
  const name = `of${lease}`;
  return { name, key: `${name}/${BigInt(lease).toString(16)}`, lease };
}

function lock(_random: Random, parts: Parts): Step[] {
  const { name, key, lease } = candidate(parts);
  return [
    step("Lock.Lock", { name, lease }),
    parts.plainStep(),
    step("Lock.Unlock", { key }),
  ];
}

function election(random: Random, parts: Parts): Step[] {
  const own = candidate(parts);
  const { name, lease } = own;
  const leader = (rev: string) =>
    random.chance(50) ? {} : { leader: { ...own, rev } };
  return [
    step("Election.Campaign", { name, lease, value: parts.value() }),
    step("Election.Proclaim", { ...leader("current"), value: parts.value() }),
    step("Lock.Lock", { name, lease }),
    step("Election.Leader", { name }),
    step("Election.Resign", leader(random.pick(["current", "current-1"]))),
  ];
}
