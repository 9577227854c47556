/**
 * Membership: majorities, joint consensus and the steps from one configuration to the next (Raft
 * thesis, chapter 4).
 *
 * ```text
 *   {a b c}  --configure promote d, remove a-->  {b c d}&{a b c}  --committed-->  {b c d}
 *   simple                                       joint                            simple
 * ```
 *
 * @module
 */

import { isSameAddress } from "../base/address.ts";
import { assert, DkvError } from "../base/errors.ts";
import { LIMITS } from "../base/limits.ts";
import type {
  Configuration,
  ConfigurationChange,
  Index,
  MemberId,
  Place,
} from "./message.ts";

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
  voters: readonly MemberId[],
  learners: readonly MemberId[] = [],
  { held = [], places = [] }: {
    held?: readonly MemberId[] | undefined;
    places?: readonly Place[] | undefined;
  } = {},
): Configuration {
  const configuration = {
    voters: sorted(voters),
    votersOutgoing: [],
    learners: sorted(learners),
    learnersNext: [],
    ...heldField(held),
    ...placesField(places),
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
 * The highest index that a majority has reached; in a joint configuration, a majority of each half.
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
  const incoming = majorityVote(configuration.voters, votes);
  if (!isJoint(configuration)) return incoming;
  const outgoing = majorityVote(configuration.votersOutgoing, votes);
  if (incoming === "lost" || outgoing === "lost") return "lost";
  return incoming === "won" && outgoing === "won" ? "won" : "pending";
}

/**
 * True if the active members include a majority; in a joint configuration, a majority of each half.
 */
export function hasQuorum(
  configuration: Configuration,
  isActive: (id: MemberId) => boolean,
): boolean {
  return committedIndex(configuration, (id) => isActive(id) ? 1 : 0) === 1;
}

/**
 * The configuration after a change. It is joint if the change affects voters. If only learners are
 * added or removed, it is simple, since no majority changes.
 *
 * @throws {DkvError} `MEMBERSHIP_REFUSED` if the change is not possible.
 */
export function changeConfiguration(
  current: Configuration,
  change: ConfigurationChange,
): Configuration {
  assert(!isJoint(current), "Cannot change a joint configuration");
  const {
    addLearners = [],
    promote = [],
    demote = [],
    remove = [],
    hold = [],
    places = [],
  } = change;
  checkChange(current, { addLearners, promote, demote, remove, hold, places });
  const leaves = new Set([...demote, ...remove]);
  const voters = sorted([
    ...current.voters.filter((id) => !leaves.has(id)),
    ...promote,
  ]);
  const moves = new Set([...promote, ...remove]);
  const learners = sorted([
    ...current.learners.filter((id) => !moves.has(id)),
    ...addLearners,
  ]);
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
    current.voters.some((id) => leaves.has(id));
  const next: Configuration = {
    voters,
    votersOutgoing: touchesVoters ? current.voters : [],
    learners,
    learnersNext: sorted(demote),
    ...heldField([
      ...(current.learnersHeld ?? []).filter((id) => !moves.has(id)),
      ...hold,
    ]),
  };
  const all = membersOf(next);
  const moved = new Set(places.map(({ member }) => member));
  const placed = {
    ...next,
    ...placesField([
      ...(current.places ?? []).filter(({ member }) =>
        all.includes(member) && !moved.has(member)
      ),
      ...places,
    ]),
  };
  assertConfiguration(placed);
  return placed;
}

/** The simple configuration that ends a joint one. */
export function leaveJoint(joint: Configuration): Configuration {
  assert(isJoint(joint), "Cannot leave a configuration that is not joint");
  const { voters, learnersHeld: held } = joint;
  const learners = [...joint.learners, ...joint.learnersNext];
  const places = joint.places?.filter(({ member }) =>
    voters.includes(member) || learners.includes(member)
  );
  return simpleConfiguration(voters, learners, { held, places });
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
  const rules: [readonly MemberId[], (id: MemberId) => boolean, string][] = [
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
 * committed or not, and until the entry is truncated. So every configuration that a truncation
 * could restore is kept.
 */
export class ConfigurationHistory {
  /** In order of their indexes. The first one is committed and can't be truncated. */
  #stack: ConfigurationAt[];

  constructor(base: ConfigurationAt) {
    assertConfiguration(base.configuration);
    this.#stack = [base];
  }

  /** The configuration in effect. */
  get latest(): ConfigurationAt {
    return this.#stack.at(-1)!;
  }

  /**
   * True if the member is a voter in the configuration in effect or in one that a truncation could
   * restore. A voter of such an earlier configuration must be able to campaign, too (Raft thesis, 4.2.2):
   *
   * ```text
   *   1 leads with {2}&{1 2}, appends {2} and crashes before 2 has the entry. By {2}&{1 2}, 2 needs
   *   the vote of 1, which refuses because its log is longer. By {2}, 1 needs only the vote of 2.
   * ```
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
   * Removes the configurations at `from` and later; returns true if another one is now in effect.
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

  /** Drops the configurations that a truncation can no longer restore. */
  committed(commit: Index): void {
    while ((this.#stack[1]?.index ?? Infinity) <= commit) this.#stack.shift();
  }

  /** For {@linkcode Replica.toJSON}. */
  toJSON() {
    return this.#stack;
  }

  /** Starts over with the configuration of a snapshot. */
  reset(base: ConfigurationAt): void {
    assertConfiguration(base.configuration);
    this.#stack = [base];
  }
}

/** The field is absent if empty. */
function heldField(
  held: readonly MemberId[],
): Pick<Configuration, "learnersHeld"> {
  return held.length === 0 ? {} : { learnersHeld: sorted(held) };
}

/** The field is absent if empty. */
function placesField(places: readonly Place[]): Pick<Configuration, "places"> {
  if (places.length === 0) return {};
  return {
    places: places.toSorted((a, b) => a.member < b.member ? -1 : 1),
  };
}

function sorted(ids: readonly MemberId[]): MemberId[] {
  return [...new Set(ids)].sort();
}

function majorityIndex(
  voters: readonly MemberId[],
  matchOf: (id: MemberId) => Index,
): Index {
  // In descending order, the element at n / 2 is the highest index that more than half have
  // reached.
  const matches = voters.map(matchOf).sort((a, b) => b - a);
  return matches[voters.length >> 1]!;
}

function majorityVote(
  voters: readonly MemberId[],
  votes: ReadonlyMap<MemberId, boolean>,
): VoteResult {
  let granted = 0;
  let refused = 0;
  for (const id of voters) {
    const vote = votes.get(id);
    if (vote === true) granted += 1;
    else if (vote === false) refused += 1;
  }
  const majority = (voters.length >> 1) + 1;
  if (granted >= majority) return "won";
  return voters.length - refused < majority ? "lost" : "pending";
}

type CompleteChange = {
  [Part in keyof ConfigurationChange]-?: NonNullable<ConfigurationChange[Part]>;
};

function checkChange(
  current: Configuration,
  change: CompleteChange,
): void {
  const all = [
    ...change.addLearners,
    ...change.promote,
    ...change.demote,
    ...change.remove,
  ];
  const { places } = change;
  if (all.length + places.length === 0) refuse("the change is empty");
  if (new Set(all).size !== all.length) {
    refuse("the change names a member twice");
  }
  const members = membersOf(current);
  for (const id of change.addLearners) {
    if (members.includes(id)) refuse(`${id} is already a member`);
  }
  for (const id of change.hold) {
    if (!change.addLearners.includes(id)) {
      refuse(`${id} is not one of the new members`);
    }
  }
  checkPlaces(current, change);
  for (const id of change.promote) {
    if (!current.learners.includes(id)) refuse(`${id} is not a learner`);
  }
  for (const id of change.demote) {
    if (!current.voters.includes(id)) refuse(`${id} is not a voter`);
  }
  for (const id of change.remove) {
    if (!members.includes(id)) refuse(`${id} is not a member`);
  }
}

/** Refuses addresses that another remaining member has. */
function checkPlaces(
  current: Configuration,
  { addLearners, remove, places }: CompleteChange,
): void {
  const members = [...membersOf(current), ...addLearners];
  const moved = places.map(({ member }) => member);
  if (new Set(moved).size !== moved.length) {
    refuse("the change places a member twice");
  }
  const gone = [...remove, ...moved];
  const taken = (current.places ?? [])
    .filter(({ member }) => !gone.includes(member));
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
    ...(votersOutgoing.length > 0
      ? { outgoing: votersOutgoing.join(",") }
      : {}),
    ...(learners.length > 0 ? { learners: learners.join(",") } : {}),
    ...(places.length > 0
      ? { places: places.map((at) => `${at.member}@${at.address}`).join(",") }
      : {}),
  };
}
