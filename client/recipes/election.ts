/**
 * Elections among programs: one leads, the others wait, and any program can observe the leader. An
 * election works like a lock (`candidate.ts`).
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import {
  CALL_OPTIONS,
  type CallOptions,
  checkBytes,
  checkOptions,
} from "../calls/arguments.ts";
import {
  CAMPAIGN_OPTIONS,
  type CampaignOptions,
  type Candidate,
  type Contest,
  Holding,
  win,
} from "./candidate.ts";
import type { Value } from "../calls/keys.ts";
import type { Entry } from "../calls/result.ts";
import { promptsOf } from "../keys/watch.ts";

/**
 * An election among programs. `Client.election` returns one.
 *
 * ```ts
 * import { connect } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * const election = kv.election("leader");
 * const leadership = await election.campaign("worker 7");
 * console.log(`elected, with fencing token ${leadership.token}`);
 * for await (const leader of election.observe()) {
 *   console.log(leader === null ? "nobody leads" : `${leader.text()} leads`);
 *   break;
 * }
 * await leadership.resign();
 * await kv.close();
 * ```
 */
export class Election {
  /** The name that all candidates use. */
  readonly name: string;
  readonly #contest: Contest;

  /**
   * Use `Client.election`.
   *
   * @internal
   */
  constructor(contest: Contest) {
    this.name = contest.name;
    this.#contest = contest;
  }

  /**
   * Joins the election and waits until this program leads. `value` describes it to observers, for
   * example a name or an address. The wait outlasts an outage, like the wait for a lock.
   *
   * The cost grows with the waiting programs, because the node looks for the last one among them.
   *
   * @throws {DkvError} DEADLINE_EXCEEDED if it doesn't lead within `waitMs`.
   */
  async campaign(
    value: Value,
    options: CampaignOptions = {},
  ): Promise<Leadership> {
    checkBytes("value", value);
    checkOptions(options, CAMPAIGN_OPTIONS);
    return new Leadership((await win(this.#contest, { value, ...options }))!);
  }

  /**
   * Returns the entry of the leader, with its description as the value; null if there is no leader.
   * The key is the leader's lease in hexadecimal, a space, and its host and process.
   *
   * The cost grows with the waiting candidates, because it reads them all to find the oldest.
   */
  async leader(options: CallOptions = {}): Promise<Entry | null> {
    checkOptions(options, CALL_OPTIONS);
    let leader: Entry | null = null;
    for await (const entry of this.#contest.candidates.list(options)) {
      if (leader === null || entry.createRevision < leader.createRevision) {
        leader = entry;
      }
    }
    return leader;
  }

  /**
   * Yields the entry of the current leader, and then the new entry whenever the leader or its
   * description changes; null while there is no leader. Leaders that succeed each other quickly may
   * be skipped. Like a watch, it outlasts every outage, unless you pass `timeoutMs`, which applies
   * to each read.
   *
   * The cost grows with the waiting candidates, because it calls `leader` after each change.
   */
  async *observe(
    options: CallOptions = {},
  ): AsyncGenerator<Entry | null, void, undefined> {
    checkOptions(options, CALL_OPTIONS);
    const { signal, timeoutMs = Infinity } = options;
    const open = () => this.#contest.candidates.watch({ signal });
    let last: Entry | null | undefined;
    for await (const change of promptsOf(open)) {
      // `change` is null when a watch has just opened, at the start or after a compaction.
      // Changes of waiting candidates don't matter, nor do changes older than the last read.
      const isIrrelevant = change && last &&
        (change.key !== last.key || change.revision <= last.modRevision);
      if (isIrrelevant) continue;
      const leader = await this.leader({ signal, timeoutMs });
      if (last === undefined || leader?.modRevision !== last?.modRevision) {
        yield last = leader;
      }
    }
  }
}

/**
 * The leadership of a program that won an election. `Election.campaign` returns it.
 *
 * ```ts
 * import { connect } from "@dkv/client";
 *
 * const kv = await connect("127.0.0.1:50051");
 * const leadership = await kv.election("leader").campaign("worker 7");
 * await leadership.proclaim("worker 7, busy");
 * if (!leadership.signal.aborted) {
 *   await kv.atomic().guard(leadership.guard).put("plan", "…").commit();
 * }
 * await leadership.resign();
 * await kv.close();
 * ```
 */
export class Leadership extends Holding {
  readonly #candidate: Candidate;

  /**
   * Use {@linkcode Election.campaign}.
   *
   * @internal
   */
  constructor(candidate: Candidate) {
    super(candidate);
    this.#candidate = candidate;
  }

  /**
   * Changes the description that observers see.
   *
   * @throws {DkvError} LEASE_NOT_FOUND if the leadership is lost.
   */
  async proclaim(value: Value, options: CallOptions = {}): Promise<void> {
    checkBytes("value", value);
    const { contest: { candidates }, key } = this.#candidate;
    const { ok } = await candidates.atomic().guard(this.guard)
      .put(key, value, { lease: this.lease }).commit(options);
    if (ok) return;
    const text = `The leadership of ${this.name} is lost`;
    throw new DkvError("LEASE_NOT_FOUND", text);
  }

  /** Ends the leadership; the next candidate becomes the leader. */
  async resign(options: CallOptions = {}): Promise<void> {
    await this.leave(options);
  }
}
