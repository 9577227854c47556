/**
 * Receives the snapshots of one replica, one at a time. The file outlasts the connections that fill
 * it, and the replica keeps receiving from the same sender even if the leader changes. A sender
 * regularly repeats its _offer_ of the snapshot, and this replica answers with a verdict.
 * `outgoing.ts` is the other end.
 *
 * The whole copy is verified before it replaces the replica's file, with one rename, so that damage
 * doesn't spread. If the copy is damaged, the sender verifies its own file. The replica keeps its
 * own term and vote. After a restart of this node, the transfer begins at the first byte.
 *
 * ```text
 *             last byte         verified           Raft accepts it
 *   receiving ────────▶ loading ───────▶ delivered ──────────────▶ installing
 * ```
 *
 * @module
 */

import { assert, DkvError } from "../../base/errors.ts";
import type { Logger } from "../../base/monitoring/log.ts";
import type { SnapshotAnswer } from "../../proto/generated/peer.ts";
import type {
  Index,
  MemberId,
  Message,
  SnapshotMeta,
} from "../../replicate/message.ts";
import type { ReplicaStatus } from "../../replicate/status.ts";
import type { StoreLoader } from "../../store/store_loader.ts";
import type { DiskSteps } from "../disk/disk_steps.ts";
import { NO_ROOM } from "../disk/free_space.ts";
import type { Group } from "../group/group.ts";
import type {
  SnapshotDescription,
  SnapshotMessage,
  SnapshotSink,
} from "../peer/frame.ts";
import { nodeOfMember } from "../peer/identity.ts";
import { ABANDON_TICKS, OFFER_TICKS, SILENT_TICKS } from "./outgoing.ts";
import type { IncomingFile, SnapshotFiles } from "./snapshot_files.ts";

/**
 * The sender counts as dead after this many offers of other replicas without a word from it. Time
 * alone wouldn't tell a dead sender from a broken link of the receiver.
 */
const OTHER_OFFERS_MAX = SILENT_TICKS / OFFER_TICKS;

export interface IncomingSnapshotsOptions {
  readonly group: Pick<Group, "member" | "receive" | "hasSnapshotInInbox"> & {
    readonly core: Pick<ReplicaStatus, "term" | "commit">;
  };
  readonly files: Pick<SnapshotFiles, "create">;
  /** The free space of the disk, without the space that incoming snapshots will still take. */
  readonly roomBytes: () => number;
  /** Sends a message to another replica. It may get lost. */
  readonly send: (message: Message) => void;
  readonly logger: Pick<Logger, "warn">;
}

type Offer = Pick<
  Message & { type: "snapshotOffer" },
  "from" | "id" | "index" | "bytes"
>;
type Verdict = Pick<SnapshotAnswer, "verdict" | "reason">;
const ACCEPTED: Verdict = { verdict: "accepted", reason: "" };

/** A snapshot that its sender has begun. */
interface Transfer {
  readonly from: MemberId;
  readonly id: string;
  /** The snapshot has the log at least up to this index. */
  index: Index;
  /** An estimate, until the file exists. */
  bytes: number;
  receivedBytes: number;
  file: IncomingFile | null;
  /** In the state "delivered", the group has got the snapshot's message. */
  state: "receiving" | "loading" | "delivered" | "installing";
  /** The ticks, and the offers of other replicas, since the sender was last heard. */
  silence: { ticks: number; offers: number };
}

export class IncomingSnapshots {
  readonly #options: IncomingSnapshotsOptions;
  #transfer: Transfer | null = null;
  /** The last snapshot that has failed here. Its sender would otherwise send the file again. */
  #failed: Verdict & { readonly id: string } | null = null;

  constructor(options: IncomingSnapshotsOptions) {
    this.#options = options;
  }

  /** How many bytes the current snapshot will still write to the disk. */
  get awaitedBytes(): number {
    const transfer = this.#transfer;
    return transfer === null ? 0 : transfer.bytes - transfer.receivedBytes;
  }

  offered(offer: Offer): void {
    this.#answer(offer, this.#consider(offer));
  }

  /**
   * Returns the destination for the bytes of one connection.
   *
   * @throws {DkvError} CANCELLED if this replica doesn't take the snapshot; MALFORMED; DISK_FULL
   */
  open({ id, message, bytes }: SnapshotDescription): SnapshotSink {
    const { from, meta, meta: { index } } = message;
    const { verdict, reason } = this.#consider({ from, id, index, bytes });
    if (verdict !== "accepted") throw new DkvError("CANCELLED", reason);
    const transfer = this.#transfer!;
    if (transfer.file === null) {
      transfer.file = this.#options.files.create(meta);
      transfer.index = index;
      transfer.bytes = bytes;
    } else if (transfer.index !== index || transfer.bytes !== bytes) {
      const text = `The snapshot of ${transfer.bytes} bytes at index ` +
        `${transfer.index} continues with ${bytes} bytes at index ${index}`;
      throw new DkvError("MALFORMED", text);
    }
    const { file } = transfer;
    return {
      offset: transfer.receivedBytes,
      write: (data, done) => {
        if (this.#transfer !== transfer || transfer.state !== "receiving") {
          return done(new DkvError("CANCELLED", "The snapshot has ended"));
        }
        transfer.silence = { ticks: 0, offers: 0 };
        transfer.receivedBytes += data.length;
        file.append(data, (error) => {
          if (error !== null) this.#fail(transfer, error);
          done(error);
        });
        if (transfer.receivedBytes === bytes) this.#load(transfer, message);
      },
    };
  }

  /**
   * Returns the work that replaces the state on disk with the snapshot that was received for
   * `meta`. Its last step calls `onInstalled`.
   */
  install(
    { index }: SnapshotMeta,
    onInstalled: (loader: StoreLoader) => void,
  ): DiskSteps {
    const transfer = this.#transfer;
    assert(
      transfer?.state === "delivered" && transfer.index === index,
      `No snapshot arrived for index ${index}`,
    );
    transfer.state = "installing";
    return this.#install(transfer, onInstalled);
  }

  /** True while a snapshot is on its way, or awaits its installation. */
  get isBusy(): boolean {
    return this.#transfer !== null;
  }

  /** Removes a file that Raft will never install. */
  tick(): void {
    const transfer = this.#transfer;
    if (transfer === null || transfer.state === "installing") return;
    const { group } = this.#options;
    if (transfer.index <= group.core.commit) return this.discard();
    if (transfer.state !== "delivered") {
      if (++transfer.silence.ticks >= ABANDON_TICKS) this.discard();
    } else if (!group.hasSnapshotInInbox) {
      const text = "The replica has ignored the snapshot";
      this.#fail(transfer, new DkvError("CANCELLED", text));
    }
  }

  /** Gives up the current snapshot, if there is one. */
  discard(): void {
    this.#transfer?.file?.remove();
    this.#transfer = null;
  }

  /** Decides about an offer. An accepted snapshot that has begun becomes the current transfer. */
  #consider({ from, id, index, bytes }: Offer): Verdict {
    const { group, roomBytes } = this.#options;
    if (this.#failed?.id === id) return this.#failed;
    const node = nodeOfMember(group.member);
    if (index !== undefined && index <= group.core.commit) {
      return { verdict: "refused", reason: `${node} has the data already` };
    }
    const current = this.#transfer;
    if (current?.from === from && current.id === id) {
      current.silence = { ticks: 0, offers: 0 };
      return ACCEPTED;
    }
    if (current !== null) {
      // A new offer of the same sender means that the sender has given up its earlier snapshot.
      const isGivenUp = current.from === from ||
        ++current.silence.offers > OTHER_OFFERS_MAX;
      if (!isGivenUp || current.state !== "receiving") {
        const sender = nodeOfMember(current.from);
        const reason = `${node} gets another snapshot from ${sender}`;
        return { verdict: "otherSender", reason };
      }
      this.discard();
    }
    const freeBytes = Math.max(0, roomBytes());
    if (freeBytes < bytes) {
      const reason = `${node} ${NO_ROOM}: it needs ${bytes} ` +
        `bytes of free disk space, and has ${freeBytes}`;
      return { verdict: "refused", reason };
    }
    // An offer has no index until its sender begins to make the file. Such an offer only asks
    // whether this replica would take the snapshot, and reserves nothing.
    if (index === undefined) return ACCEPTED;
    this.#transfer = {
      from,
      id,
      index,
      bytes,
      receivedBytes: 0,
      file: null,
      state: "receiving",
      silence: { ticks: 0, offers: 0 },
    };
    return ACCEPTED;
  }

  #load(transfer: Transfer, message: SnapshotMessage): void {
    transfer.state = "loading";
    transfer.file!.load((error) => {
      if (this.#transfer !== transfer) return;
      if (error !== null) return this.#fail(transfer, error);
      transfer.state = "delivered";
      this.#options.group.receive(message);
    });
  }

  *#install(
    transfer: Transfer,
    onInstalled: (loader: StoreLoader) => void,
  ): DiskSteps {
    const loader = yield* transfer.file!.install();
    this.#transfer = null;
    this.#answer(transfer, { ...ACCEPTED, commit: transfer.index });
    onInstalled(loader);
  }

  #fail(transfer: Transfer, { code, message: reason }: DkvError): void {
    if (this.#transfer !== transfer) return;
    this.discard();
    this.#options.logger.warn("cannot receive a snapshot", {
      from: transfer.from,
      reason,
    });
    // The verdict "unusable" says that the copy is damaged, so the sender verifies its own file.
    const verdict = code === "MALFORMED" ? "unusable" : "refused";
    this.#failed = { id: transfer.id, verdict, reason };
    this.#answer(transfer, this.#failed);
  }

  #answer({ from, id }: Offer, answer: Verdict & { commit?: Index }): void {
    const { group: { member, core }, send } = this.#options;
    const transfer = this.#transfer;
    send({
      type: "snapshotAnswer",
      from: member,
      to: from,
      term: core.term,
      id,
      commit: core.commit,
      receivedBytes: transfer?.id === id ? transfer.receivedBytes : 0,
      ...answer,
    });
  }
}
