/**
 * The files of a simulated node's replicas, except that of `default`. Each change is durable at once,
 * as in `disk/data_directory.ts`, and the node may crash before or after it.
 *
 * @module
 */

import type { OwnReplica, Replicas } from "../../../node/replicas.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import type { MemberId } from "../../../replicate/message.ts";
import type { GroupId, GroupPlacement } from "../../../store/catalogue.ts";
import { type DiskContents, SimDisk } from "../disk.ts";
import type { SimNode } from "./node.ts";
import type { OpenNodeReplica } from "./replica.ts";

export class SimFiles implements Replicas<OpenNodeReplica> {
  readonly #node: SimNode;
  #created: readonly (readonly [GroupId, MemberId])[] = [];
  /** The disks of the open replicas. */
  readonly #open = new Map<GroupId, SimDisk>();
  /** The files of the others, and what they must contain. */
  readonly #closed = new Map<
    GroupId,
    { readonly rows: Uint8Array; readonly held: DiskContents }
  >();

  constructor(node: SimNode) {
    this.#node = node;
  }

  /** The groups with files. */
  get ids(): GroupId[] {
    return [...this.#open.keys(), ...this.#closed.keys()];
  }

  /** The process ends. */
  crash(): void {
    for (const [id, disk] of this.#open) {
      const held = disk.durable;
      this.#closed.set(id, { rows: disk.crash(), held });
    }
    this.#open.clear();
  }

  load(): Map<GroupId, MemberId> {
    return new Map(this.#created);
  }

  save(created: ReadonlyMap<GroupId, MemberId>): boolean {
    this.#node.onWrite("before");
    this.#created = [...created];
    this.#node.onWrite("after");
    return true;
  }

  exists(id: GroupId): boolean {
    return this.#open.has(id) || this.#closed.has(id);
  }

  remove(id: GroupId): void {
    if (!this.exists(id)) return;
    this.#node.onWrite("before");
    // A file that was never listed is from a crash before its replica started.
    if (this.load().has(id)) this.#node.removed(id);
    this.#open.delete(id);
    this.#closed.delete(id);
    this.#node.onWrite("after");
  }

  open(
    { id, founders }: GroupPlacement,
    { member }: OwnReplica,
  ): OpenNodeReplica {
    const closed = this.#closed.get(id);
    if (closed === undefined) this.#node.onWrite("before");
    const bootstrap = simpleConfiguration(founders.map(({ id }) => id));
    const { main } = this.#node;
    const shared = { main: main.disk, group: id, rows: closed?.rows };
    const disk = new SimDisk({ bootstrap, shared });
    this.#closed.delete(id);
    this.#open.set(id, disk);
    if (closed !== undefined) disk.mustContain(closed.held);
    this.#node.onWrite("after");
    return this.#node.openReplica(id, { disk, member });
  }
}
