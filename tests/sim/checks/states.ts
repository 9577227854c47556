/**
 * State machine safety: replicas with the same applied index have the same hash, revision and
 * contents as the model, none of them reports different data, and the applied index never
 * decreases.
 *
 * @module
 */

import { compareBytes } from "../../../base/encoding/byte_order.ts";
import { DkvError } from "../../../base/errors.ts";
import type { Group } from "../../../cluster/group/group.ts";
import type { Store } from "../../../store.ts";
import type { Entry, Range } from "../../../proto/generated/kvstore.ts";
import { listPage } from "../../store/list_page.ts";
import type { SimReplica } from "../replica.ts";
import type { Oracle } from "../oracle.ts";
import { following, must } from "../violation.ts";
import { assertKeyIndex, keyIndexOf } from "../../harness/store.ts";
import { mergedPagesOf } from "./key_index.ts";

/** The states of all replicas. */
export class States {
  readonly #oracle: Oracle;
  /** Members that have had a wrong hash; false once a snapshot has replaced it. */
  readonly #diverged = new Map<string, boolean>();
  /** The hash at each index, from the first replica that reached it. */
  readonly #hashes = new Map<number, { hash: number; member: string }>();
  readonly #applied = new Map<
    SimReplica,
    { generation: number; index: number }
  >();
  readonly #comparedProgress = new WeakMap<Store, string>();

  constructor(oracle: Oracle) {
    this.#oracle = oracle;
  }

  /** A fault has given a member another hash. */
  diverge(member: string): void {
    this.#diverged.set(member, true);
  }

  /** True if a member has had another hash at some time. */
  hasDiverged(member: string): boolean {
    return this.#diverged.has(member);
  }

  differs(member: string): boolean {
    return this.#diverged.get(member) ?? false;
  }

  /** Checks a replica after a cycle. */
  afterCycle(replica: SimReplica): void {
    const { store, stateCheck } = replica.group!;
    must(
      stateCheck.verdict === "same" || this.#diverged.has(replica.member) ||
        (stateCheck.verdict === "undecided" && this.#diverged.size > 0),
      "no false alarm about different data",
      () => `${replica.member} reports: ${stateCheck.verdict}`,
    );
    if (stateCheck.verdict === "minority") checkRefusal(replica.group!);
    // Between two steps, the state is not the state of any index.
    if (store.isPaused) return this.#comparePaused(replica);
    const index = store.appliedIndex;
    const last = this.#applied.get(replica);
    const isSameRun = last?.generation === replica.generation;
    if (isSameRun && last.index === index) return;
    must(
      !isSameRun || last.index < index,
      "applied index rises",
      () => `${replica.member} went from ${last?.index} back to ${index}`,
    );
    this.#applied.set(replica, { generation: replica.generation, index });
    this.compare(replica, store);
  }

  /** Most steps of a paused entry only read, and would repeat the last comparison. */
  #comparePaused(replica: SimReplica): void {
    const { store } = replica.group!;
    const progress = [
      store.appliedIndex,
      keyIndexOf(store).writtenVersions,
      mergedPagesOf(replica.disk.rows.pages),
    ].join();
    if (this.#comparedProgress.get(store) === progress) return;
    this.#comparedProgress.set(store, progress);
    this.compareContents(replica);
  }

  /** Compares revision, compaction, time and hash with the expected ones at the same index. */
  compare(
    replica: SimReplica,
    { state, usage: { metrics }, users }: Store,
  ): void {
    const index = state.appliedIndex;
    const expected = this.#oracle.expected[index];
    must(
      expected !== undefined,
      "only committed entries are applied",
      () =>
        `${replica.member} applied ${index}, but only ${this.#oracle.index} is committed`,
    );
    const { revision, compactRevision, timeMs, sessions } = expected;
    must(
      state.revision === revision && state.timeMs === timeMs &&
        state.compactRevision === compactRevision &&
        metrics.sessions === sessions,
      "states match the model",
      () =>
        `${replica.member} at index ${index} is at revision ${state.revision}, compacted to ` +
        `${state.compactRevision}, time ${state.timeMs}, with ${metrics.sessions} sessions; ` +
        `expected ${JSON.stringify(expected)}`,
    );
    must(
      !expected.hiddenUntilMs ||
        state.expiredUntilMs === expected.hiddenUntilMs,
      "reads hide keys by the log's time",
      () =>
        `${replica.member} at index ${index} hides until ${state.expiredUntilMs}, ` +
        `expected ${expected.hiddenUntilMs}`,
    );
    must(
      Boolean(users.permissionsOf("r")?.length) === expected.isPermitted,
      "permissions match the model",
      () => `${replica.member} at index ${index}: ${JSON.stringify(expected)}`,
    );
    const { hash } = expected;
    if (hash !== undefined) {
      this.#hashes.set(index, { hash, member: "the model" });
    }
    const known = this.#hashes.get(index);
    if (this.differs(replica.member)) {
      this.#diverged.set(replica.member, known?.hash !== state.hash);
      return;
    }
    if (known === undefined) {
      this.#hashes.set(index, { hash: state.hash, member: replica.member });
      return;
    }
    must(
      known.hash === state.hash,
      "equal hash at equal index",
      () =>
        `${replica.member} has ${state.hash} at ${index}, ${known.member} had ${known.hash}`,
    );
  }

  /**
   * Compares all keys and values, which is slow. Throws `DATA_CORRUPT` if damaged bytes are read.
   */
  compareContents(replica: SimReplica): void {
    const { store } = replica.group!;
    assertKeyIndex(store);
    if (this.#oracle.checkContents) {
      return this.#oracle.checkContents(store, replica.member);
    }
    // The hash covers the keys of queues.
    if (this.#oracle.queues !== null) return;
    following(
      "each index equals a scan of its records",
      replica.member,
      () => this.#oracle.indexes?.checkStore(store),
    );
    const entries = listAll(store, {
      range: { start: "", end: null },
      revision: 0,
    });
    const expected = this.#oracle.model.revisions[store.revision]!;
    must(
      entries.length === expected.size,
      "contents as the model has them",
      () =>
        `${replica.member} has ${entries.length} keys at revision ${store.revision}, ` +
        `expected ${expected.size}`,
    );
    for (const entry of entries) {
      const wanted = expected.get(entry.key);
      must(
        wanted !== undefined && isSameEntry(entry, wanted),
        "contents as the model has them",
        () => `${replica.member} has ${show(entry)}, expected ${show(wanted)}`,
      );
    }
  }
}

/** Clients avoid a replica after its first error, so this check reads for itself. */
function checkRefusal(group: Group): void {
  const check = "a replica that is known to differ serves no reads";
  if (group.pending.reads > 0) return;
  try {
    group.requests.read(
      (error) => must(error !== null, check, () => group.member),
      1000,
    );
  } catch (error) {
    if (!(error instanceof DkvError)) throw error;
  }
}

/** The entries of a range at a revision, where 0 is the current revision. */
export function listAll(
  store: Store,
  { range, revision }: { range: Range; revision: number },
) {
  const options = { limit: 0, keysOnly: false, reverse: false };
  return listPage(store, range, { ...options, revision, bytesMax: 2 ** 30 })
    .entries;
}

/** True if all fields of two entries are equal. */
export function isSameEntry(a: Entry, b: Entry): boolean {
  return a.key === b.key && a.createRevision === b.createRevision &&
    a.modRevision === b.modRevision && a.version === b.version &&
    a.lease === b.lease && compareBytes(a.value, b.value) === 0;
}

/** Bytes as text, one character per byte. */
export function textOf(bytes: Uint8Array): string {
  return String.fromCharCode(...bytes);
}

/** Formats an entry for a message. */
export function show(entry: Entry | null | undefined): string {
  if (entry === null || entry === undefined) return "nothing";
  const { key, value, modRevision, version } = entry;
  return `${key}=${
    textOf(value)
  } (revision ${modRevision}, version ${version})`;
}
