/**
 * Notices that the cluster has removed this node. The leader just stops sending to a removed
 * member. Without this check, the node would run on for ever without a leader, and its operator
 * wouldn't learn why.
 *
 * A node counts as removed only if a committed configuration lacks it: either the configuration
 * that the node has applied itself, or a later configuration that a voter reports. An uncommitted
 * configuration proves nothing. A new leader may discard it, and until it is committed, the other
 * voters may be unable to elect a leader without this node (Raft thesis, 4.2.2).
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Hello, Report } from "../../proto/generated/peer.ts";
import { membersOf } from "../../replicate/members.ts";
import type {
  Configuration,
  Index,
  MemberId,
} from "../../replicate/message.ts";
import {
  isRejoined,
  type KnownMembers,
  nodeOfMember,
} from "../peer/identity.ts";
import type { Ask } from "../peer/questions.ts";

/**
 * A node checks for its removal each time it has been without a leader for this long. An ordinary
 * election ends sooner, and so causes no questions.
 */
const CHECK_TICKS = 60;
/** How long a voter has to answer. */
const ANSWER_MS = 2000;

export interface RemovalCheckOptions {
  /** What this node knows about the group `default`. */
  readonly main: {
    readonly member: MemberId;
    readonly leader: MemberId | null;
    /** The newest configuration in the log, which may not be committed yet. */
    readonly latestConfiguration: Configuration;
  };
  /** The newest configuration that this node has applied, and the index of its log entry. */
  readonly applied: () => {
    readonly configuration: Configuration;
    readonly index: Index;
  };
  readonly known: Pick<KnownMembers, "refusalOf">;
  readonly addressOf: (nodeId: string) => string | undefined;
  readonly hello: () => Hello;
  readonly ask: Ask;
}

export class RemovalCheck {
  readonly #options: RemovalCheckOptions;
  /**
   * False for a joining node until it has applied a configuration that includes it. Such a node
   * first receives old configurations, which lack it although nobody has removed it.
   */
  #wasMember: boolean;
  #leaderlessTicks = 0;
  #isRemoved = false;

  constructor(options: RemovalCheckOptions) {
    this.#options = options;
    this.#wasMember = !isRejoined(options.main.member);
  }

  /** Call on every tick. Returns true if the node's removal is known to be committed. */
  tick(): boolean {
    const { main, applied } = this.#options;
    this.#wasMember ||= this.#isIn(applied().configuration);
    if (main.leader !== null || !this.#wasMember) {
      this.#leaderlessTicks = 0;
    } else if (++this.#leaderlessTicks % CHECK_TICKS === 0) {
      this.#check();
    }
    return this.#isRemoved;
  }

  #isIn(configuration: Configuration): boolean {
    return membersOf(configuration).includes(this.#options.main.member);
  }

  #check(): void {
    const { main: { member, latestConfiguration }, applied } = this.#options;
    // The latest configuration matters too, because an operator may have added the node again.
    if (
      !this.#isIn(applied().configuration) && !this.#isIn(latestConfiguration)
    ) {
      this.#isRemoved = true;
      return;
    }
    for (const voter of latestConfiguration.voters) {
      if (voter !== member) this.#ask(voter);
    }
  }

  /** Asks a voter for the members of its last committed configuration. */
  #ask(voter: MemberId): void {
    const { addressOf, ask, hello } = this.#options;
    const nodeId = nodeOfMember(voter);
    const address = addressOf(nodeId);
    if (address === undefined) return;
    ask(
      { nodeId, address },
      {
        // The hello introduces this node. With a node id in it, the voter would take this node for
        // a node that is starting.
        hello: { ...hello(), nodeId: "" },
        timeoutMs: ANSWER_MS,
        respond: (response) => {
          if (response instanceof DkvError) return;
          this.#isRemoved ||= this.#isFrom(voter, response) &&
            this.#showsRemoval(response);
        },
      },
    );
  }

  /**
   * True if a report comes from the voter's own data directory. A node of another cluster may be
   * listening at the voter's address, and its members say nothing about this cluster.
   */
  #isFrom(voter: MemberId, { hello }: Report): boolean {
    return hello.memberId === voter &&
      this.#options.known.refusalOf(voter, hello) === null;
  }

  /** True if a report lacks this node, and is newer than what this node has applied. */
  #showsRemoval({ members, configurationIndex }: Report): boolean {
    const { main, applied } = this.#options;
    return configurationIndex > applied().index &&
      !members.includes(main.member);
  }
}
