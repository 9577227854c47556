/**
 * A replica on a simulated machine, as clients and checkers see it.
 *
 * @module
 */

import type { Group } from "../../group/group.ts";
import type { MemberId } from "../../replicate/message.ts";
import type { SimDisk } from "./disk.ts";

export interface SimReplica {
  /** The name of the machine. */
  readonly name: string;
  readonly member: MemberId;
  readonly disk: SimDisk;
  /** Null while the machine is down. */
  readonly group: Group | null;
  /** The number of starts. */
  readonly generation: number;
  readonly isUp: boolean;
  readonly pausedUntilMs: number;
  /** How long the commits of the current turn took. */
  readonly turnMs: number;
  readonly diskExhausted: boolean;
  /** Callbacks of pending client calls, which fail when the machine dies. */
  readonly calls: Set<() => void>;
  /** Runs a function in the process as soon as it can run, unless it dies before. */
  whenAvailable(run: (group: Group) => void): void;
  /** Runs a function outside of turns that may find the disk damaged. */
  guard(run: () => void): void;
}
