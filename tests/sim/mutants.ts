/**
 * Mutants: defects that the simulator must detect, each an edit of the source. `scripts/mutants.ts`
 * applies them to a copy, so the product needs no switches for misbehavior.
 *
 * @module
 */

/** A defect and how to introduce it. */
export interface Mutant {
  readonly name: string;
  readonly what: string;
  readonly file: string;
  /** Must occur exactly once in the file. */
  readonly find: string;
  readonly replace: string;
  /** Options of `deno task sim` with which fewer or shorter runs detect it. Default: `--groups 1`. */
  readonly options?: string;
  /** The first seed to try: one whose plan suits it. Only the time depends on it. Default: 1. */
  readonly seed?: number;
}

export const MUTANTS: readonly Mutant[] = [
  {
    name: "vote-before-disk",
    what: "a vote is sent before it is durable",
    file: "replicate.ts",
    find:
      "this.#sendWhenDurable(from, body, 0, granted ? message.term : this.#term);",
    replace: "this.#send(from, body, granted ? message.term : this.#term);",
  },
  {
    name: "acknowledge-before-disk",
    what: "an append is acknowledged before it is durable",
    file: "replicate.ts",
    find: "this.#sendWhenDurable(from, reply, verified);",
    replace: "this.#send(from, reply);",
  },
  {
    name: "commit-old-term",
    options: "--groups 1 --only partition,crash,transfer",
    what: "an entry of an earlier term is committed by counting copies",
    file: "replicate/leader.ts",
    find: "if (index < this.#termStartIndex) return;",
    replace: "",
  },
  {
    name: "entries-before-term",
    options: "--groups 1 --only partition,crash,transfer",
    what: "entries become durable before their term",
    file: "group/group.ts",
    find: "this.#disk.appendEntries(effect.entries, effect.truncateFrom);",
    replace:
      "this.#disk.appendEntries(effect.entries, effect.truncateFrom); this.#disk.sync();",
  },
  {
    name: "read-round-reused",
    options: "--groups 1 --only suspend,partition",
    what: "all read rounds have the same number",
    file: "replicate/read_index.ts",
    find: "this.#round += 1;",
    replace: "this.#round = 1;",
  },
  {
    name: "pre-vote-raises-term",
    what: "a pre-vote raises the terms of its receivers",
    file: "replicate.ts",
    find: "if (message.preVote) return true;",
    replace: "",
  },
  {
    name: "read-without-majority",
    options: "--groups 1 --only suspend,partition",
    what: "reads need no confirmation by a majority",
    file: "replicate/read_index.ts",
    find: "if (this.#waiting.length === 0) return [];",
    replace:
      "const all = this.#waiting.splice(0).flatMap((w) => w.reads); this.#count -= all.length; if (all.length >= 0) return all;",
  },
  {
    name: "two-changes",
    options: "--groups 1 --only membership,partition",
    what: "a membership change can start during another one",
    file: "replicate/leader.ts",
    find: "if (latest.index > log.commit || isJoint(latest.configuration)) {",
    replace: "if (latest.index < 0) {",
  },
  {
    name: "no-deduplication",
    what: "a retried write is applied again",
    file: "store.ts",
    find: "if (earlier !== null) return earlier;",
    replace: 'if (earlier?.type === "error") return earlier;',
  },
  {
    name: "tombstone-dropped",
    what: "compaction drops a delete that a watch can start at",
    file: "store/mvcc.ts",
    find: 'row.type === "delete" && current < target',
    replace: 'row.type === "delete"',
  },
  {
    name: "failed-write-ignored",
    options: "--groups 1 --only crashInWrite",
    what: "a failed sync is ignored",
    file: "group/group.ts",
    find: "this.#mustSync = false;\n        this.#disk.sync();",
    replace:
      "this.#mustSync = false;\n        try { this.#disk.sync(); } catch { /* ignored */ }",
  },
  {
    name: "applied-index-apart",
    options: "--groups 1 --only crashInWrite",
    what: "the state and its applied index are committed separately",
    file: "group/group.ts",
    find:
      "for (const entry of entries) this.#applyEntry(entry);\n      this.#disk.saveStoreState",
    replace:
      "for (const entry of entries) this.#applyEntry(entry);\n      this.#disk.commit();\n      this.#disk.saveStoreState",
  },
  {
    name: "leader-counts-itself-early",
    what: "a leader counts its own copy before it is durable",
    file: "group/group.ts",
    find: "this.#submit();\n    this.#startReadRound();",
    replace:
      'this.#submit();\n    this.#step({ type: "persisted", ...this.#written });\n    this.#startReadRound();',
  },
  {
    name: "vote-for-shorter-log",
    options: "--groups 1 --only partition,crash,transfer",
    what: "a vote is granted to a candidate with a shorter log",
    file: "replicate.ts",
    find:
      "const granted = isFree &&\n      this.#log.isUpToDate({ index: lastIndex, term: lastTerm });",
    replace: "const granted = isFree && (lastIndex + lastTerm >= 0);",
  },
  {
    name: "two-votes",
    what: "a replica votes for two candidates in one term",
    file: "replicate.ts",
    find: "const isFree = this.#vote === from ||",
    replace: "const isFree = this.#vote !== from || this.#vote === from ||",
  },
  {
    name: "heartbeat-commits-unverified",
    options: "--groups 1 --only partition,crash,transfer",
    what: "a heartbeat commits everything on disk",
    file: "replicate.ts",
    find: "if (this.#installing === null) this.#commitTo(message.commit);",
    replace:
      "if (this.#installing === null) this.#commitTo(Math.max(message.commit, this.#log.stable));",
  },
  {
    name: "snapshot-brings-vote",
    options: "--groups 1 --only crash,transfer",
    what: "a snapshot replaces the term and vote by the leader's",
    file: "disk/replica_storage.ts",
    find: '"hard", { ...own.#hardState, commit: index }',
    replace: '"hard", { ...own.#hardState, ...this.#hardState, commit: index }',
  },
  {
    name: "forward-twice",
    what: "a forwarded proposal is appended again when it is retried",
    file: "group/forwarded_proposals.ts",
    find: "if (id < seen.floor || seen.ids.has(id)) continue;",
    replace: "if (id < 0) continue;",
  },
  {
    name: "requeue-too-early",
    options: "--groups 1 --only partition,crash,transfer",
    what:
      "a proposal is submitted again while the first copy can still be committed",
    file: "group/proposals.ts",
    find: "if (proposal.term === null || proposal.term >= term) continue;",
    replace: "if (proposal.term === null || proposal.term > term) continue;",
  },
  {
    name: "no-op-forgotten",
    what: "a write that changed nothing can take effect when retried",
    file: "store.ts",
    find: "this.#sessions.remember(writeId, { result, at });",
    replace:
      'if (result.type !== "error" && !("deleted" in result && result.deleted === 0)) this.#sessions.remember(writeId, { result, at });',
  },
  {
    name: "active-session-replaced",
    what: "a new client replaces the session of one that may still retry",
    file: "store/sessions.ts",
    find: "timeMs - oldest.active.timeMs >= this.#limits.sessionIdleMsMin;",
    replace: "timeMs >= 0;",
  },
  {
    name: "watch-skips-event",
    what: "a watch misses an event after its buffer was full",
    file: "store/watch.ts",
    find: "this.#makeLate(watcher, matching[0]!.modRevision);",
    replace: "this.#makeLate(watcher, matching[0]!.modRevision + 1);",
  },
  {
    name: "watch-skips-snapshot",
    options: "--groups 1 --only crash,transfer",
    what: "a watch misses the events covered by a snapshot",
    file: "store/watch.ts",
    find: "          this.#published + 1,\n        );",
    replace: "          store.revision + 1,\n        );",
  },
  {
    name: "log-time-ignored",
    options: "--groups 1 --only partition,crash,transfer",
    what: "a follower ignores the log time in the entries",
    file: "group/log_clock.ts",
    find: 'if (newest?.type === "batch") this.set(batchTimeMs(newest.data));',
    replace: "void newest;",
  },
  {
    name: "lease-not-renewed",
    what: "a lease is not extended by keep-alives",
    file: "store/leases.ts",
    find: "this.#renew(old, timeMs + ttlMs);",
    replace: "this.#renew(old, old.deadlineMs);",
  },
  {
    name: "unchecked-frames",
    options: "--groups 1 --only damage",
    what: "checksums of the journal are not verified",
    file: "disk/journal_frame.ts",
    find: "if (crc !== buffer.readUInt32LE(at)) return null;",
    replace: "if (crc < 0) return null;",
  },
  {
    name: "damage-treated-as-crash",
    options: "--groups 1 --only damage",
    what: "a damaged journal is cut off before the damage",
    file: "disk/journal.ts",
    find: "if (!hasLaterFrame(bytes, { from, number })) return;",
    replace:
      "if (from >= 0 || !hasLaterFrame(bytes, { from, number })) return;",
  },
  {
    name: "vote-left-in-old-frames",
    options: "--groups 1 --only crashInWrite",
    what: "a commit omits the term and vote of the frames it covers",
    file: "disk/replica_storage.ts",
    find: 'this.rows.save("hard", this.#hardState);',
    replace: "",
  },
  {
    name: "old-log-after-snapshot",
    options: "--groups 1 --only crash,transfer",
    what: "entries replaced by a snapshot reappear after a restart",
    file: "disk/replica_storage.ts",
    find: "voidFrame: frame });",
    replace: "voidFrame: 0 });",
  },
  {
    name: "local-read",
    what: "a linearizable read doesn't wait for its read index to be applied",
    file: "group/pending_reads.ts",
    find: "this.#confirmed.push({ index, reads: round.reads });",
    replace: "this.#confirmed.push({ index: index * 0, reads: round.reads });",
  },
  {
    name: "snapshot-in-later-term",
    options: "--groups 1 --only crash,transfer",
    what:
      "a leader sends a snapshot in a later term than the one that requested it",
    file: "group/group.ts",
    find:
      'if (this.#core.role !== "leader" || this.#core.term !== term) return null;',
    replace: "term = this.#core.term;",
  },
  {
    name: "sleep-through-requests",
    options: "--groups 3 --only drain",
    what: "a request doesn't wake a sleeping replica",
    file: "group/group.ts",
    find: "#admit(): void {\n    this.quiescence.disturb();",
    replace: "#admit(): void {",
  },
  {
    name: "second-cluster",
    options: "--groups 1 --only disaster",
    what: "a majority of empty nodes founds a cluster",
    file: "node/start_decision.ts",
    find: "if (silent.length > 0) {",
    replace: "if (2 * silent.length > self.founders.length) {",
  },
  {
    name: "old-copy",
    options: "--groups 1 --only restore",
    what: "a node starts with an older copy of its data",
    file: "node/start_decision.ts",
    find: "if (position > (self.member?.position ?? 0)) {",
    replace: "if (position < 0) {",
  },
  {
    name: "permissions-ignored",
    what: "replicas apply requests that their callers have no permission for",
    file: "store.ts",
    find: "const refusal = this.refusalOf(request, caller);",
    replace: "const refusal = null as ErrorResult | null; void caller;",
  },
  {
    name: "replica-returns",
    options: "--groups 4 --only move,crashInWrite",
    what: "a node deletes a replica before it has stored the newest catalogue",
    file: "node/replicas.ts",
    find: "const isStored = this.#storeCatalogue();",
    replace: "const isStored = true;",
  },
  {
    name: "deleted-before-moved",
    options: "--groups 4 --only move,crashInWrite",
    what: "a node deletes a replica that is still a member of its group",
    file: "node/replicas.ts",
    find: "return [...replicas, ...former].find(",
    replace: "return replicas.find(",
  },
  {
    name: "listed-before-created",
    options: "--groups 4 --only move,crashInWrite",
    what: "a node lists a replica before its file exists",
    file: "node/replicas.ts",
    find: "if (isNew && !this.#files.exists(id)) this.#files.remove(id);",
    replace:
      "if (isNew) this.#files.saveList(new Map(this.#created).set(id, member));",
  },
  {
    name: "segment-of-others-released",
    options: "--groups 4 --only move,crashInWrite",
    what: "a segment is released although one of several groups needs it",
    file: "disk/journal.ts",
    find: "return [...uses].some(",
    replace: "return [...uses].every(",
  },
  {
    name: "records-of-earlier-replica",
    options: "--groups 4 --only move,crashInWrite",
    what: "a new replica continues with the log of a deleted one",
    file: "disk/replica_storage.ts",
    find: "this.#start = { ...EMPTY_START, frame, voidFrame: frame };",
    replace: "this.#start = { ...EMPTY_START, frame };",
  },
  {
    name: "move-to-dead-node",
    options: "--groups 4 --only move",
    what: "the balancer waits forever for a new replica on a dead node",
    file: "node/balancing.ts",
    find: "report === undefined || report.voters.includes(id)",
    replace: 'id !== ""',
  },
  {
    name: "ready-before-replicas",
    options: "--groups 3 --only rollout",
    what: "a replacement is ready before its replicas of databases vote",
    file: "node/health.ts",
    find: "...redundancy.awaitedGroups()",
    replace: "",
  },
  {
    name: "ready-before-vote",
    options: "--groups 1 --only rollout",
    what: "a replacement is ready before it votes in default",
    file: "node/health.ts",
    find: "if (isVoting) return false;",
    replace: "return false;",
  },
  {
    name: "any-replacement-accepted",
    options: "--groups 3 --only wrongDirectory",
    what: "the cluster accepts a replacement that costs a group its majority",
    file: "placement/redundancy.ts",
    find: "if (first === undefined) return null;",
    replace: "return null;",
  },
  {
    name: "divergence-unreported",
    options: "--groups 3 --only diverge",
    what: "a node reports different data only for default",
    file: "node/health.ts",
    find: "this.#warning = this.#findWarning();",
    replace: "",
  },
  {
    name: "diverged-replica-serves",
    options: "--groups 3 --only diverge",
    what: "a replica that is known to differ serves reads",
    file: "group/group.ts",
    find: "if (this.stateCheck.isDiverged) throw this.divergence;",
    replace: "",
  },
  {
    name: "only-default-verified",
    options: "--groups 4 --only damage",
    what: "a node verifies only the file of default",
    file: "node/replicas.ts",
    find: "this.#files.verify(disk,",
    replace:
      "if (database !== DEFAULT) slot.isVerified = true; else this.#files.verify(disk,",
  },
  {
    name: "damage-stops-node",
    options: "--groups 4 --only damage",
    what: "one damaged replica stops the whole node",
    file: "node/replicas.ts",
    find: "if (!isLocal)",
    replace: "if (true)",
  },
  {
    name: "damaged-replica-stays",
    options: "--groups 4 --only damage",
    what: "a damaged replica is never copied again",
    file: "node/replicas.ts",
    find: "this.#leave(spec.id);",
    replace: "",
  },
  {
    name: "lost-file-starts-empty",
    options: "--groups 4 --only damage",
    what: "a replica that has lost its file begins again under the same id",
    file: "node/replicas.ts",
    find: 'isNew ? "new" : "damaged"',
    replace: '"new"',
  },
];
