/**
 * The stored addresses that a moved data directory must not use.
 *
 * The cluster stores the addresses of the members that were added or moved while it was running. A
 * copy of the data directories has these addresses, too, and is the same cluster in every other
 * respect. If the copy used them, its nodes would connect to the original's nodes, and would send
 * their clients there. A node can't tell a copy from a move. So a directory remembers its address,
 * and at any other address, everything that the cluster has stored until then is "stale".
 *
 * A directory without this module's file takes the address of its next start as its own.
 *
 * Only the advertised address counts: another listen address, or another IP address for the same
 * name, isn't a move. Stale addresses stay stale after restarts, and a node with an empty directory
 * learns them from the moved nodes.
 *
 * The price: after a move, the configuration file must list the members.
 *
 * @module
 */

import { z } from "zod";
import {
  type JsonDisk,
  JsonFile,
  type OnDurable,
} from "../../base/files/background_files.ts";
import { checked, unlessFull } from "../../base/files/files.ts";
import { canonicalAddress, isSameAddress } from "../../base/network/address.ts";
import { MEMBERS_MAX } from "../../replicate/members.ts";

/** A node, and a `host:port` for it. */
export interface NodeAddress {
  readonly nodeId: string;
  readonly address: string;
}

/** The contents of `address.json`. */
const SAVED = z.object({
  /** The node's address at its last start. */
  address: z.string().min(1),
  /** Each as `ID=HOST:PORT`, the oldest first. */
  stale: z.array(z.string()),
});

/** Enough for several moves of the largest cluster. Beyond it, the oldest addresses are dropped. */
const STALE_MAX = 4 * MEMBERS_MAX;

/** The address of a data directory and its stale addresses, saved in `address.json`. */
export class StaleAddresses {
  readonly #file: JsonFile;
  /** Null until the directory has been used at an address. */
  #address: string | null;
  #stale: ReadonlySet<string>;
  /** True if {@linkcode startAt} has found another address than the file has. */
  #hasNewAddress = false;

  /** @throws {DkvError} DATA_CORRUPT */
  constructor(directory: string, disk?: JsonDisk) {
    const file = this.#file = new JsonFile(`${directory}/address.json`, disk);
    const json = file.read();
    const saved = json === undefined ? null : checked(file.path, json, SAVED);
    this.#address = saved?.address ?? null;
    this.#stale = new Set(saved?.stale);
  }

  /** The stale addresses as `ID=HOST:PORT,…`; empty if there are none. */
  get text(): string {
    return [...this.#stale].join();
  }

  /**
   * True while an {@linkcode update} is being saved. The node must not take log entries meanwhile:
   * after a crash, it would have their addresses without knowing that they are stale.
   */
  get isSaving(): boolean {
    return this.#file.isWriting;
  }

  has(stored: NodeAddress): boolean {
    return this.#stale.size > 0 && this.#stale.has(entryOf(stored));
  }

  /**
   * Call at each start, with the addresses that the cluster has stored. They become stale if the
   * node has another address than at its last start, unless the cluster expects the node here.
   * Returns the previous address if the stored addresses have become stale, and otherwise null.
   * Nothing is written until {@linkcode saveStart}.
   */
  startAt(own: NodeAddress, stored: readonly NodeAddress[]): string | null {
    const previous = this.#address;
    if (previous !== null && isSameAddress(previous, own.address)) return null;
    this.#address = own.address;
    const entries = stored.map(entryOf);
    const hasMoved = previous !== null && !entries.includes(entryOf(own));
    const left = hasMoved
      ? [...entries, entryOf({ ...own, address: previous })]
      : [];
    this.#stale = this.#changed(left, [own]);
    this.#hasNewAddress = true;
    return hasMoved ? previous : null;
  }

  /**
   * Adds the stale addresses of another node, as in {@linkcode text}, and then removes the
   * addresses that have proved right. Returns true if anything has changed. The change is then
   * saved in the background, and `done` gets the outcome.
   */
  update(
    { learned = "", confirmed }: {
      learned?: string | undefined;
      confirmed: readonly NodeAddress[];
    },
    done: OnDurable,
  ): boolean {
    const before = this.text;
    this.#stale = this.#changed(learned.split(",").filter(Boolean), confirmed);
    if (this.text === before) return false;
    this.#file.writeLater(this.#contents, done);
    return true;
  }

  #changed(
    added: readonly string[],
    removed: readonly NodeAddress[],
  ): Set<string> {
    const entries = new Set([...this.#stale, ...added])
      .difference(new Set(removed.map(entryOf)));
    return new Set([...entries].slice(-STALE_MAX));
  }

  /**
   * Saves the result of {@linkcode startAt}, and blocks meanwhile. A full disk must not keep the
   * node from starting. Its next start then sees the move again.
   */
  saveStart(): void {
    if (this.#hasNewAddress) {
      unlessFull(() => this.#file.writeBlocking(this.#contents));
    }
  }

  /** Gives up the writes in the background. */
  halt(): void {
    this.#file.cancel();
  }

  get #contents(): unknown {
    return { address: this.#address, stale: [...this.#stale] };
  }
}

function entryOf({ nodeId, address }: NodeAddress): string {
  return `${nodeId}=${canonicalAddress(address)}`;
}
