/**
 * Compares the responses of two servers to the same sequence, field by field, except for known
 * differences.
 *
 * @module
 */

import type { Exchange } from "./play.ts";
import type { Message } from "./client.ts";

/** A difference between two servers. */
export interface Difference {
  /** The index of the step in the sequence; null for a request that the player added. */
  readonly step: number | null;
  /** The same text for differences of the same kind. */
  readonly kind: string;
  /** `path: left ≠ right`. */
  readonly lines: readonly string[];
  readonly left: Exchange | null;
  readonly right: Exchange | null;
}

/**
 * What the comparison ignores or requests avoid, and why. `deno task diff etcd -- --help` prints
 * it.
 */
export const KNOWN_DIFFERENCES: Readonly<Record<string, string>> = {
  "header.cluster_id, header.member_id, header.raft_term":
    "they identify a cluster and its elections; none may be missing, " +
    "and ids must not change",
  "LeaseGrantResponse.ID when the server chooses it": "random; must not be 0",
  "LeaseTimeToLiveResponse.TTL by the duration of the sequence":
    "the remaining time depends on when the request arrives",
  "the shortest TTL that is granted":
    "depends on the election timeout; only longer TTLs are requested",
  "order of LeaseTimeToLiveResponse.keys": "random in etcd",
  "WatchResponse: how events are divided into messages, and header.revision of these messages":
    "depends on timing; the events of each watch are compared, and a " +
    "header must not be older than its events",
  "a progress request while a watch is behind or was compacted":
    "etcd drops it, and dkv responds once the watches have caught up; " +
    "the request is repeated or skipped",
  "transactions that change a key twice":
    "dkv refuses all of them as duplicate keys, etcd accepts some; " +
    "requests avoid those",
  "permissions of a role for two ranges with the same first key":
    "when one is granted again, dkv replaces it, but etcd may add a " +
    "duplicate; requests avoid such ranges",
  "the order of more than 12 keys that are equal in the sort target":
    "arbitrary in etcd; such ranges are sorted only by unique targets",
  "a request that is both too large and invalid":
    "dkv reports the size, etcd the mistake; requests avoid that",
  "HashKV at the revision of a recent compaction":
    "etcd responds from a cache, as of that compaction; requests avoid that",
  "some transactions during the alarm NOSPACE":
    "dkv is stricter; requests have only simple ones then",
  "members, hashes, sizes, Raft indexes, and whether a member leads":
    "they describe one cluster and its files",
  "the fields of etcd 3.6, and the header of DefragmentResponse":
    "only dkv sends them",
  "raising the alarm CORRUPT, and a downgrade to 3.4":
    "dkv refuses both; requests avoid them",
  "the fields of the gateway's errors, besides the code and message":
    "they depend on how etcd was built, and dkv sends all of them",
};

/** The fields of responses that the known differences leave out, by call. */
const UNCOMPARED: Readonly<Record<string, readonly string[]>> = {
  "Cluster.MemberList": ["members"],
  "Maintenance.Defragment": ["header"],
  "Maintenance.Hash": ["hash"],
  "Maintenance.HashKV": ["hash", "hash_revision"],
  "Maintenance.Status": [
    ...["dbSize", "dbSizeInUse", "leader"],
    ...["raftIndex", "raftTerm", "raftAppliedIndex"],
    ...["storageVersion", "dbSizeQuota", "downgradeInfo"],
  ],
};

/** By how much remaining times may differ, besides the age of the lease. */
const TTL_SECONDS_APART_MAX = 2;
/** How many lines of a difference are kept. */
const LINES_MAX = 20;
/** The length of {@linkcode Difference.kind}. */
const KIND_CHARACTERS_MAX = 160;
const HEADER_IDS = ["cluster_id", "member_id"] as const;

/** Checks that the ids in the headers of one server never change. */
export class HeaderIds {
  readonly #ids = new Map<string, unknown>();

  /** Returns the problems of a header. */
  problems(header: Record<string, unknown>): string[] {
    const problems: string[] = [];
    for (const name of HEADER_IDS) {
      const known = this.#ids.get(name) ?? header[name];
      this.#ids.set(name, known);
      if (header[name] !== known) {
        problems.push(`header.${name} was ${known} and is ${header[name]}`);
      }
      if (header[name] === "0") problems.push(`header.${name} is 0`);
    }
    if (header["raft_term"] === "0") problems.push("header.raft_term is 0");
    return problems;
  }
}

/** All differences between the exchanges with two servers, in order. */
export function differences(
  left: readonly Exchange[],
  right: readonly Exchange[],
  ids: readonly [HeaderIds, HeaderIds],
): Difference[] {
  const found: Difference[] = [];
  for (let at = 0; at < Math.max(left.length, right.length); at++) {
    const [l, r] = [left[at] ?? null, right[at] ?? null];
    const lines = l === null || r === null || l.call !== r.call
      ? [`${l?.call ?? "nothing"} ≠ ${r?.call ?? "nothing"}`]
      : compared(l, r, ids);
    if (lines.length === 0) continue;
    const [first = ""] = lines;
    found.push({
      step: (l ?? r)?.step ?? null,
      kind: `${(l ?? r)?.call} ${first.replace(/\d+/g, "N")}`.slice(
        0,
        KIND_CHARACTERS_MAX,
      ),
      lines: lines.slice(0, LINES_MAX),
      left: l,
      right: r,
    });
  }
  return found;
}

/** One line for each field that differs. */
function valueDifferences(
  left: unknown,
  right: unknown,
  path = "",
): string[] {
  if (left === right) return [];
  if (isObject(left) && isObject(right)) {
    const names = new Set([...Object.keys(left), ...Object.keys(right)]);
    return [...names].flatMap((name) =>
      valueDifferences(
        left[name],
        right[name],
        path === "" ? name : `${path}.${name}`,
      )
    );
  }
  return [`${path}: ${text(left)} ≠ ${text(right)}`];
}

function compared(
  left: Exchange,
  right: Exchange,
  ids: readonly [HeaderIds, HeaderIds],
): string[] {
  if (left.call === "problems") {
    return Object.entries({ left, right }).flatMap(([side, { outcome }]) =>
      (outcome as string[]).map((problem) => `${side}: ${problem}`)
    );
  }
  const problems: string[] = [];
  const l = masked(left, ids[0], problems);
  const r = masked(right, ids[1], problems);
  if (left.call === "Lease.LeaseTimeToLive") {
    alignTtl([l, r], Math.max(left.elapsedMs ?? 0, right.elapsedMs ?? 0));
  }
  return [...problems, ...valueDifferences(l, r)];
}

/** The outcome without known differences. */
function masked(
  exchange: Exchange,
  ids: HeaderIds,
  problems: string[],
): unknown {
  const { call, request, outcome } = exchange;
  if (call === "events") return outcome;
  if (call === "Maintenance.MoveLeader") {
    return JSON.stringify(outcome).replace(
      "not leader",
      "bad leader transferee",
    );
  }
  if (!isObject(outcome) || "error" in outcome) return outcome;
  if (!("response" in outcome)) {
    // The creation of a watch may have two outcomes.
    return Object.values(outcome).map((outcome) =>
      masked({ ...exchange, outcome }, ids, problems)
    );
  }
  const response = { ...outcome["response"] as Record<string, unknown> };
  for (const name of UNCOMPARED[call] ?? []) delete response[name];
  const header = response["header"] as Message | null | undefined;
  if (header === null) {
    problems.push("no header");
  } else if (header !== undefined) {
    problems.push(...ids.problems(header));
    response["header"] = { revision: header["revision"] };
  }
  if (call === "Lease.LeaseGrant" && (request["ID"] ?? "0") === "0") {
    if (response["ID"] === "0") problems.push("ID: 0");
    response["ID"] = "chosen";
  }
  if (call === "Lease.LeaseTimeToLive") {
    response["keys"] = [...response["keys"] as string[]].sort();
  }
  return { ...outcome, response };
}

/** Makes remaining times that are about equal the same. */
function alignTtl(outcomes: unknown[], elapsedMs: number): void {
  const [l, r] = outcomes.map((outcome) =>
    (outcome as { response?: { TTL: string } }).response
  );
  if (l === undefined || r === undefined) return;
  if (Number(l.TTL) < 0 || Number(r.TTL) < 0) return;
  if (
    Math.abs(Number(l.TTL) - Number(r.TTL)) <=
    TTL_SECONDS_APART_MAX + elapsedMs / 1000
  ) {
    l.TTL = r.TTL;
  }
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null;
}

function text(value: unknown): string {
  return JSON.stringify(value) ?? "nothing";
}
