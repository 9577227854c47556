/**
 * The snapshot files of a simulated replica, in place of `cluster/snapshots/snapshots.ts`. A file
 * travels in pieces, so that faults hit its transfer halfway.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { DkvError } from "../../base/errors.ts";
import type { Cancel } from "../../base/time/clock.ts";
import type {
  SnapshotDescription,
  SnapshotSink,
} from "../../cluster/peer/frame.ts";
import type { SnapshotOwner } from "../../cluster/replicas/hosted_replica.ts";
import type {
  Done,
  IncomingFile,
  OutgoingFile,
  SnapshotFiles,
} from "../../cluster/snapshots/snapshot_files.ts";
import type { SnapshotMeta } from "../../replicate/message.ts";
import { StoreLoader } from "../../store/store_loader.ts";
import { damageIn, type SimDisk } from "./disk.ts";
import type { Process } from "./machine.ts";

/** Every file is sent in this many pieces. */
export const PIECES = 8;

export class SimSnapshots implements SnapshotFiles {
  readonly #process: Process;
  readonly #owner: SnapshotOwner;
  /** The replica's file at the time of the last copy. */
  #image: Uint8Array | undefined;

  constructor(process: Process, owner: SnapshotOwner) {
    this.#process = process;
    this.#owner = owner;
  }

  copy(done: (file: OutgoingFile | DkvError) => void): void {
    const { id, member, disk } = this.#owner;
    const { cluster, random } = this.#process.machine;
    const image = this.#image = (disk as SimDisk).image();
    const { appliedIndex: index, appliedTerm: term } = disk.storeState;
    const file: OutgoingFile = {
      meta: { index, term, configuration: disk.configuration.configuration },
      bytes: image.length,
      send: (snapshot, done) => this.#send({ snapshot, image }, done),
      remove: () => cluster.count("snapshots removed"),
    };
    // Until a replica knows that it differs, nothing in dkv keeps it from spreading its data.
    const isWrong = cluster.groups.get(id)!.states.differs(member);
    cluster.count("snapshots made");
    this.#process.after(
      random.between(1, 100),
      () => done(isWrong ? new DkvError("INTERNAL", "wrong data") : file),
    );
  }

  verify(done: Done): void {
    const damage = damageIn(this.#image!) as DkvError | null;
    this.#process.after(1, () => done(damage));
  }

  create(meta: SnapshotMeta): IncomingFile {
    const { machine, files } = this.#process;
    const { disk } = this.#owner;
    const pieces: Uint8Array[] = [];
    let failure: DkvError | null = null;
    return {
      append: (piece, done) => {
        if (machine.space === "enough") pieces.push(piece);
        else failure = new DkvError("DISK_FULL", "No space left");
        machine.cluster.count("snapshot pieces");
        this.#process.after(0, () => done(failure));
      },
      load: (done) => {
        const isUnusable = () =>
          machine.cluster.network.spoilsSnapshots ||
          damageIn(Buffer.concat(pieces)) !== null;
        if (failure === null && isUnusable()) {
          failure = new DkvError("MALFORMED", "The snapshot is unusable");
        }
        this.#process.after(machine.random.below(100), () => done(failure));
      },
      *install() {
        const draft = files!.createDraft(Buffer.concat(pieces));
        yield* disk.installSnapshot(draft, meta);
        machine.cluster.count("snapshots");
        return new StoreLoader();
      },
      remove() {},
    };
  }

  #send(
    { snapshot, image }: { snapshot: SnapshotDescription; image: Uint8Array },
    done: Done,
  ): Cancel {
    const process = this.#process;
    const { cluster, random } = process.machine;
    const pieceMs = cluster.network.snapshotPieceMs ??
      random.between(1, random.pick([40, 40, 250]));
    let cancel: Cancel;
    const sendFrom = (offset: number, sink: SnapshotSink) => {
      cancel = process.after(pieceMs, () => {
        if (offset === image.length) return done(null);
        const piece = image.subarray(offset, offset + image.length / PIECES);
        sendFrom(offset + piece.length, sink);
        sink.write(piece, (error) => error && fail(error));
      });
    };
    let hasFailed = false;
    const fail = (error: DkvError) => {
      if (hasFailed) return;
      hasFailed = true;
      cancel();
      process.after(1, () => done(error));
    };
    cancel = process.after(1, () => {
      try {
        const sink = process.host!.peers.openSnapshot(snapshot);
        sendFrom(sink.offset, sink);
      } catch (error) {
        if (!(error instanceof DkvError)) throw error;
        fail(error);
      }
    });
    return () => cancel();
  }
}
