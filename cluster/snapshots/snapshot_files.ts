/**
 * The files and connections that the snapshots of one replica need. `snapshots.ts` implements them
 * for a real process, and the simulator has a second implementation. No callback is called before
 * its method has returned.
 *
 * @module
 */

import type { DkvError } from "../../base/errors.ts";
import type { Cancel } from "../../base/time/clock.ts";
import type { SnapshotMeta } from "../../replicate/message.ts";
import type { StoreLoader } from "../../store/store_loader.ts";
import type { DiskSteps } from "../disk/disk_steps.ts";
import type { SnapshotDescription } from "../peer/frame.ts";

/** Gets the error of an operation, or null after a success. */
export type Done = (error: DkvError | null) => void;

export interface SnapshotFiles {
  /** Copies the committed rows of the replica into a new file. */
  copy(done: (file: OutgoingFile | DkvError) => void): void;
  /** Verifies the replica's own file. */
  verify(done: Done): void;
  /** Creates an empty file for a snapshot that another replica sends. */
  create(meta: SnapshotMeta): IncomingFile;
}

/** A copy of the replica's file. */
export interface OutgoingFile {
  readonly meta: SnapshotMeta;
  readonly bytes: number;
  /** Opens a connection to the receiver, and sends the bytes that the receiver lacks. */
  send(snapshot: SnapshotDescription, done: Done): Cancel;
  remove(): void;
}

/** The file into which a replica receives a snapshot. Operations run in the order of the calls. */
export interface IncomingFile {
  append(bytes: Uint8Array, done: Done): void;
  /**
   * Makes the complete file durable, verifies it, and loads its store. The error is MALFORMED if
   * the file is unusable.
   */
  load(done: Done): void;
  /** Replaces the replica's state on disk with the loaded file, and returns its loader. */
  install(): DiskSteps<StoreLoader>;
  remove(): void;
}
