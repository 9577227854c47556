/**
 * The addresses that a client uses. It begins with the addresses that the program has passed, and
 * learns the addresses of all members from each status. Once a node has failed, it uses the
 * members, too. So the client outlives the nodes that it was started with.
 *
 * Connections to members have the same options of TLS, and the same cluster id, as all others.
 *
 * @module
 */

import { parseHostPort } from "../../base/network/host_port.ts";
import type { NodeStatus } from "../../proto/formats/node_status.ts";
import { mayConnect } from "./runtime.ts";

const SCHEME_REGEXP = /^https?:\/\//;

export class MemberAddresses {
  /** The addresses that the program has passed. They stay in use, whoever the members are. */
  readonly given: readonly string[];
  /**
   * True if the client may use the members' addresses. Without the option `followMembers`, it is
   * undefined until a given address turns out to be a member's own address.
   */
  #follows: boolean | undefined;
  /** The addresses of the members that the client may use; empty unless it follows them. */
  #learned: readonly string[] = [];
  /** The log index of `#learned`. A node that lags behind would bring back removed members. */
  #index = 0;
  #hasNodeFailed = false;
  readonly #onChange: (addresses: readonly string[]) => void;

  /** `follows` is the option `followMembers`. `onChange` gets all addresses to use from now on. */
  constructor(
    given: readonly string[],
    { follows, onChange }: {
      follows: boolean | undefined;
      onChange: (addresses: readonly string[]) => void;
    },
  ) {
    this.given = given;
    this.#follows = follows;
    this.#onChange = onChange;
  }

  /** True if the client follows the members, and so should ask for them from time to time. */
  get isFollowing(): boolean {
    return this.#follows === true;
  }

  get learned(): readonly string[] {
    return this.#learned;
  }

  /** Call with each status from the client's own cluster. */
  learn({ members, defaultAppliedIndex: index }: NodeStatus): void {
    // A client that hasn't logged in gets no members.
    if (members.length === 0 || index < this.#index) return;
    this.#index = index;
    const scheme = this.given[0]?.match(SCHEME_REGEXP)?.[0] ?? "";
    const all = members.map(({ address }) => address).filter(isUsable)
      .map((address) => scheme + address);
    // If no given address is a member's own, the client is behind a proxy, which it may neither be
    // able nor meant to bypass.
    if (all.some((address) => this.#isGiven(address))) this.#follows ??= true;
    if (!this.#follows || all.join() === this.#learned.join()) return;
    this.#learned = all;
    if (this.#hasNodeFailed) this.#useMembers();
  }

  /** Call when no node of the client's cluster has answered at an address. */
  noteFailure(): void {
    if (this.#hasNodeFailed) return;
    this.#hasNodeFailed = true;
    this.#useMembers();
  }

  #useMembers(): void {
    const others = this.#learned.filter((address) => !this.#isGiven(address));
    this.#onChange([...this.given, ...others]);
  }

  #isGiven(address: string): boolean {
    return this.given.map(withoutAlias).includes(withoutAlias(address));
  }
}

function isUsable(address: string): boolean {
  return typeof parseHostPort(address) !== "string" && mayConnect(address);
}

function withoutAlias(address: string): string {
  return address.replace(/(?<=^|\/)localhost:/, "127.0.0.1:");
}
