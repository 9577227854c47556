/**
 * One real store with its SQLite rows, of which tests make backups without a cluster.
 *
 * @module
 */

import { existsSync } from "node:fs";
import { joinBytes, toBuffer } from "../../../base/encoding/bytes.ts";
import { LIMITS } from "../../../base/limits.ts";
import { archivePath } from "../../../cluster/backup/archive.ts";
import type { Backup } from "../../../cluster/backup/backup.ts";
import { encodeMark } from "../../../cluster/backup/changes_file.ts";
import {
  type BackupFrame,
  encodeBackup,
  FORMAT,
  type GroupName,
  type Header,
  PREFIX_BYTES,
} from "../../../cluster/backup/frame.ts";
import {
  type GroupProgress,
  restoreBackup,
  revisionAfter,
} from "../../../cluster/backup/restore.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type { RestoreStep } from "../../../proto/generated/entry.ts";
import { EMPTY_STATE, Store } from "../../../store.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import { childState, type InitialShard } from "../../../store/ownership.ts";
import { applyOne } from "../../store/requests.ts";
import { keysIn } from "./contents.ts";
import { applyAtOnce, loadStore } from "../../harness/store.ts";

/** The time from one log entry to the next. */
export const ENTRY_MS = 10;
/** The keys that `Replica.keysAt` reads. */
export const KEYS = [..."abcde"];

export class Replica implements Disposable {
  readonly group: string;
  readonly name: string;
  readonly rows = new SqliteRows({ path: ":memory:" });
  store: Store;

  constructor(
    { group = "default", name = group, initialShard }: Partial<GroupName> & {
      initialShard?: InitialShard;
    } = {},
  ) {
    this.group = group;
    this.name = name;
    this.store = new Store(this.rows, {
      state: EMPTY_STATE,
      limits: LIMITS,
      initialShard,
    });
  }

  /** Turns a replica that has just applied a split into a replica of the new shard. */
  becomeChild(): void {
    this.store = loadStore(this.rows, childState(this.store.state), LIMITS);
  }

  apply(
    requests: readonly Request[],
    { hasTimeline = true, skewMs = 0, clockStepMs = 0, entryMs = ENTRY_MS } =
      {},
  ): void {
    const index = this.store.appliedIndex + 1;
    const timeMs = index * entryMs;
    const commands = requests.map((request, id) => ({
      origin: 1,
      id,
      caller: TRUSTED,
      writeId: null,
      request,
    }));
    const wallTimeMs = timeMs + skewMs;
    const batch = {
      timeMs,
      wallTimeMs,
      clockStepMs,
      clusterVersion: 2,
      commands,
    };
    applyAtOnce(this.store, { index, term: 1, batch });
    if (hasTimeline) this.rows.endEntry(this.store.state);
  }

  keysAt(revision: number) {
    return keysIn(
      KEYS.flatMap((key) => this.store.keys.get(key, revision) ?? []),
    );
  }

  [Symbol.dispose](): void {
    this.rows.close();
  }
}

/** The bytes of a backup with these frames. */
export function encoded(
  frames: Iterable<BackupFrame | null>,
  header: Partial<Header> = {},
) {
  return Array.fromAsync(encodeBackup({
    format: FORMAT,
    release: "9.0.0",
    clusterId: "c",
    wallTimeMs: 0,
    groups: 1,
    isIncremental: false,
    round: 0,
    hasDigest: false,
    ...header,
  }, Iterator.from(frames).filter((frame) => frame !== null)));
}

/** Adds a backup from {@linkcode encoded} to the first file of this kind in an archive. */
export function append(
  directory: string,
  kind: "base" | "changes",
  bytes: Uint8Array[],
): void {
  const path = archivePath(directory, { number: 1, kind });
  const marks: Uint8Array[] = [];
  if (kind === "changes") {
    const header = toBuffer(bytes[1]!).toString("utf8", PREFIX_BYTES);
    const { round } = JSON.parse(header) as Header;
    const salt = new Uint8Array(8).fill(1);
    if (!existsSync(path)) marks.push(encodeMark({ round: round - 1, salt }));
    marks.push(encodeMark({ round, salt }));
  }
  Deno.writeFileSync(path, joinBytes([...marks, ...bytes]), { append: true });
}

/** The answer to a step of a restore. Without a store, the answer asks for no derivation. */
export function progressOf(store?: Store): GroupProgress {
  if (store === undefined) return { lacksEntries: false, keys: 0 };
  const { restore, usage: { metrics } } = store;
  return {
    lacksEntries: restore.state?.entryCursor !== null,
    keys: metrics.keys,
  };
}

/** Restores the database `default` and the users of a backup into an empty store. */
export function restoreInto(store: Store, backup: Backup): Promise<void> {
  const send = (step: RestoreStep) => {
    const result = applyOne(store, { type: "restore", step });
    if (result.type === "error") throw new Error(result.message);
  };
  return sendRestore(backup, { send, nowMs: Date.now(), store });
}

/**
 * Calls `send` with each step that restores the database `default` and the users of a backup at the
 * Unix time `nowMs`. A backup with indexes needs the `store` to which `send` applies the steps.
 */
export async function sendRestore(
  backup: Backup,
  { send, nowMs, store }: {
    send: (step: RestoreStep) => void;
    nowMs: number;
    store?: Store;
  },
): Promise<void> {
  const databases = backup.databases.filter(({ name }) => name === "default");
  await restoreBackup(
    { ...backup, databases },
    {
      connect: () =>
        Promise.resolve({
          send: (step) => Promise.try(send, step).then(() => progressOf(store)),
          [Symbol.asyncDispose]: () => Promise.resolve(),
        }),
      revision: revisionAfter(backup, nowMs),
      enablesAuthentication: false,
      onProgress() {},
    },
  );
}
