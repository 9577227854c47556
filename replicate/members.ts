/**
 * Membership: majorities, joint consensus and the steps from one configuration to the next (Raft
 * thesis, chapter 4).
 *
 * ```text
 *   {a b c}  --configure promote d, remove a-->  {b c d}&{a b c}  --committed-->  {b c d}
 *   simple                                       joint                            simple
 * ```
 *
 * A `Configuration` (`proto/peer.proto`) lists the voters and the learners. During a change,
 * `votersOutgoing` has the old voters, and `learnersNext` has the old voters that become learners.
 * A _held_ learner isn't promoted automatically, and a _place_ is the address of a member.
 *
 * As in the thesis, and unlike in etcd, a configuration takes effect as soon as it is in the log.
 * So a restarted replica knows the voters before it has applied anything. In return, a truncation
 * of the log can remove a configuration again.
 *
 * @module
 */

import { assert, DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import { isSameAddress } from "../base/network/address.ts";
import type {
  Configuration,
  ConfigurationChange,
  Index,
  MemberId,
  Place,
} from "./message.ts";

type Ids = readonly MemberId[];

/** The result of an election so far. */
export type VoteResult = "won" | "lost" | "pending";

/** A configuration and the index of its entry; 0 for the bootstrap configuration. */
export interface ConfigurationAt {
  readonly index: Index;
  readonly configuration: Configuration;
}

/**
 * The maximum number of members in a configuration. Bounds the cost of counting majorities and the
 * size of configuration entries.
 */
export const MEMBERS_MAX = 64;

/** Creates a configuration that isn't joint. The ids may be in any order. */
export function simpleConfiguration(
  voters: Ids,
  learners: Ids = [],
): Configuration {
  return normalized({ voters, votersOutgoing: [], learners, learnersNext: [] });
}

/**
 * Brings a configuration into its canonical form: sorts the members, and leaves out empty optional
 * fields and the addresses of former members.
 */
function normalized(draft: Configuration): Configuration {
  const { learnersHeld: held = [], places: known = [] } = draft;
  const members = membersOf(draft);
  const places = known.filter(({ member }) => members.includes(member))
    .sort((a, b) => a.member < b.member ? -1 : 1);
  const configuration = {
    voters: sorted(draft.voters),
    votersOutgoing: draft.votersOutgoing,
    learners: sorted(draft.learners),
    learnersNext: sorted(draft.learnersNext),
    ...held.length > 0 && { learnersHeld: sorted(held) },
    ...places.length > 0 && { places },
  };
  assertConfiguration(configuration);
  return configuration;
}

/** True while a membership change is in progress and the old and the new voters must each agree. */
export function isJoint(configuration: Configuration): boolean {
  return configuration.votersOutgoing.length > 0;
}

/** True if the member is a voter, in either half of a joint configuration. */
export function isVoter(configuration: Configuration, id: MemberId): boolean {
  return configuration.voters.includes(id) ||
    configuration.votersOutgoing.includes(id);
}

/** All members, sorted. Voters and learners both receive the log. */
export function membersOf(configuration: Configuration): MemberId[] {
  const { voters, votersOutgoing, learners } = configuration;
  return sorted([...voters, ...votersOutgoing, ...learners]);
}

/** All members that remain or join once the current change is complete, sorted. */
export function futureMembersOf(configuration: Configuration): MemberId[] {
  const { voters, learners, learnersNext } = configuration;
  return sorted([...voters, ...learners, ...learnersNext]);
}

/** The address of a member; undefined if only the configuration files contain it. */
export function placeOf(
  configuration: Configuration,
  member: MemberId,
): Place | undefined {
  return configuration.places?.find((place) => place.member === member);
}

/**
 * The highest index that a majority of the voters has reached. A joint configuration needs a
 * majority of the old voters and a majority of the new voters, so that neither set can decide alone
 * (Raft thesis, 4.3).
 */
export function committedIndex(
  configuration: Configuration,
  matchOf: (id: MemberId) => Index,
): Index {
  const index = majorityIndex(configuration.voters, matchOf);
  if (!isJoint(configuration)) return index;
  return Math.min(index, majorityIndex(configuration.votersOutgoing, matchOf));
}

/** Counts the votes of voters. Votes of other members are ignored. */
export function voteResult(
  configuration: Configuration,
  votes: ReadonlyMap<MemberId, boolean>,
): VoteResult {
  if (hasQuorum(configuration, (id) => votes.get(id) === true)) return "won";
  const mayWin = hasQuorum(configuration, (id) => votes.get(id) !== false);
  return mayWin ? "pending" : "lost";
}

/**
 * True if the members that pass a test include a majority of the voters. A joint configuration
 * needs a majority of both the old and the new voters.
 */
export function hasQuorum(
  configuration: Configuration,
  isActive: (id: MemberId) => boolean,
): boolean {
  return committedIndex(configuration, (id) => isActive(id) ? 1 : 0) === 1;
}

/**
 * The configuration that begins a change. If the change affects voters, the result is joint, and
 * {@linkcode leaveJoint} ends the change. If it only adds or removes learners, no majority changes,
 * and one step is enough.
 *
 * @throws {DkvError} `MEMBERSHIP_REFUSED` if the change is not possible.
 */
export function changeConfiguration(
  current: Configuration,
  change: ConfigurationChange,
): Configuration {
  assert(!isJoint(current), "Cannot change a joint configuration");
  checkChange(current, change);
  const { addLearners = [], promote = [], demote = [], remove = [] } = change;
  const { hold = [], places = [] } = change;
  const staying = without(current.voters, [...demote, ...remove]);
  const voters = [...staying, ...promote];
  const moves = [...promote, ...remove];
  const learners = [...without(current.learners, moves), ...addLearners];
  if (voters.length === 0) {
    refuse("the change leaves no voter");
  }
  const members = voters.length + learners.length + demote.length;
  if (members > MEMBERS_MAX) {
    refuse(`the group would have ${members} members, more than ${MEMBERS_MAX}`);
  }
  const { votersMax } = LIMITS;
  if (promote.length > 0 && voters.length > votersMax) {
    refuse(
      `the group would have ${voters.length} voters, more than ${votersMax}`,
    );
  }
  const touchesVoters = promote.length > 0 ||
    staying.length < current.voters.length;
  return normalized({
    voters,
    votersOutgoing: touchesVoters ? current.voters : [],
    learners,
    learnersNext: demote,
    learnersHeld: [...without(current.learnersHeld ?? [], moves), ...hold],
    places: [...placesBut(current, places.map((at) => at.member)), ...places],
  });
}

function without(ids: Ids, gone: Ids): MemberId[] {
  return ids.filter((id) => !gone.includes(id));
}

function placesBut({ places = [] }: Configuration, gone: Ids): Place[] {
  return places.filter(({ member }) => !gone.includes(member));
}

/** The configuration that follows a joint configuration: only the new voters remain. */
export function leaveJoint(joint: Configuration): Configuration {
  assert(isJoint(joint), "Cannot leave a configuration that is not joint");
  const learners = [...joint.learners, ...joint.learnersNext];
  return normalized({
    ...joint,
    votersOutgoing: [],
    learners,
    learnersNext: [],
  });
}

/** Throws unless the configuration satisfies every rule stated at {@linkcode Configuration}. */
function assertConfiguration(configuration: Configuration): void {
  const problem = configurationProblem(configuration);
  assert(problem === null, problem ?? "");
}

/** The first rule stated at {@linkcode Configuration} that is broken; null if there is none. */
export function configurationProblem(
  configuration: Configuration,
): string | null {
  const { voters, votersOutgoing, learners, learnersNext } = configuration;
  const { learnersHeld = [], places = [] } = configuration;
  if (voters.length === 0) return "Configuration without voters";
  const placed = places.map(({ member }) => member);
  const unsorted = [
    voters,
    votersOutgoing,
    learners,
    learnersNext,
    learnersHeld,
    placed,
  ]
    .find((set) => set.some((id, i) => i > 0 && set[i - 1]! >= id));
  if (unsorted !== undefined) return `Members are not sorted: ${unsorted}`;
  const all = membersOf(configuration);
  const rules: [Ids, (id: MemberId) => boolean, string][] = [
    [learners, (id) => !isVoter(configuration, id), "both voter and learner"],
    [learnersHeld, (id) => learners.includes(id), "held, but no learner"],
    [placed, (id) => all.includes(id), "no member, but has an address"],
    [
      learnersNext,
      (id) => votersOutgoing.includes(id) && !voters.includes(id),
      "in learnersNext, but no outgoing voter",
    ],
  ];
  for (const [members, isValid, problem] of rules) {
    const wrong = members.find((id) => !isValid(id));
    if (wrong !== undefined) return `Member ${wrong} is ${problem}`;
  }
  return null;
}

/**
 * The configurations in the log. A configuration is in effect as soon as its entry is appended,
 * committed or not (Raft thesis, 4.1). A new leader may replace an uncommitted entry, and the
 * previous configuration is then in effect again. So the history keeps the last committed
 * configuration and all later configurations.
 */
export class ConfigurationHistory {
  /** In the order of the log. The first configuration is committed, so it is never truncated. */
  #stack: ConfigurationAt[] = [];

  constructor(base: ConfigurationAt) {
    this.reset(base);
  }

  /** The configuration in effect. */
  get latest(): ConfigurationAt {
    return this.#stack.at(-1)!;
  }

  /**
   * True if the member is a voter in any configuration of the history. A removed voter must be able
   * to campaign until its removal is committed (Raft thesis, 4.2.2), or there may be no leader.
   *
   * For example, A is being removed from {A, B}. As the leader, A appends the final configuration
   * {B}, and restarts before B has that entry. B is still in the joint configuration, so B needs
   * the vote of A, which A refuses because its own log is longer. Only A can win, with B's vote.
   */
  mayCampaign(id: MemberId): boolean {
    return this.#stack.some((at) => isVoter(at.configuration, id));
  }

  /** Adds the configuration of an entry that was appended. */
  push(at: ConfigurationAt): void {
    assertConfiguration(at.configuration);
    assert(
      at.index > this.latest.index,
      `Configuration at ${at.index} does not follow the one at ${this.latest.index}`,
    );
    this.#stack.push(at);
  }

  /**
   * Call when the entries from `from` on are replaced. Removes their configurations, and returns
   * true if there were any.
   */
  truncate(from: Index): boolean {
    const before = this.#stack.length;
    while (this.latest.index >= from) {
      assert(
        this.#stack.length > 1,
        `Truncating from ${from} would remove the committed configuration at ${this.latest.index}`,
      );
      this.#stack.pop();
    }
    return this.#stack.length !== before;
  }

  /** Call when the commit index has risen. Drops all before the last committed configuration. */
  committed(commit: Index): void {
    while ((this.#stack[1]?.index ?? Infinity) <= commit) this.#stack.shift();
  }

  /** Starts over with the configuration of a snapshot. */
  reset(base: ConfigurationAt): void {
    assertConfiguration(base.configuration);
    this.#stack = [base];
  }

  /** See `Replica.dump`. */
  dump() {
    return { stack: [...this.#stack] };
  }
}

function sorted(ids: Ids): MemberId[] {
  return [...new Set(ids)].sort();
}

function majorityIndex(
  voters: Ids,
  matchOf: (id: MemberId) => Index,
): Index {
  // This runs for every read and write. With few voters, counting is faster than sorting.
  let highest = 0;
  for (const candidate of voters) {
    const index = matchOf(candidate);
    if (index <= highest) continue;
    let reached = 0;
    for (const voter of voters) if (matchOf(voter) >= index) reached++;
    if (2 * reached > voters.length) highest = index;
  }
  return highest;
}

function checkChange(
  current: Configuration,
  change: ConfigurationChange,
): void {
  const { addLearners = [], promote = [], demote = [], remove = [] } = change;
  const { hold = [], places = [] } = change;
  const all = [...addLearners, ...promote, ...demote, ...remove];
  if (all.length + places.length === 0) refuse("the change is empty");
  if (new Set(all).size !== all.length) {
    refuse("the change names a member twice");
  }
  const members = membersOf(current);
  for (const id of addLearners) {
    if (members.includes(id)) refuse(`${id} is already a member`);
  }
  const checkAmong = (ids: Ids, known: Ids, what: string) => {
    const [other] = without(ids, known);
    if (other !== undefined) refuse(`${other} is not ${what}`);
  };
  checkAmong(hold, addLearners, "one of the new members");
  checkPlaces(current, change);
  checkAmong(promote, current.learners, "a learner");
  checkAmong(demote, current.voters, "a voter");
  checkAmong(remove, members, "a member");
}

/** Refuses an address for a member that is leaving or unknown, or that another member has. */
function checkPlaces(
  current: Configuration,
  { addLearners = [], remove = [], places = [] }: ConfigurationChange,
): void {
  const members = [...membersOf(current), ...addLearners];
  const moved = places.map(({ member }) => member);
  if (new Set(moved).size !== moved.length) {
    refuse("the change places a member twice");
  }
  const taken = placesBut(current, [...remove, ...moved]);
  for (const place of places) {
    const { member, address } = place;
    if (!members.includes(member) || remove.includes(member)) {
      refuse(`${member} is not a member`);
    }
    const other = taken.find((at) => isSameAddress(at.address, address));
    if (other !== undefined) {
      refuse(`${other.member} has the address ${address}`);
    }
    taken.push(place);
  }
}

/** Refuses a membership change: throws a `DkvError` with the code `MEMBERSHIP_REFUSED`. */
export function refuse(reason: string): never {
  throw new DkvError(
    "MEMBERSHIP_REFUSED",
    `Membership change refused: ${reason}`,
  );
}

/** A configuration as the fields of a log line. */
export function describeConfiguration(
  configuration: Configuration,
): Record<string, string> {
  const { voters, votersOutgoing, learners, places = [] } = configuration;
  return {
    voters: voters.join(","),
    ...votersOutgoing.length > 0 && { outgoing: votersOutgoing.join(",") },
    ...learners.length > 0 && { learners: learners.join(",") },
    ...places.length > 0 &&
      { places: places.map((at) => `${at.member}@${at.address}`).join(",") },
  };
}
