/**
 * What the search explores: where it starts, and how often each kind of event may happen. The
 * network is not limited: it may deliver each message at any time, several times or never.
 *
 * @module
 */

import { simpleConfiguration } from "../../replicate/members.ts";
import type { ConfigurationChange, MemberId } from "../../replicate/message.ts";
import type { Event, Setup } from "./machine.ts";

/** The kinds of events that a scenario limits. */
export const KINDS = [
  "timeout",
  "crash",
  "propose",
  "heartbeat",
  "read",
  "change",
  "transfer",
  "unreachable",
  "compact",
] as const;
export type Kind = typeof KINDS[number];

/** A kind of event can be allowed at most this often. */
export const ALLOWED_MAX = 7;

/** A part of all possible runs that can be explored completely. */
export interface Scenario {
  readonly name: string;
  readonly what: string;
  /** How often each kind of event may happen, at any replica. The default is never. */
  readonly allowed: Partial<Record<Kind, number>>;
  /** False: starts with empty disks. True: "a" leads, and everything is committed. */
  readonly isElected: boolean;
  /** Two messages may arrive in one turn, before the disk is synced. */
  readonly pairs?: true;
  /** The membership changes that a leader may get. */
  readonly changes?: readonly ConfigurationChange[];
}

export const MEMBERS = ["a", "b", "c"] as const;

/** The leader leaves, it remains alone, and a voter becomes a learner and a voter again. */
const CHANGES: readonly ConfigurationChange[] = [
  { remove: ["a"] },
  { remove: ["b", "c"] },
  { demote: ["c"] },
  { promote: ["c"] },
];

export const SCENARIOS: readonly Scenario[] = [
  {
    name: "bootstrap",
    what: "three empty replicas elect their first leaders",
    isElected: false,
    allowed: { timeout: 2, crash: 1 },
  },
  {
    name: "elections",
    what: "replicas crash during changes of leaders",
    isElected: true,
    allowed: { timeout: 2, crash: 2 },
  },
  {
    name: "terms",
    what: "three changes of leaders",
    isElected: true,
    allowed: { timeout: 3 },
  },
  {
    name: "replication",
    what: "entries replace others that were not committed",
    isElected: true,
    allowed: { timeout: 2, propose: 1 },
  },
  {
    name: "crashes",
    what: "replicas crash while an entry is replicated",
    isElected: true,
    allowed: { timeout: 1, crash: 1, propose: 1, heartbeat: 1 },
  },
  {
    name: "turns",
    what: "two messages arrive before the disk is synced",
    isElected: true,
    allowed: { timeout: 1, crash: 1, propose: 1 },
    pairs: true,
  },
  {
    name: "repair",
    what: "a leader finds out what a replica has after a crash",
    isElected: true,
    allowed: { timeout: 1, crash: 1, propose: 1, unreachable: 1 },
  },
  {
    name: "snapshots",
    what: "a replica needs entries that are no longer in the log",
    isElected: true,
    allowed: { timeout: 1, propose: 1, heartbeat: 1, compact: 1 },
  },
  {
    name: "reads",
    what: "reads during a change of leaders",
    isElected: true,
    allowed: { timeout: 1, read: 2 },
  },
  {
    name: "late-reads",
    what: "a new leader doesn't know yet what is committed",
    isElected: true,
    allowed: { timeout: 1, propose: 1, read: 1 },
  },
  {
    name: "transfer",
    what: "leadership is transferred while an entry is replicated",
    isElected: true,
    allowed: { timeout: 1, propose: 1, transfer: 1 },
  },
  {
    name: "members",
    what: "two membership changes during a change of leaders and a crash",
    isElected: true,
    allowed: { timeout: 1, crash: 1, change: 2 },
    changes: CHANGES,
  },
  {
    name: "member-writes",
    what: "an entry is replicated during a membership change",
    isElected: true,
    allowed: { timeout: 1, propose: 1, change: 1 },
    changes: CHANGES,
  },
  {
    name: "member-elections",
    what: "leaders change while only one replica remains",
    isElected: true,
    allowed: { timeout: 2, crash: 1, change: 1 },
    changes: [{ remove: ["b", "c"] }],
  },
];

/** What the replicas of a scenario have in common. */
export function setupOf({ allowed }: Scenario): Setup {
  return {
    configuration: simpleConfiguration(MEMBERS),
    hasReads: allowed.read !== undefined,
  };
}

/** The events of one kind at a member, when `left` more are allowed. */
export function eventsOf(
  kind: Kind,
  { scenario, member, left }: {
    scenario: Scenario;
    member: MemberId;
    left: number;
  },
): Event[] {
  const others = MEMBERS.filter((other) => other !== member);
  switch (kind) {
    case "read":
      return [{ type: kind, id: left }];
    case "change":
      return (scenario.changes ?? []).map((change) => ({ type: kind, change }));
    case "transfer":
      return others.map((target) => ({ type: kind, target }));
    case "unreachable":
      return others.map((other) => ({ type: kind, member: other }));
    default:
      return [{ type: kind }];
  }
}
