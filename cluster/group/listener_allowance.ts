/**
 * Lets listeners of queues start although the reserved disk space runs low. Without listeners, the
 * backlog that has filled the disks could never drain. But each start writes to the history, so a
 * program that crashes and restarts for ever would use up the space that deletes need. Therefore a
 * leader accepts listeners only until they have written a fixed number of bytes.
 *
 * @see docs/decisions.md#a-full-disk-keeps-the-way-out-open
 * @module
 */

import { MIB } from "../../base/limits.ts";
import { findIn, type Footprint } from "../../store/footprint.ts";

/** Enough for about 2,000 starts of listeners. */
const ALLOWANCE_BYTES = 1 * MIB;
/** The versions of a listener's key, from its start to its removal. */
const VERSIONS_PER_LISTENER = 4;
/** About the size of such a version, without the name of its queue. */
const VERSION_BYTES = 100;

/** What the listeners of one group may still write while the reserve is low. */
export class ListenerAllowance {
  #leftBytes = ALLOWANCE_BYTES;

  /** Call while the disks have room. Restores the whole allowance. */
  renew(): void {
    this.#leftBytes = ALLOWANCE_BYTES;
  }

  /**
   * True if a request starts a listener, and some of the allowance is left. The listener is then
   * charged for the versions of its key.
   */
  admit(footprint: Footprint): boolean {
    const listener = findIn(
      footprint,
      (access) =>
        access.type === "useQueue" && access.startsListener ? access : null,
    );
    if (listener === null || this.#leftBytes <= 0) return false;
    const versionBytes = listener.queue.length + VERSION_BYTES;
    this.#leftBytes -= VERSIONS_PER_LISTENER * versionBytes;
    return true;
  }
}
