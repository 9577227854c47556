/** Three replicas of a group, with a network in which messages can be lost. */

import { TestStorage } from "../disk/storage.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import {
  assert,
  assertEquals,
  assertGreater,
  assertLess,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { CLUSTER_VERSION_MAX } from "../../../base/version.ts";
import type { Request } from "../../../store/command.ts";
import type { WriteId } from "../../../proto/generated/kvstore.ts";
import type { Settings } from "../../../base/config.ts";
import { defaultSettings } from "../../harness/settings.ts";
import { LIMITS } from "../../../base/limits.ts";
import { rangeOf } from "../../../store/range.ts";
import { LargeEntries } from "../../../cluster/disk/large_entries.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { versionAt } from "../disk/sqlite_rows.ts";
import type { ReplicaStorage } from "../../../cluster/disk/replica_storage.ts";
import { DkvError } from "../../../base/errors.ts";
import type { Mutable } from "../../../base/encoding/protobuf.ts";
import type { Checkpointer } from "../../../cluster/disk/wal.ts";
import { DiskRoom } from "../../../cluster/disk/room.ts";
import { BackupView } from "../../../cluster/group/backup_view.ts";
import { ALL_ROWS } from "../../../cluster/group/compaction.ts";
import { Group } from "../../../cluster/group/group.ts";
import type { WriteWaiter } from "../../../cluster/group/proposals.ts";
import { STOPPING } from "../../../cluster/group/leadership.ts";
import { Membership } from "../../../service/membership.ts";
import { settleRefused } from "../../../service/refusals.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { put, putEntry } from "../../harness/put_entry.ts";
import { messageBytes } from "../../../cluster/peer/frame.ts";
import { WITHHELD_ENTRIES_MAX } from "../../../replicate/leader.ts";
import { isVoter, simpleConfiguration } from "../../../replicate/members.ts";
import type { MemberId, Message } from "../../../replicate/message.ts";
import { summaryOf } from "../../../cluster/replicas/replica_summary.ts";
import { memberStatus } from "../../../cluster/monitoring/status.ts";
import { messagesIn } from "../../store/queues/queue_model.ts";
import {
  compact,
  del,
  delRange,
  enqueue,
  grant,
  transact,
} from "../../store/requests.ts";
import { runCycle } from "./cycle.ts";
import { TestClock, testOutputs } from "./outputs.ts";

const MEMBERS = ["n1", "n2", "n3"] as const;
const TICKS_MAX = 400;

/** The result of a write or a read. */
interface Call {
  outcome: string | null;
}

interface CallOptions {
  readonly writeId?: WriteId;
  readonly timeoutMs?: number;
  readonly valueBytes?: number;
}

/** The replicas and their network, which delivers every message that is not `lost`. */
class World {
  readonly groups: ReadonlyMap<MemberId, Group>;
  readonly disks: ReadonlyMap<MemberId, ReplicaStorage>;
  readonly clock = new TestClock();
  readonly full = new Set<MemberId>();
  readonly tight = new Set<MemberId>();
  readonly lowOnReserve = new Set<MemberId>();
  readonly withoutHeadroom = new Set<MemberId>();
  readonly withoutMemory = new Set<MemberId>();
  readonly hung = new Set<MemberId>();
  /** Members that do not run. */
  readonly dead = new Set<MemberId>();
  /** Every message that was sent. */
  readonly sent: Message[] = [];
  /** The jobs that wait for a time slice; null while there is always time. */
  jobs: (() => boolean)[] | null = null;
  /** The waiting jobs of the members that store entries, but have no time to apply them. */
  readonly #stalledJobs = new Map<MemberId, (() => boolean)[]>();
  lost: (message: Message) => boolean = () => false;
  readonly #woken = new Set<MemberId>();
  readonly #tickMs: number;
  #inFlight: Message[] = [];

  /** The space that the deletes of a member may take. Default: any. */
  readonly deleteRoom = new Map<MemberId, number>();
  /** The requested snapshots. */
  readonly snapshots: { from: MemberId; to: MemberId }[] = [];
  /** Why messages were refused. */
  readonly refusals: string[] = [];
  /** The log lines of the level info that have a cause, as `MEMBER TEXT: CAUSE`. */
  readonly causes: string[] = [];
  /** Why a member is unfit to lead, apart from a full disk. */
  readonly unfit = new Map<MemberId, string>();

  /** `first` are keys: each replica starts with a log that contains only the write of its key. */
  constructor(
    settings: Partial<Settings> = {},
    first: readonly string[] = [],
    {
      mayQuiesce = false,
      clusterVersion = CLUSTER_VERSION_MAX,
      largeEntries = new LargeEntries(Infinity),
      disks = MEMBERS.map((_, at) => diskWith(first[at])),
    } = {},
  ) {
    this.#tickMs = settings.tickMs ?? defaultSettings().tickMs;
    this.disks = new Map(MEMBERS.map((member, at) => [member, disks[at]!]));
    this.groups = new Map(MEMBERS.map((member, at) => [
      member,
      new Group({
        id: "default",
        member,
        disk: disks[at]!,
        settings: { ...defaultSettings(), ...settings },
        largeEntries,
        quiesces: mayQuiesce,
        seed: at + 1,
        origin: at + 1,
        clusterId: "c",
        tokenSecret: "",
        outputs: {
          ...testOutputs(this.clock, simpleConfiguration([...MEMBERS])),
          clusterVersion: () => clusterVersion,
          send: (message) => this.#send(message),
          wake: () => this.#woken.add(member),
          runJob: (step) => {
            const jobs = this.#stalledJobs.get(member) ?? this.jobs;
            if (jobs === null) { while (step()); }
            else jobs.push(step);
            return jobs === null;
          },
          isReachable: (other) => !this.dead.has(other),
          sendSnapshot: (to) => this.snapshots.push({ from: member, to }),
          refused: (_, reason) => this.refusals.push(reason),
          diskRoom: () => this.#roomOf(member),
          isDiskHung: () => this.hung.has(member),
          unfitReason: () => this.unfit.get(member) ?? null,
          log: (level, text, { cause } = {}) => {
            if (level !== "info" || cause === undefined) return;
            this.causes.push(`${member} ${text}: ${cause}`);
          },
          headroomRefusal: () => {
            if (this.withoutHeadroom.has(member)) return "noDiskHeadroom";
            return this.withoutMemory.has(member) ? "noMemoryHeadroom" : null;
          },
        },
      }),
    ]));
  }

  #roomOf(member: MemberId): DiskRoom {
    const deleteBytes = this.deleteRoom.get(member) ?? Infinity;
    if (!this.full.has(member)) {
      const level = this.tight.has(member) ? "tight" : "ample";
      return new DiskRoom(level, deleteBytes);
    }
    if (deleteBytes === 0) return new DiskRoom("noDeleteRoom", 0);
    const level = this.lowOnReserve.has(member) ? "reserveLow" : "full";
    return new DiskRoom(level, deleteBytes);
  }

  group(member: MemberId): Group {
    const group = this.groups.get(member);
    assert(group !== undefined, member);
    return group;
  }

  get leader(): Group {
    const leader = this.#leader();
    assert(leader !== undefined, "no leader");
    return leader;
  }

  get followers(): Group[] {
    return [...this.groups.values()].filter((group) =>
      group.core.role !== "leader" && !this.dead.has(group.member)
    );
  }

  /** Runs turns and delivers messages until nothing is left. */
  run(): void {
    for (let round = 0; this.#isBusy; round++) {
      assert(round < 10_000, "the replicas never become idle");
      const woken = [...this.#woken];
      this.#woken.clear();
      for (const member of woken) {
        if (!this.dead.has(member)) runCycle(this.group(member));
      }
      this.deliver();
    }
  }

  /** Gives the replicas the messages that are in flight, without running the replicas. */
  deliver(): void {
    const arriving = this.#inFlight;
    this.#inFlight = [];
    for (const message of arriving) {
      if (!this.dead.has(message.to)) this.group(message.to).receive(message);
    }
  }

  tick(count = 1): void {
    for (let i = 0; i < count; i++) {
      this.clock.tick(this.#tickMs);
      for (const [member, group] of this.groups) {
        if (!this.dead.has(member)) group.tick();
      }
      this.run();
    }
  }

  /** Ticks until there is a leader that has committed in its own term. */
  elect(): Group {
    this.tickUntil(() => {
      const leader = this.#leader();
      return leader !== undefined &&
        leader.store.state.appliedTerm === leader.core.term &&
        this.followers.every(({ core }) => core.leader === leader.member);
    });
    return this.leader;
  }

  tickUntil(isDone: () => boolean): void {
    for (let i = 0; !isDone(); i++) {
      assert(i < TICKS_MAX, `not within ${TICKS_MAX} ticks`);
      this.tick();
    }
  }

  /** Proposes a put, without running the replicas. */
  put(group: Group, key: string, options: CallOptions = {}): Call {
    const value = new Uint8Array(options.valueBytes ?? 1);
    return this.propose(group, { ...put(key), value }, options);
  }

  /** Proposes a put, and runs the replicas until nothing is left to do. */
  write(group: Group, key: string, options: CallOptions = {}): Call {
    const call = this.put(group, key, options);
    this.run();
    return call;
  }

  /** Ticks until a call has ended, and returns its outcome. */
  finish(call: Call): string | null {
    this.tickUntil(() => call.outcome !== null);
    return call.outcome;
  }

  /** From now on, a replica stores new entries, but doesn't apply them. */
  stall({ member }: Group): void {
    this.#stalledJobs.set(member, []);
  }

  /** Ends {@linkcode stall}. */
  resume({ member }: Group): void {
    for (const step of this.#stalledJobs.get(member)!) while (step());
    this.#stalledJobs.delete(member);
    this.run();
  }

  /** From now on, the appends to a replica are lost. */
  loseAppendsTo({ member }: Group): void {
    this.lost = ({ to, type }) => to === member && type === "append";
  }

  /** The messages that are sent during some ticks. */
  sentIn(ticks: number): Message[] {
    const before = this.sent.length;
    this.tick(ticks);
    return this.sent.slice(before);
  }

  propose(group: Group, request: Request, options: CallOptions = {}): Call {
    const call: Call = { outcome: null };
    group.requests.propose(request, waiterOf(call, options));
    return call;
  }

  /** Refuses a browser's write for a quota, and runs the replicas until nothing is left to do. */
  refuse(group: Group, options: CallOptions): Call {
    const call: Call = { outcome: null };
    const reader = { cancelled: false, isPlainHttp: true };
    settleRefused(
      new DkvError("QUOTA_EXCEEDED", "No room"),
      { ...waiterOf(call, options), reader },
      {
        group,
        admission: { isAllowed: () => true },
        quota: { tryCountRequest: () => true },
      },
    );
    this.run();
    return call;
  }

  read(group: Group, timeoutMs = 10_000): Call {
    const call: Call = { outcome: null };
    group.requests.read((error) => {
      assertEquals(call.outcome, null, "two results");
      call.outcome = error?.code ?? "done";
    }, timeoutMs);
    return call;
  }

  version(key: string): number {
    const versions = [...this.groups.values()]
      .filter(({ member }) => !this.dead.has(member))
      .map(({ store }) => store.keys.get(key, 0)?.version ?? 0);
    assertEquals(new Set(versions).size, 1, `replicas differ: ${versions}`);
    return versions[0] ?? 0;
  }

  forwards(): (Message & { type: "forward" })[] {
    return this.sent.filter((message) => message.type === "forward");
  }

  get #isBusy(): boolean {
    return this.#woken.size + this.#inFlight.length > 0;
  }

  #leader(): Group | undefined {
    return [...this.groups.values()].find(({ member, core }) =>
      core.role === "leader" && !this.dead.has(member)
    );
  }

  #send(message: Message): void {
    // A connection between nodes refuses larger ones with an assertion.
    assert(messageBytes(message) <= LIMITS.peerFrameBytesMax, message.type);
    this.sent.push(message);
    if (!this.lost(message)) this.#inFlight.push(message);
  }
}

/** Notes the outcome of a write in `call`. */
function waiterOf(call: Call, options: CallOptions): WriteWaiter {
  return {
    caller: ANONYMOUS,
    writeId: options.writeId ?? null,
    timeoutMs: options.timeoutMs ?? 10_000,
    settle: (outcome) => {
      assertEquals(call.outcome, null, "two results");
      if (outcome instanceof DkvError) call.outcome = outcome.code;
      else if (outcome instanceof Error) throw outcome;
      else call.outcome = outcome.type === "error" ? outcome.code : "done";
    },
  };
}

/** An empty disk, or one with the write of a key as its only entry, which is committed. */
function diskWith(key: string | undefined): ReplicaStorage {
  const bootstrap = simpleConfiguration([...MEMBERS]);
  const disk = new TestStorage({ path: ":memory:", bootstrap });
  if (key === undefined) return disk;
  disk.appendEntries([putEntry(key, { index: 1, term: 1 })], null);
  disk.saveHardState({ term: 1, vote: null, commit: 1 });
  disk.sync();
  return disk;
}

function elected(world = new World()) {
  const leader = world.elect();
  // The first leader proposes the id of the cluster.
  world.tick(2);
  const [follower, other] = world.followers as [Group, Group];
  return { world, leader, follower, other };
}

function mayQuiesce(settings: Partial<Settings> = {}) {
  return elected(new World(settings, [], { mayQuiesce: true }));
}

Deno.test("group: the writes of a turn share a log entry", () => {
  const { world, leader, follower } = elected();
  const before = leader.core.lastIndex;
  const calls = [leader, follower].flatMap((group) =>
    Array.from({ length: 100 }, (_, at) => world.put(group, `k${at}`))
  );
  world.run();
  assert(calls.every(({ outcome }) => outcome === "done"));
  assert(leader.core.lastIndex - before <= 2);
});

Deno.test("group: a forwarded proposal is submitted again if the leader died with it", () => {
  const { world, leader, follower } = elected();
  // The leader appends the write but dies before it can send it.
  world.lost = (message) => message.from === leader.member;
  const call = world.write(follower, "a");
  assertEquals(call.outcome, null);
  assertGreater(world.forwards().length, 0);
  world.dead.add(leader.member);
  world.lost = () => false;
  assertEquals(world.finish(call), "done");
  assertEquals(world.version("a"), 1);
  // The old leader returns with the write in its log, and truncates it.
  world.dead.clear();
  world.tick(40);
  assertEquals(world.version("a"), 1);
});

Deno.test("group: a forwarded proposal is not submitted again if the dead leader had replicated it", () => {
  const { world, leader, follower } = elected();
  // A majority stores the write, but the followers do not receive the commit index.
  world.lost = (message) =>
    (message.from === leader.member && message.type === "heartbeat") ||
    (message.from === leader.member && message.type === "append" &&
      message.entries.length === 0);
  const call = world.write(follower, "a");
  world.dead.add(leader.member);
  world.lost = () => false;
  world.tickUntil(() => call.outcome !== null);
  world.tick(20);
  assertEquals([call.outcome, world.version("a")], ["done", 1]);
});

Deno.test("group: a forwarded proposal that was lost is resent; if only the response was lost, it is applied once", () => {
  const { world, leader, follower } = elected();
  let losses = 0;
  world.lost = (message) => message.type === "forward" && losses++ === 0;
  const lost = world.write(follower, "lost");
  assertEquals(lost.outcome, null);
  assertEquals([world.finish(lost), world.version("lost")], ["done", 1]);

  // The proposal arrives, but the sender receives no entries for a while and forwards it again.
  world.loseAppendsTo(follower);
  const slow = world.put(follower, "slow");
  const before = world.forwards().length;
  world.tickUntil(() => world.forwards().length >= before + 3);
  world.lost = () => false;
  assertEquals([world.finish(slow), world.version("slow")], ["done", 1]);
  assertEquals(world.leader.member, leader.member);
});

Deno.test("group: a late copy of a forwarded proposal is ignored", () => {
  const { world, leader, follower } = elected();
  const first = world.write(follower, "a");
  const [copy] = world.forwards();
  assert(copy !== undefined);
  // The next message tells the leader that the first proposal has a result.
  const second = world.write(follower, "b");
  leader.receive(copy);
  world.run();
  assertEquals([first.outcome, second.outcome], ["done", "done"]);
  assertEquals(world.version("a"), 1);
  // The message names its term, so later leaders ignore it as well.
  world.dead.add(leader.member);
  const next = world.elect();
  next.receive({ ...copy, to: next.member });
  world.run();
  assertEquals(world.version("a"), 1);
});

Deno.test("group: a malformed proposal of another node is refused", () => {
  const { world, leader, follower } = elected();
  world.write(follower, "a");
  const copy = world.forwards()[0]!;
  const { data } = copy.commands[0]!;
  const tooLarge = new Uint8Array(LIMITS.commandBytesMax + 1);
  const commands = [
    { id: 7, data: Uint8Array.of(0xff, 0xff) },
    { id: 8, data: new Uint8Array() },
    // The results of this command would go to another write.
    { id: 9, data },
    { id: 10, data: tooLarge },
  ];
  const { lastIndex } = leader.core;
  leader.receive({ ...copy, commands });
  world.run();
  const refusals = world.sent.filter(({ type }) => type === "forwardRefused");
  assertEquals(refusals, [{
    type: "forwardRefused",
    from: leader.member,
    to: follower.member,
    term: leader.core.term,
    origin: copy.origin,
    code: "malformed",
    ids: [7, 8, 9, 10],
  }]);
  assertEquals(leader.core.lastIndex, lastIndex);
  world.write(follower, "b");
  assertEquals(world.version("b"), 1);
});

Deno.test("group: the largest writes of two nodes fit into messages", () => {
  const { world, leader, follower } = elected();
  const value = new Uint8Array(LIMITS.valueBytesMax / 4);
  const then = ["a", "b", "c", "d"].map((key) => ({ ...put(key), value }));
  const request = transact(...then);
  // The writes of the follower arrive in the same turn as the writes of the leader.
  world.lost = ({ type }) => type === "forward";
  const forwarded = [1, 2].map(() => world.propose(follower, request));
  world.run();
  // The second write waits, because the connection to the leader has no room for both.
  assertEquals(world.forwards().length, 1);
  world.lost = () => false;
  for (const message of world.forwards()) leader.receive(message);
  const own = [1, 2, 3].map(() => world.propose(leader, request));
  world.run();
  const outcomes = [...own, ...forwarded].map(({ outcome }) => outcome);
  assertEquals(outcomes, Array(5).fill("done"));
  assertEquals(world.version("a"), 5);
});

Deno.test("group: sessions of closed clients end with other writes, or soon", () => {
  const { world, leader, follower } = elected();
  const sessions = () =>
    [...world.groups.values()].map(({ store }) => store.usage.metrics.sessions);
  const write = (client: string) => {
    const writeId = { client, sequence: 1, doneBelow: 1 };
    world.write(follower, "a", { writeId });
  };
  write("c1");
  assertEquals(sessions(), [1, 1, 1]);
  const { lastIndex } = leader.core;
  follower.requests.endSession("c1");
  world.run();
  assertEquals(leader.core.lastIndex, lastIndex);
  write("c2");
  assertEquals([sessions(), leader.core.lastIndex], [[1, 1, 1], lastIndex + 1]);
  follower.requests.endSession("c2");
  world.tick(30);
  assertEquals(sessions(), [0, 0, 0]);
});

Deno.test("group: a write that a full disk refused is not applied later", () => {
  const { world, leader, follower } = elected();
  assertEquals(world.write(follower, "kept").outcome, "done");
  for (const member of MEMBERS) world.full.add(member);
  world.tick(10);
  const own = world.put(leader, "a");
  const forwarded = world.write(follower, "a");
  assertEquals([own.outcome, forwarded.outcome], ["DISK_FULL", "DISK_FULL"]);
  const refused = world.forwards().at(-1);
  assert(refused !== undefined);
  const deletion = world.propose(follower, del("kept"));
  world.run();
  assertEquals(deletion.outcome, "done");
  world.full.clear();
  // A client has received the refusal, so a copy of the message must not be applied.
  leader.receive(refused);
  world.run();
  assertEquals([world.version("a"), world.version("kept")], [0, 0]);
});

Deno.test("group: a late refusal doesn't count for a write that has gone to the next leader", () => {
  const { world, leader, follower, other: next } = elected();
  for (const member of MEMBERS) world.full.add(member);
  world.tick(10);
  world.lost = ({ type }) => type === "forwardRefused";
  const write = world.write(follower, "a");
  const refusal = world.sent.find(({ type }) => type === "forwardRefused")!;
  world.full.clear();
  world.lost = ({ type }) => type === "forward";
  leader.leadership.request(next.member);
  world.tickUntil(() => world.forwards().at(-1)?.to === next.member);
  follower.receive(refusal);
  next.receive(world.forwards().at(-1)!);
  world.run();
  assertEquals([write.outcome, world.version("a")], ["done", 1]);
});

/** All calls with these options are copies of one write. */
const COPY = { writeId: { client: "browser", sequence: 1, doneBelow: 1 } };

for (const isCommitted of [true, false]) {
  const when = isCommitted ? "after" : "before";
  Deno.test(`group: a refusal holds for a late copy if the leader dies ${when} it has replicated the refusal`, () => {
    const { world, leader, follower, other } = elected();
    world.lost = ({ from }) => !isCommitted && from === leader.member;
    const refusal = world.refuse(follower, COPY);
    assertEquals(refusal.outcome !== null, isCommitted);
    world.dead.add(leader.member);
    world.elect();
    assertEquals(world.finish(refusal), "QUOTA_EXCEEDED");
    assertEquals(world.finish(world.write(other, "a", COPY)), "QUOTA_EXCEEDED");
    assertEquals(world.version("a"), 0);
  });
}

Deno.test("group: a deposed leader doesn't refuse a write whose copy the next leader has applied", () => {
  const { world, leader, follower } = elected();
  world.lost = ({ from, to }) => [from, to].includes(leader.member);
  const refusal = world.refuse(leader, COPY);
  assertEquals(world.finish(world.write(follower, "a", COPY)), "done");
  assertEquals(refusal.outcome, null);
  world.lost = () => false;
  assertEquals([world.finish(refusal), world.version("a")], ["done", 1]);
});

Deno.test("group: a follower doesn't refuse a write whose copy a dead leader has acknowledged", () => {
  const { world, leader, follower, other } = elected();
  world.loseAppendsTo(follower);
  assertEquals(world.finish(world.write(leader, "a", COPY)), "done");
  world.dead.add(leader.member);
  world.lost = () => false;
  const refusal = world.refuse(follower, COPY);
  assertEquals(refusal.outcome, null);
  assertEquals(world.elect(), other);
  assertEquals([world.finish(refusal), world.version("a")], ["done", 1]);
});

Deno.test("group: writes wait while a full leader hands over to a majority with room", () => {
  for (const isJustElected of [false, true]) {
    const { world, leader: first, follower, other } = elected();
    const leader = isJustElected ? other : first;
    // A new leader hasn't heard yet which followers have room.
    if (isJustElected) first.leadership.request(leader.member);
    else world.tick(100);
    world.full.add(leader.member);
    world.run();
    assertEquals(world.leader, leader);
    const calls = [world.put(leader, "a"), world.put(follower, "b")];
    world.tick(5);
    assertEquals(calls.map(({ outcome }) => outcome), ["done", "done"]);
    assertEquals([world.version("a"), world.version("b")], [1, 1]);
    assert(world.leader !== leader);
  }
});

Deno.test("group: only a full leader hands over to a follower whose disk was lately full", () => {
  const { world, leader, follower } = elected();
  for (const member of MEMBERS) {
    world.unfit.set(member, "its disk is filling up");
  }
  world.tick(100);
  assertEquals(world.leader.member, leader.member);
  world.full.add(leader.member);
  const calls = [world.put(leader, "a"), world.put(follower, "b")];
  world.tick(5);
  assertEquals(calls.map(({ outcome }) => outcome), ["done", "done"]);
  const { term } = world.leader.core;
  world.full.clear();
  world.tick(200);
  assertEquals(world.leader.core.term, term);
});

Deno.test("group: a full leader that finds no transferee soon refuses writes and accepts deletes", () => {
  const { world, leader, follower, other } = elected();
  for (const { member } of [follower, other]) world.unfit.set(member, STOPPING);
  world.tick(10);
  world.full.add(leader.member);
  const calls = [leader, follower].flatMap((node) => [
    world.put(node, "a"),
    world.propose(node, del("b")),
  ]);
  world.tick(40);
  assertEquals(
    calls.map(({ outcome }) => outcome),
    ["DISK_FULL", "done", "DISK_FULL", "done"],
  );
});

Deno.test("group: the leader refuses writes if the disks of most voters are full", () => {
  const { world, leader, follower, other } = elected();
  const outcomes = () => {
    const calls = [world.put(leader, "a"), world.put(follower, "b")];
    world.run();
    return calls.map(({ outcome }) => outcome);
  };
  world.full.add(follower.member);
  world.tick(10);
  assertEquals(outcomes(), ["done", "done"]);
  world.full.add(other.member);
  world.tick(10);
  assertEquals(outcomes(), ["DISK_FULL", "DISK_FULL"]);
  assertEquals(world.leader, leader);
  world.full.delete(follower.member);
  world.tick(10);
  assertEquals(outcomes(), ["done", "done"]);
});

Deno.test("group: one running follower without headroom stops a restore that needs headroom", () => {
  const { world, leader, follower, other } = elected();
  world.propose(leader, {
    type: "restore",
    step: { type: "begin", id: "a", revision: 100, databases: [] },
  });
  const outcomes = (needsHeadroom: boolean) => {
    const content = { value: new Uint8Array(), leases: [], messages: [] };
    const step = {
      type: "load",
      id: "a",
      block: 0,
      ...content,
      needsHeadroom,
    } as const;
    const calls = [leader, follower].map((node) =>
      world.propose(node, { type: "restore", step })
    );
    world.tick(10);
    return calls.map(({ outcome }) => outcome);
  };
  // Steps without messages need no memory.
  world.withoutMemory.add(leader.member).add(follower.member);
  world.withoutHeadroom.add(other.member);
  world.tick(20);
  assertEquals(outcomes(true), ["DISK_FULL", "DISK_FULL"]);
  assertEquals(outcomes(false), ["done", "done"]);
  world.dead.add(other.member);
  world.tick(100);
  assertEquals(outcomes(true), ["done", "done"]);
});

const TAGS = { prefix: "a/", name: "tags", fields: ["tags"], unique: false };

/** A group that may quiesce, with records that have `entries` entries in the index `TAGS`. */
function withTaggedRecords(entries: number) {
  const world = new World({}, [], { mayQuiesce: true });
  const leader = world.elect();
  const value = new TextEncoder().encode('{"tags":[1,2,3,4,5]}');
  for (let at = 0; at < entries / 5; at++) {
    world.propose(leader, { ...put(`a/${at}`), value });
    if (at % 500 === 0) world.run();
  }
  world.tick();
  const index = () => leader.store.indexes.find(TAGS, leader.store.revision);
  const create = () =>
    world.finish(
      world.propose(leader, { type: "createIndexes", indexes: [TAGS] }),
    );
  const drop = () => world.propose(leader, { type: "dropIndex", index: TAGS });
  return { world, leader, index, create, drop };
}

Deno.test("group: a build waits while any replica lacks headroom, and says why", () => {
  const { world, leader, index, create, drop } = withTaggedRecords(7500);
  world.withoutHeadroom.add(leader.member).add(world.followers[0]!.member);
  create();
  world.tick(10);
  assertEquals(index().error, undefined, "a brief pause isn't reported");
  world.tick(100);
  const { revision } = leader.store;
  world.withoutHeadroom.delete(leader.member);
  world.tick(100);
  assertEquals([index().state, leader.store.revision], ["building", revision]);
  assertMatch(index().error!.message, /paused, because it would fill the disk/);
  assertGreater(leader.lagsMs["index_build"]!, 4000);
  world.withoutHeadroom.clear();
  world.tickUntil(() => index().state === "ready");
  assertEquals(index().error, undefined);
  drop();
  world.tick(20);
  assertEquals(Math.max(...Object.values(leader.lagsMs)), 0);
  const { indexWork, compactRevision } = leader.store;
  assertEquals(
    [indexWork.isUnfinished, compactRevision],
    [false, 0],
    "a drop with headroom keeps the history",
  );
});

Deno.test("group: a build needs no headroom of memory", () => {
  const { world, leader, index, create } = withTaggedRecords(7500);
  world.withoutMemory.add(leader.member);
  create();
  world.tickUntil(() => index().state === "ready");
});

Deno.test("group: a replica empties its memtables before it lies dormant", () => {
  const { world, leader } = withTaggedRecords(10_000);
  const { memory } = world.disks.get(leader.member)!.rows.pages.share;
  const memtableBytes = () => memory.bytes - memory.cache.bytes;
  assertGreater(memtableBytes(), 50_000);
  world.tickUntil(() => leader.settle());
  assertEquals(memtableBytes(), 0);
});

Deno.test("group: the lag shows leases, keys and schedules that wait for their turn", () => {
  const { world, leader } = elected();
  const timing = { cron: "0 9 * * *", timeZone: "", everyMs: 0, pileUp: false };
  const message = enqueue("queue:a/");
  world.propose(leader, grant(1n, 2000));
  world.propose(leader, { ...put("a"), ttlMs: 2000 });
  world.propose(
    leader,
    transact({ type: "schedule", name: "s", message, ...timing }),
  );
  world.run();
  const behind = () =>
    Object.keys(leader.lagsMs).filter((work) => leader.lagsMs[work]! > 1000);
  world.lost = ({ type }) => type === "append";
  world.tick(80);
  assertEquals(behind().slice(0, 4), [
    "leases",
    "expiry",
    "timers",
    "schedule_planning",
  ]);
  world.lost = () => false;
  world.tickUntil(() => behind().length === 0);
});

Deno.test("group: when most reserves run low, the leader refuses to retry jobs, but still drops them", () => {
  const { world, leader, follower, other } = elected();
  const outcomes = () => {
    const calls = (["retry", "drop"] as const).flatMap((action) => {
      const change = { queue: "queue:a/", action, id: "a" };
      const request = transact({
        type: "changeMessages",
        ...change,
        allThrough: 0,
      });
      return [leader, follower].map((node) => world.propose(node, request));
    });
    world.run();
    return calls.map(({ outcome }) => outcome);
  };
  for (const { member } of [follower, other]) world.full.add(member);
  world.lowOnReserve.add(follower.member);
  world.tick(10);
  assertEquals(outcomes(), ["done", "done", "done", "done"]);
  world.lowOnReserve.add(other.member);
  world.tick(10);
  assertEquals(outcomes(), ["DISK_FULL", "DISK_FULL", "done", "done"]);
});

Deno.test("group: full disks accept listeners and their commits while the margin lasts, and completions always", () => {
  const { world, leader, follower } = elected();
  const queue = "queue:a/";
  const message = enqueue(queue, { value: new Uint8Array(1000) });
  world.propose(leader, transact(message, message, message, message));
  world.run();
  const outcomes = (request: () => Request) =>
    [leader, follower].map((node) => {
      const call = world.propose(node, request());
      world.run();
      return call.outcome;
    });
  const lease = 1n;
  const listen = (): Request => ({
    type: "listen",
    request: { queue, lease, ttlMs: 60_000, concurrency: 4, holder: "" },
    stream: 1,
  });
  const finish = () => {
    const { id, delivery } = messagesIn(leader.store, "running", queue)[0]!;
    return { type: "finish", queue, lease, id, delivery, errors: [] } as const;
  };
  const commit = () => transact(finish(), put("result"));
  for (const member of MEMBERS) world.full.add(member);
  world.tick(10);
  assertEquals(outcomes(() => transact(message)), ["DISK_FULL", "DISK_FULL"]);
  assertEquals(outcomes(listen), ["done", "done"]);
  assertEquals(outcomes(commit), ["done", "done"]);
  world.lowOnReserve.add(leader.member);
  assertEquals(outcomes(listen), ["DISK_FULL", "DISK_FULL"]);
  assertEquals(outcomes(commit), ["DISK_FULL", "DISK_FULL"]);
  assertEquals(outcomes(() => transact(finish())), ["done", "done"]);
});

Deno.test("group: a leader with a full disk steps down, but only for a replica with space", () => {
  const { world, leader, follower } = elected();
  for (const member of MEMBERS) world.full.add(member);
  world.tick(100);
  const { term } = world.leader.core;
  world.tick(1000);
  assertEquals([world.leader, leader.core.term], [leader, term]);
  world.full.delete(follower.member);
  world.tickUntil(() => world.leader === follower);
});

Deno.test("group: the preferred replica leads only if it is fit, and ever later if it keeps failing", () => {
  const { world, leader, follower } = elected();
  const transfersIn = (ticks: number) => {
    let transfers = 0;
    for (let tick = 0; tick < ticks; tick++) {
      leader.leadership.prefer(follower.member);
      world.tick();
      if (world.leader === leader) continue;
      transfers++;
      follower.leadership.request(leader.member);
      world.tickUntil(() => world.leader === leader);
    }
    return transfers;
  };
  world.full.add(follower.member);
  assertEquals(transfersIn(200), 0);
  world.full.clear();
  assertEquals(transfersIn(2000), 3);
});

/** A group in which some followers have stored the whole log, but haven't applied its end. */
function withBacklog(behind: readonly ("follower" | "other")[]) {
  const cluster = elected();
  const { world, leader } = cluster;
  for (const name of behind) world.stall(cluster[name]);
  world.write(leader, "a");
  world.tick(50);
  return cluster;
}

Deno.test("group: the preferred replica leads only when it has applied the log", () => {
  const { world, leader, follower } = withBacklog(["follower"]);
  assertEquals(follower.core.lastIndex, leader.core.lastIndex);
  leader.leadership.prefer(follower.member);
  world.tick(2);
  assertEquals(world.leader.member, leader.member);
  world.resume(follower);
  world.tick(2);
  leader.leadership.prefer(follower.member);
  world.run();
  assertEquals(world.leader.member, follower.member);
});

Deno.test("group: a follower that is behind in applying is the last choice as a transferee", () => {
  type Cause = (cluster: ReturnType<typeof elected>) => unknown;
  const causes: Record<string, Cause> = {
    stop: ({ leader }) => leader.leadership.resign(() => true),
    full: ({ world, leader }) => world.full.add(leader.member),
    slow: ({ world, leader }) => world.unfit.set(leader.member, "slow disk"),
  };
  for (const [name, cause] of Object.entries(causes)) {
    const transferee = (...behind: ("follower" | "other")[]) => {
      const cluster = withBacklog(behind);
      cause(cluster);
      cluster.world.tick(10);
      return (["leader", "follower", "other"] as const)
        .find((role) => cluster[role] === cluster.world.leader);
    };
    assertEquals(transferee("follower"), "other", name);
    assertEquals(transferee("other"), "follower", name);
    const stays = transferee("follower", "other") === "leader";
    assertEquals(stays, name === "slow", name);
  }
});

Deno.test("group: a replica that becomes the leader while it is behind in applying hands over", () => {
  const { world, leader, follower, other } = withBacklog(["follower", "other"]);
  leader.leadership.request(follower.member);
  world.tickUntil(() => follower.core.role === "leader");
  world.tickUntil(() => follower.core.role !== "leader");
  assertEquals(other.core.role, "follower");
  assertEquals(
    world.causes.at(-1),
    `${leader.member} became leader: ${follower.member} handed over, because it is behind in applying the log`,
  );
});

Deno.test("group: a leader stays if all replicas are behind in applying, or if it falls behind later", () => {
  const { world, leader, follower, other } = elected();
  const all = [leader, follower, other];
  for (const group of all) world.stall(group);
  world.write(leader, "a");
  leader.leadership.request(follower.member);
  world.tickUntil(() => follower.core.role === "leader");
  const { term } = follower.core;
  world.tick(100);
  for (const group of all) {
    world.resume(group);
    world.tick(3);
  }
  world.stall(follower);
  world.write(leader, "b");
  world.tick(100);
  assertEquals([follower.core.role, follower.core.term], ["leader", term]);
});

Deno.test("group: a replica that becomes the only voter waits until the old leader hands over", () => {
  const { world, leader, follower, other } = elected();
  const isAlone = () => !isVoter(follower.core.configuration, leader.member);
  // The follower has the entry that removes the leader, but the leader can't commit that entry yet.
  world.lost = ({ type }) => type === "appendReply" && isAlone();
  leader.membership.request({ remove: [leader.member, other.member] });
  world.tickUntil(isAlone);
  world.tick(2);
  assertEquals(follower.core.role, "follower");
  world.lost = () => false;
  world.tickUntil(() => follower.core.role === "leader");
  assertMatch(world.causes.at(-1)!, /handed over, because it was removed/);
});

Deno.test("group: the new leader logs why the leader has changed", () => {
  type Change = (cluster: ReturnType<typeof elected>) => unknown;
  const handedOver = (reason: string) =>
    `LEADER handed over, because ${reason}`;
  const changes: [Change, string][] = [
    [
      ({ world, leader }) => world.dead.add(leader.member),
      "no heartbeat from LEADER for [5-9][05]0 ms",
    ],
    [({ world, leader }) => {
      world.dead.add(leader.member);
      for (const group of world.followers) group.disconnected(leader.member);
    }, "the connection from LEADER ended"],
    [({ world, leader }) => {
      world.dead.add(leader.member);
      for (const group of world.followers) {
        group.disconnected(leader.member, { isSilent: true });
      }
    }, "LEADER stopped responding"],
    [
      ({ leader }) => leader.leadership.request(null),
      handedOver("an operator asked for it"),
    ],
    [
      ({ follower }) => follower.leadership.request(follower.member),
      handedOver("an operator asked for it"),
    ],
    [({ world, leader, follower }) => {
      world.tick(50);
      leader.leadership.prefer(follower.member);
    }, handedOver("the balancer places the leader here")],
    [
      ({ leader }) => leader.leadership.resign(() => true),
      handedOver("it is stopping"),
    ],
    [
      ({ world, leader }) => world.full.add(leader.member),
      handedOver("its disk is full"),
    ],
    [
      ({ world, leader }) => world.unfit.set(leader.member, "its disk is slow"),
      handedOver("its disk is slow"),
    ],
    [
      ({ leader }) =>
        leader.membership.request({
          addLearners: [],
          promote: [],
          remove: [leader.member],
        }),
      handedOver("it was removed from the group"),
    ],
  ];
  for (const [change, cause] of changes) {
    const cluster = elected();
    const { world, leader: { member }, follower, other } = cluster;
    assertEquals(world.causes, [`${member} became leader: the first election`]);
    change(cluster);
    world.tickUntil(() =>
      [follower, other].some(({ core }) => core.role === "leader")
    );
    assertMatch(
      world.causes.at(-1)!,
      new RegExp(`became leader: ${cause.replace("LEADER", member)}$`),
    );
  }
});

Deno.test("group: a leader that is cut off logs that it has lost its majority", () => {
  const { world, leader: { member, core } } = elected();
  for (const follower of world.followers) world.dead.add(follower.member);
  world.tickUntil(() => core.role !== "leader");
  assertEquals(
    world.causes.at(-1),
    `${member} stopped leading: ${member} lost its majority, which didn't respond for 500 ms`,
  );
});

Deno.test("group: a leader doesn't log a transfer of a later leader as its own", () => {
  for (const terms of [1, 2]) {
    const { world, leader, follower } = elected();
    const [to, from] = [leader.member, follower.member];
    const { term, lastIndex } = leader.core;
    leader.receive({
      type: "vote",
      from,
      to,
      term: term + terms,
      lastIndex,
      lastTerm: term,
      preVote: false,
      transfer: true,
    });
    world.tick();
    const cause = terms === 1
      ? `${to} began a transfer to ${from}`
      : `${from} was in a later term than ${to}`;
    assertEquals(world.causes[1], `${to} stopped leading: ${cause}`);
  }
});

Deno.test("group: hashes are compared if ticks come in pairs, as on an idle node", () => {
  for (const offset of [0, 1]) {
    const { world } = elected();
    world.tick(offset);
    world.sent.length = 0;
    for (let pair = 0; pair < 50; pair++) {
      for (const group of world.groups.values()) group.tick();
      world.tick();
    }
    assert(world.sent.some(({ type }) => type === "stateHash"), `${offset}`);
  }
});

Deno.test("group: two replicas that differ notice it before they quiesce, and only the leader serves", () => {
  const world = new World({}, ["a", "b", "a"], { mayQuiesce: true });
  world.dead.add("n3");
  const leader = world.elect();
  world.tickUntil(() => leader.quiescence.isQuiescent);
  const both = [leader, ...world.followers];
  assertEquals(both.map(({ stateCheck }) => stateCheck.verdict), [
    "undecided",
    "undecided",
  ]);
  assertEquals(both.map(({ divergence }) => divergence?.code), [
    undefined,
    "NO_LEADER",
  ]);
});

Deno.test("group: writes and reads end at their deadline", () => {
  const { world, leader, follower } = elected();
  for (const { member } of world.followers) world.dead.add(member);
  const submitted = world.put(leader, "a", { timeoutMs: 300 });
  const unconfirmed = world.read(leader, 300);
  world.tick(5);
  assertEquals([submitted.outcome, unconfirmed.outcome], [null, null]);
  world.tick(1);
  assertEquals(submitted.outcome, "OUTCOME_UNKNOWN");
  assertEquals(unconfirmed.outcome, "NO_LEADER");
  world.tickUntil(() => leader.core.role !== "leader");
  const never = world.put(leader, "b", { timeoutMs: 100 });
  world.tick(2);
  assertEquals(never.outcome, "NO_LEADER");
  assertEquals(leader.pending, { proposals: 0, proposalBytes: 0, reads: 0 });
  world.dead.clear();
  world.elect();
  world.tick(20);
  assertEquals(world.version("b"), 0);
  assertEquals(
    follower.store.keys.get("a", 0)?.version ?? 0,
    world.version("a"),
  );
});

Deno.test("group: a read on a follower includes every write acknowledged before", () => {
  const { world, leader, follower } = elected();
  // The follower lags, but is connected to the leader.
  world.loseAppendsTo(follower);
  assertEquals(world.write(leader, "a").outcome, "done");
  const read = world.read(follower);
  world.tick(2);
  assertEquals(read.outcome, null);
  world.lost = () => false;
  assertEquals(world.finish(read), "done");
  assertEquals(follower.store.keys.get("a", 0)?.version, 1);
});

Deno.test("group: a read is repeated if its request or response is lost", () => {
  for (const type of ["readIndex", "readIndexReply"]) {
    const { world, follower } = elected();
    let losses = 0;
    world.lost = (message) => message.type === type && losses++ === 0;
    const read = world.read(follower);
    world.run();
    assertEquals(read.outcome, null);
    assertEquals(world.finish(read), "done");
  }
});

Deno.test("group: leases expire in time although the leader changes", () => {
  const { world } = elected();
  const { tickMs } = defaultSettings();
  const granted = world.propose(world.leader, grant(5n, 100 * tickMs));
  world.run();
  assertEquals(granted.outcome, "done");
  let ticks = 0;
  const isThere = () => world.leader.store.timers.leaseInfo(5n) !== null;
  while (isThere()) {
    // The leader changes every ten ticks, before it writes log time to the log.
    if (ticks % 10 === 9) {
      const before = world.leader.member;
      world.leader.leadership.request(null);
      world.run();
      assert(world.leader.member !== before);
    }
    world.tick();
    ticks++;
    assert(ticks < 200, "the lease does not expire");
  }
  assert(ticks >= 100, `ended after ${ticks} of 100 ticks`);
});

Deno.test("group: a leader sends entries before it has synced them", () => {
  const { world, leader } = elected();
  assertEquals(leader.beginCycle(), false);
  leader.endCycle();
  const write = world.put(leader, "a");
  const before = world.sent.length;
  assertEquals(leader.beginCycle(), true);
  const sent = world.sent.slice(before).filter((message) =>
    message.type === "append" && message.entries.length > 0
  );
  assertEquals(sent.map(({ to }) => to).sort(), [
    ...world.followers.map(({ member }) => member).sort(),
  ]);
  // Both followers respond in between, which is for the next turn.
  for (const message of sent) {
    world.group(message.to).receive(message);
    runCycle(world.group(message.to));
  }
  assertEquals(write.outcome, null);
  leader.endCycle();
  world.run();
  assertEquals(write.outcome, "done");
});

/** From now on, the syncs of a disk last until the returned function ends and counts them. */
function holdSyncs(disk: ReplicaStorage): () => number {
  const waiting: (() => void)[] = [];
  const afterSync = disk.afterSync.bind(disk);
  disk.afterSync = (done) => waiting.push(() => afterSync(done));
  return () => waiting.splice(0).map((end) => end()).length;
}

Deno.test("group: reads go on while all disks sync, and the write waits for a majority of them", () => {
  const { world, leader, follower } = elected();
  const [endLeader, endFollower] = [leader, ...world.followers]
    .map(({ member }) => holdSyncs(world.disks.get(member)!));
  const write = world.write(leader, "a");
  const reads: unknown[] = [];
  for (const group of [leader, follower]) {
    group.requests.read(
      (error) => reads.push(error ?? group.store.keys.get("a", 0)),
      1000,
    );
  }
  world.run();
  assertEquals(reads, [null, null]);
  endFollower!();
  world.run();
  assertEquals(write.outcome, null);
  endLeader!();
  world.run();
  assertEquals(write.outcome, "done");
});

Deno.test("group: writes go on while the leader's disk hangs", () => {
  const { world, leader } = elected();
  holdSyncs(world.disks.get(leader.member)!);
  for (const key of ["a", "b", "c"]) {
    const write = world.write(leader, key);
    world.tick();
    assertEquals(write.outcome, "done");
  }
});

Deno.test("group: a stalled leader doesn't hand over to followers whose disks have just stalled, too", () => {
  const { world, leader } = elected();
  const { electionTicksMin } = defaultSettings();
  const [, ...endFollowers] = [leader, ...world.followers]
    .map(({ member }) => holdSyncs(world.disks.get(member)!));
  const write = world.write(leader, "a");
  world.tick(2 * electionTicksMin);
  for (let tick = 0; tick < 2 * electionTicksMin; tick++) {
    for (const end of endFollowers) end();
    world.tick();
  }
  assertEquals([write.outcome, leader.core.role], ["done", "leader"]);
  world.tickUntil(() => leader.core.role !== "leader");
});

Deno.test("group: a follower whose disk hangs keeps a bounded number of syncs, and catches up", () => {
  const { world, leader, follower } = elected();
  const endSyncs = holdSyncs(world.disks.get(follower.member)!);
  const writes = 2 * LIMITS.inflightMessagesMax;
  for (let at = 0; at < writes; at++) {
    world.write(leader, "a");
    world.tick(2);
  }
  assertEquals(endSyncs(), 2 * LIMITS.inflightMessagesMax);
  do world.tick(2); while (endSyncs() > 0);
  const { match } = leader.core.progress().get(follower.member)!;
  assertEquals(match, leader.core.lastIndex);
});

Deno.test("group: a follower with watchers or listeners gets the commit index at once", () => {
  const { world, leader, follower } = elected();
  const revisions: number[] = [];
  const put = (): void => {
    // Until the leader no longer assumes that clients of followers wait.
    world.tick(5);
    world.write(leader, "a");
  };
  put();
  assertEquals(follower.store.revision, leader.store.revision - 1);
  world.tick(2);
  const watch = follower.watchers.add({
    caller: ANONYMOUS,
    range: { start: "a", end: null },
    fromRevision: 0,
    withPrevious: false,
    noPuts: false,
    noDeletes: false,
    hasRoom: () => true,
    deliver: (events) => {
      revisions.push(...events.map(({ modRevision }) => modRevision));
      return true;
    },
    cancel: () => {},
  });
  put();
  assertEquals(revisions, [leader.store.revision]);
  watch.stop();
  put();
  assertEquals(follower.store.revision, leader.store.revision - 1);
  assertEquals(revisions, [leader.store.revision - 1]);
  follower.queueSignals.subscribe("topic", () => {});
  put();
  assertEquals(follower.store.revision, leader.store.revision);
});

Deno.test("group: followers learn at once that a large entry is committed", () => {
  const { world, leader, follower } = elected();
  const lagAfter = (valueBytes: number) => {
    world.tick(5);
    world.write(leader, "a", { valueBytes });
    return leader.store.revision - follower.store.revision;
  };
  assertEquals([100, 50_000, 100].map(lagAfter), [1, 0, 1]);
});

const { heartbeatTicks: HEARTBEAT_TICKS } = defaultSettings();

/** A leader whose followers have no waiting clients, and which has just sent its heartbeats. */
function paced() {
  const { world, leader, follower: prompt, other } = elected();
  world.tick(10);
  world.tickUntil(() => leader.core.ticksUntilDue === HEARTBEAT_TICKS);
  const put = (key: string) => {
    const { commit } = leader.core;
    world.write(leader, key);
    return leader.core.commit > commit;
  };
  const read = () => {
    const outcomes: unknown[] = [];
    leader.requests.read((error) => outcomes.push(error), 1000);
    world.run();
    return outcomes;
  };
  const sentTo = ({ member }: Group) =>
    world.sent.filter(({ to }) => to === member);
  return { world, leader, prompt, other, put, read, sentTo };
}

/** Like {@linkcode paced}, after a write has made the leader thrifty. */
function thrifty() {
  const group = paced();
  const { world, leader, other, put } = group;
  assert(put("first"));
  assertEquals(other.core.lastIndex, leader.core.lastIndex);
  world.sent.length = 0;
  return group;
}

Deno.test("group: a commit index waits for the next entry or heartbeat", () => {
  const { world, leader, prompt, put } = paced();
  for (const key of ["a", "b"]) {
    put(key);
    assertEquals(prompt.core.commit, leader.core.commit - 1);
  }
  world.tick(HEARTBEAT_TICKS);
  for (const { core } of world.followers) {
    assertEquals(core.commit, leader.core.commit);
  }
});

Deno.test("group: a change of the members doesn't wait for a heartbeat", () => {
  const { world, leader, prompt, other } = paced();
  leader.membership.request({ remove: [other.member] });
  world.run();
  assert(!isVoter(prompt.configuration, other.member));
});

Deno.test("group: reads ask only a majority, and the other follower gets only the regular heartbeats", () => {
  const { world, prompt, other, read, sentTo } = paced();
  read();
  world.sent.length = 0;
  for (let beat = 0; beat < 15; beat++) {
    world.tick(HEARTBEAT_TICKS);
    assertEquals([read(), read(), read()], [[null], [null], [null]]);
  }
  const heartbeats = [prompt, other].map((follower) =>
    sentTo(follower).filter(({ type }) => type === "heartbeat").length
  );
  assertEquals(heartbeats, [60, 15]);
});

Deno.test("group: if the follower that confirms reads stalls, they wait only for the next heartbeat, and only once", () => {
  const { world, prompt, read } = paced();
  read();
  world.dead.add(prompt.member);
  const outcomes = read();
  assertEquals(outcomes, []);
  world.tick(HEARTBEAT_TICKS);
  assertEquals([outcomes, read(), read()], [[null], [null], [null]]);
});

Deno.test("group: only writes less than two ticks apart make the leader leave out a follower", () => {
  const isLeftOut = (gapTicks: number) => {
    const { world, leader, other, put } = paced();
    return ["a", "b", "c", "d"].some((key) => {
      world.tick(gapTicks);
      assert(put(key));
      return other.core.lastIndex < leader.core.lastIndex;
    });
  };
  assertEquals([0, 1, 2, 5].map(isLeftOut), [true, true, false, false]);
});

Deno.test("group: a busy leader writes to a majority, and the other follower gets one append with each heartbeat", () => {
  const { world, leader, other, put, sentTo } = thrifty();
  for (let beat = 0; beat < 3; beat++) {
    for (let tick = 0; tick < HEARTBEAT_TICKS; tick++) {
      assert(put("a") && put("b"));
      assertEquals(sentTo(other), []);
      world.tick(1);
    }
    const appends = sentTo(other).filter(({ type }) => type === "append");
    assertEquals(appends.length, 1);
    assertEquals(other.store.state, leader.store.state);
    world.sent.length = 0;
  }
});

Deno.test("group: between two heartbeats, a leader holds back only a limited number of entries", () => {
  const { leader, other, put } = thrifty();
  const lags = Array.from({ length: 3 * WITHHELD_ENTRIES_MAX }, () => {
    put("a");
    return leader.core.lastIndex - other.core.lastIndex;
  });
  assertEquals(Math.max(...lags), WITHHELD_ENTRIES_MAX);
});

Deno.test("group: if the prompt follower stalls, writes wait only for the next heartbeat, and only once", () => {
  const { world, leader, prompt, put } = thrifty();
  world.dead.add(prompt.member);
  put("a");
  assertEquals(leader.pending.proposals, 1);
  world.tick(HEARTBEAT_TICKS);
  assertEquals(leader.pending.proposals, 0);
  assert(put("b") && put("c"));
});

Deno.test("group: if the connection to the prompt follower breaks, no write or read waits for a heartbeat", () => {
  const { world, leader, prompt, put, read } = thrifty();
  read();
  world.dead.add(prompt.member);
  put("a");
  const outcomes = read();
  assertEquals([leader.pending.proposals, outcomes], [1, []]);
  leader.unreachable(prompt.member);
  world.run();
  assertEquals([leader.pending.proposals, outcomes], [0, [null]]);
});

Deno.test("group: a transfer to the follower that is left out doesn't wait for a heartbeat", () => {
  const { world, leader, other, put } = thrifty();
  put("a");
  leader.leadership.request(other.member);
  world.run();
  assertEquals(world.leader, other);
});

Deno.test("group: if the prompt follower is removed, no write waits for a heartbeat", () => {
  const { world, leader, prompt, put } = thrifty();
  put("a");
  leader.membership.request({ remove: [prompt.member] });
  world.run();
  assert(!isVoter(leader.configuration, prompt.member));
  assert(put("b"));
});

Deno.test("group: a follower's client doesn't wait for a heartbeat", () => {
  const { world, leader, other, put } = thrifty();
  put("a");
  let revision = 0;
  other.requests.read(() => revision = other.store.revision, 1000);
  world.run();
  assertEquals(revision, leader.store.revision);
});

Deno.test("group: a follower's read doesn't wait for a heartbeat if it shares a cycle with a tick", () => {
  for (const isTickFirst of [true, false]) {
    const { world, leader, other, put } = thrifty();
    put("a");
    let revision = 0;
    other.requests.read(() => revision = other.store.revision, 1000);
    runCycle(other);
    if (isTickFirst) leader.tick();
    world.deliver();
    if (!isTickFirst) leader.tick();
    world.run();
    assertEquals(revision, leader.store.revision);
  }
});

Deno.test("group: the ticks that a leader has slept through don't make a follower's write wait", () => {
  const { world, leader, follower } = elected(
    new World({ heartbeatTicks: 5, electionTicksMin: 20 }),
  );
  world.tick(10);
  world.tickUntil(() => leader.core.ticksUntilDue === 5);
  const write = world.put(follower, "a");
  runCycle(follower);
  for (let tick = 0; tick < 3; tick++) leader.tick();
  world.deliver();
  world.run();
  assertEquals(write.outcome, "done");
});

Deno.test("group: a follower that is catching up doesn't wait for a heartbeat", () => {
  const { world, leader, other, put } = thrifty();
  const valueBytes = LIMITS.appendBytesMax;
  world.tick(HEARTBEAT_TICKS - 1);
  for (let at = 0; at <= LIMITS.inflightBytesMax / valueBytes; at++) {
    world.write(leader, `k${at}`, { valueBytes });
  }
  // The entries that were held back don't fit into the window, and the leader stays thrifty.
  world.tick(1);
  assertEquals(other.core.lastIndex, leader.core.lastIndex);
  put("a");
  assertEquals(other.core.lastIndex, leader.core.lastIndex - 1);
});

Deno.test("group: a commit index that was sent with entries is not announced again", () => {
  const { world, leader, prompt, put, sentTo } = thrifty();
  put("a");
  assertEquals(prompt.core.commit, leader.core.commit - 1);
  world.tick(HEARTBEAT_TICKS);
  assertEquals(sentTo(prompt).map(({ type }) => type), ["append", "heartbeat"]);
  assertEquals(prompt.core.commit, leader.core.commit);
});

Deno.test("group: a follower that returns gets all entries that it lacks", () => {
  const { world, leader, follower } = elected();
  const { lastIndex } = follower.core;
  world.loseAppendsTo(follower);
  for (const key of ["a", "b", "c"]) {
    world.write(leader, key, { valueBytes: LIMITS.appendBytesMax });
  }
  assertEquals(leader.core.commit, lastIndex + 3);
  world.lost = () => false;
  world.tickUntil(() => follower.core.lastIndex > lastIndex);
  assertEquals(follower.core.lastIndex, lastIndex + 3);
});

Deno.test("group: the status names a member that no longer responds, although its connection is open", () => {
  const { world, leader, follower } = elected();
  const silent = () =>
    memberStatus(summaryOf(leader, leader.store.usage.contents), {
      addressOf: () => undefined,
      isConnected: () => true,
    })
      .filter(({ connected }) => !connected)
      .map(({ memberId }) => memberId);
  assertEquals(silent(), []);
  world.dead.add(follower.member);
  world.tick(defaultSettings().electionTicksMin);
  assertEquals(silent(), [follower.member]);
});

Deno.test("group: entries that are truncated in the same turn are not acknowledged", () => {
  const { world, leader, follower, other: third } = elected();
  const { term, lastIndex } = follower.core;
  world.lost = () => true;
  const previous = { previousIndex: lastIndex, previousTerm: term, commit: 0 };
  const append = (from: Group, own: number, count: number): Message => ({
    type: "append",
    from: from.member,
    to: follower.member,
    term: own,
    ...previous,
    entries: Array.from({ length: count }, (_, at) => ({
      index: lastIndex + 1 + at,
      term: own,
      type: "empty",
    })),
  });
  const before = world.sent.length;
  follower.receive(append(leader, term, 2));
  follower.receive(append(third, term + 1, 1));
  world.run();
  const replies = world.sent.slice(before).filter((message) =>
    message.type === "appendReply"
  );
  assertEquals(replies.map(({ to, index }) => [to, index]), [
    [third.member, lastIndex + 1],
  ]);
});

Deno.test("group: the log after a snapshot is kept until the member has caught up", () => {
  const { world, leader, follower: away } = elected(
    new World({ catchUpEntries: 10 }),
  );
  const write = (count: number) => {
    for (let i = 0; i < count; i++) {
      world.put(leader, "a");
      // The log is dropped every few ticks.
      world.tick();
    }
  };
  world.dead.add(away.member);
  write(60);
  assertGreater(leader.core.firstIndex, away.core.lastIndex + 1);
  world.dead.delete(away.member);
  world.tickUntil(() => world.snapshots.length > 0);
  const asked = leader.core.applied;
  leader.snapshots.keepLog(away.member, asked);
  // Before the snapshot is sent, more is written than the log usually keeps.
  write(60);
  assertEquals(world.snapshots, [{ from: leader.member, to: away.member }]);
  assert(leader.core.firstIndex <= asked + 1, `${leader.core.firstIndex}`);
  // Any other replica may be the next leader.
  world.tick(600);
  for (const { core } of world.followers) {
    assert(core.firstIndex <= asked + 1, `${core.firstIndex}`);
  }
  // A while after the transfer, the leader gives up on the member.
  world.dead.add(away.member);
  leader.snapshots.ended(away.member, asked);
  world.tick(1300);
  write(20);
  const other = world.followers.find((one) => one !== away)!;
  for (const { core } of [leader, other]) {
    assertGreater(core.firstIndex, asked + 1);
  }
});

Deno.test("group: the log is limited by its size, too", () => {
  using _limits = smallerLimits({ catchUpBytesMax: 3_200_000 });
  const { world, leader } = elected();
  const valueBytes = 150_000;
  for (let i = 0; i < 30; i++) world.write(leader, "a", { valueBytes });
  world.tick(10);
  const kept = leader.core.lastIndex + 1 - leader.core.firstIndex;
  assertEquals(kept, Math.floor(LIMITS.catchUpBytesMax / valueBytes));
  // A full disk needs the space.
  for (const { member } of world.groups.values()) world.full.add(member);
  world.tick(20);
  for (const { core } of world.groups.values()) {
    assertLess(core.lastIndex - core.firstIndex, 10);
  }
});

Deno.test("group: a refused membership change fails at once, with the reason", async () => {
  const { world, leader, follower } = elected();
  world.dead.add("n4");
  leader.membership.request({ addLearners: ["n4"], hold: ["n4"] });
  world.tick(2);
  for (const group of [leader, follower]) {
    const membership = new Membership(group, {
      tickMs: 1,
      addresses: { ofMember: () => undefined, confirm: () => {} },
      mayReach: () => true,
    });
    const promotion = membership.change(
      "n4",
      { type: "promote" },
      { timeoutMs: 60_000, isOver: () => false },
    );
    const refused = assertRejects(
      () => promotion,
      DkvError,
      "n4 is unreachable",
    );
    world.run();
    await refused;
  }
});

Deno.test("group: the refusal of another process's membership change is ignored", () => {
  const { world } = elected();
  const refused: MemberId[] = [];
  world.lost = ({ type }) => type === "configureRefused";
  for (const replica of world.followers) {
    replica.membership.request(
      { promote: ["n4"] },
      () => refused.push(replica.member),
    );
  }
  world.run();
  // Both followers stand for processes of one node.
  const [follower] = world.followers;
  for (const message of world.sent) {
    if (message.type !== "configureRefused") continue;
    follower!.receive({ ...message, to: follower!.member });
  }
  assertEquals(refused, [follower!.member]);
});

Deno.test("group: closing a replica ends its pending writes and reads", () => {
  const { world, leader, follower } = elected();
  world.lost = () => true;
  const write = world.put(follower, "a");
  const read = world.read(follower);
  world.run();
  follower.close();
  assertEquals(write.outcome, "OUTCOME_UNKNOWN");
  assertEquals(read.outcome, "SHUTTING_DOWN");
  leader.close();
});

Deno.test("group: a replica with other data than the majority notices it, and doesn't lead", () => {
  // The same index and term, but another write: an old copy of a disk was restored.
  const world = new World({}, ["a", "a", "b"]);
  const wrong = world.group("n3");
  const leader = world.elect();
  if (leader !== wrong) leader.leadership.request(wrong.member);
  world.tickUntil(() => wrong.core.role === "leader");
  world.tickUntil(() => wrong.stateCheck.verdict === "minority");
  world.tickUntil(() => wrong.core.role !== "leader");
  world.tick(100);
  const verdicts = MEMBERS.map((id) => world.group(id).stateCheck.verdict);
  assertEquals(verdicts, ["same", "same", "minority"]);
});

Deno.test("group: a replica still knows after a restart that its data is wrong", () => {
  const world = new World({}, ["a", "a", "b"]);
  world.tickUntil(() => world.group("n3").stateCheck.isDiverged);
  for (const group of world.groups.values()) group.close();
  const { groups } = new World({}, [], { disks: [...world.disks.values()] });
  assertEquals(
    [...groups.values()].map(({ divergence }) => divergence?.code),
    [undefined, undefined, "NO_LEADER"],
  );
});

Deno.test("group: a leader doesn't hand over to a replica that is unaware of its wrong data", () => {
  const world = new World({}, ["a", "a", "b"]);
  world.dead.add("n3");
  const leader = world.elect();
  world.dead.clear();
  world.lost = ({ type, from, to }) =>
    type === "stateHash" && to === "n3" && from !== leader.member;
  world.tickUntil(() => leader.stateCheck.isOutvoted("n3"));
  const { term } = leader.core;
  world.tick(1);
  leader.receive({
    type: "heartbeatReply",
    from: "n3",
    to: leader.member,
    term,
    readRound: 0,
  });
  leader.leadership.prefer("n3");
  assertEquals(leader.leadership.resign((id) => id === "n3"), false);
  world.run();
  assertEquals([leader.core.role, leader.core.term], ["leader", term]);
});

Deno.test("group: a leader that stops prefers a fit transferee", () => {
  for (const unfit of [0, 1]) {
    const { world, leader } = elected();
    const { followers } = world;
    world.full.add(followers[unfit]!.member);
    world.tick(5);
    assert(leader.leadership.resign(() => true));
    world.run();
    assertEquals(world.leader.member, followers[1 - unfit]!.member);
  }
});

Deno.test("group: an idle group sends nothing, and serves the next request at once", () => {
  const { world, leader, follower } = mayQuiesce();
  assertEquals(world.write(leader, "a").outcome, "done");
  world.tick(200);
  assertEquals(world.sentIn(1000), []);
  // Through a follower: the request wakes the leader.
  assertEquals(world.write(follower, "b").outcome, "done");
  world.tick(200);
  assertEquals(world.leader, leader, "there was no election");
  assertEquals(world.sentIn(100), []);
});

Deno.test("group: a sleeping group replaces its leader when the node of the leader is down", () => {
  const { world, leader } = mayQuiesce();
  world.tick(300);
  world.dead.add(leader.member);
  world.tick(100);
  assert(world.leader !== leader);
  // It sleeps again, although one member is down. That member wakes the group when it is back.
  world.tick(300);
  assertEquals(world.sentIn(100), []);
  world.dead.clear();
  world.tick(300);
  assertEquals(leader.core.leader, world.leader.member);
  assertEquals(leader.core.lastIndex, world.leader.core.lastIndex);
});

/** 2,400 ticks. */
const SHORT_HISTORY = { historyMs: 120_000 };

function removedIn({ groups }: World): number[] {
  return [...groups.values()].map(({ store }) => store.state.physicalRevision);
}

Deno.test("group: a sleeping group deletes old versions when they are due, however few they are", () => {
  const { world, leader } = mayQuiesce(SHORT_HISTORY);
  for (const key of "abcdefa") world.put(leader, key);
  world.tick(2350);
  assertEquals(removedIn(world), [0, 0, 0]);
  world.tick(200);
  assertEquals(removedIn(world), [8, 8, 8]);
  assertEquals(world.sentIn(500), [], "without history, it needs no time");
});

Deno.test("group: the history of an idle group ages although all replicas keep restarting", () => {
  let { world } = mayQuiesce(SHORT_HISTORY);
  for (const key of "aa") world.write(world.leader, key);
  const runAndRestart = (times: number) => {
    for (let count = 0; count < times; count++) {
      world.tick(400);
      for (const group of world.groups.values()) group.close();
      const disks = [...world.disks.values()];
      world = new World(SHORT_HISTORY, [], { disks, mayQuiesce: true });
    }
  };
  runAndRestart(5);
  assertEquals(removedIn(world), [0, 0, 0]);
  runAndRestart(3);
  assertEquals(removedIn(world), [3, 3, 3]);
});

/** 80 ticks. A hold is renewed every 20 ticks, and lapses after 140. */
Deno.test("group: an idle leader repeats a compaction that has timed out", () => {
  const { world, leader } = elected(new World({ historyMs: 4000 }));
  for (const key of "aaa") world.write(leader, key);
  world.hung.add(leader.member);
  world.tick(300);
  assertEquals(leader.store.compactRevision, 0);
  world.hung.clear();
  world.tickUntil(() => leader.store.compactRevision === leader.store.revision);
});

Deno.test("group: the first leader repeats the id of the cluster if that has timed out", () => {
  const world = new World();
  for (const member of MEMBERS) world.hung.add(member);
  const leader = world.elect();
  world.tick(150);
  assertEquals(leader.store.state.clusterId, "");
  world.hung.clear();
  world.tickUntil(() => leader.store.state.clusterId === "c");
});

const HELD_HISTORY = { historyMs: 4000 };
const HOLD = { id: 7, revision: 3, user: "ann", address: "a" };

/** Renews the hold through a follower for 200 ticks, and returns the compact revision. */
function renewHold(world: World): number {
  for (let count = 0; count < 10; count++) {
    world.followers[0]!.holds.set(HOLD);
    world.tick(20);
  }
  return world.leader.store.compactRevision;
}

/** A group at revision 6, in which only the hold keeps the history. */
function held(): World {
  const { world, leader } = mayQuiesce(HELD_HISTORY);
  for (const key of "aaaaa") world.write(leader, key);
  assertEquals(renewHold(world), HOLD.revision);
  return world;
}

Deno.test("group: a hold outlasts its leader, and a restart of all replicas", () => {
  let world = held();
  world.dead.add(world.leader.member);
  world.elect();
  assertEquals(renewHold(world), HOLD.revision);
  for (const group of world.groups.values()) group.close();
  world = new World(HELD_HISTORY, [], { disks: [...world.disks.values()] });
  world.elect();
  world.tick(40);
  assertEquals(renewHold(world), HOLD.revision);
});

Deno.test("group: renewals shorten the timeline only with a quota of bytes", () => {
  using _ = smallerLimits({ timelineBytesMax: 1000 });
  const world = new World();
  world.elect();
  const { leader, followers: [limited] } = world;
  limited!.useQuota({ isUsedUp: false, bytesMax: 1e9 });
  world.propose(leader, { type: "grant", lease: 1n, ttlMs: 600_000 });
  const grantIndex = leader.store.state.appliedIndex;
  for (let count = 0; count < 300; count++) {
    world.propose(leader, { type: "keepAlive", lease: 1n });
    world.tick(1);
  }
  world.tick(40);
  const hasGrant = ({ member }: Group) =>
    world.disks.get(member)!.rows
      .searchTimeline((point) => point.appliedIndex > grantIndex).before !==
    null;
  assertEquals([leader, limited!].map(hasGrant), [true, false]);
});

Deno.test("group: a hold ends with its work, its client, any tight disk or quota, and a compaction by hand", () => {
  const ends: Record<string, (world: World, follower: Group) => unknown> = {
    work: (_, { holds }) => holds.set({ ...HOLD, revision: 0 }),
    client: (world) => world.tick(120),
    "tight disk": (world, { member }) => world.tight.add(member),
    "tight disk of the leader": (world) => world.tight.add(world.leader.member),
    "full disk": (world, { member }) => world.full.add(member),
    quota: (_, follower) =>
      follower.useQuota({ isUsedUp: false, isTight: true }),
    hand: (world, follower) => world.propose(follower, compact(4)),
  };
  for (const [name, end] of Object.entries(ends)) {
    const world = held();
    end(world, world.followers[1]!);
    world.tick(50);
    assertEquals(world.leader.store.compactRevision, 6, name);
  }
});

Deno.test("group: a lack of space never shortens the history", () => {
  const { world, leader } = mayQuiesce(SHORT_HISTORY);
  for (const key of "aaaaa") world.write(leader, key);
  for (const group of world.groups.values()) {
    world.full.add(group.member);
    group.useQuota({ isUsedUp: true, isTight: true });
  }
  world.tick(2300);
  assertEquals(world.leader.store.compactRevision, 0);
});

Deno.test("group: a replica that is short of space drops its pins, but a backup's pin only for a full disk", () => {
  const removedWith = (pin: (group: Group) => void) => {
    const { world, leader } = mayQuiesce(HELD_HISTORY);
    for (const key of "aaaaa") world.write(leader, key);
    world.tight.add("n1");
    world.group("n2").useQuota({ isUsedUp: false, isTight: true });
    for (const group of world.groups.values()) pin(group);
    world.tick(200);
    return removedIn(world);
  };
  const read = (group: Group) => group.rowRemoval.pin(0, group.logTimeMs);
  assertEquals(removedWith(read), [6, 6, 0]);
  for (const revision of [ALL_ROWS, 0]) {
    const backUp = (group: Group) => new BackupView(group).pin(revision);
    assertEquals(removedWith(backUp), [6, 0, 0]);
  }
});

Deno.test("group: on a tight disk, a quick backup keeps its rows, but not a slow one that renews its pin", () => {
  const { world, leader } = mayQuiesce();
  for (const key of "aaaaa") world.write(leader, key);
  world.tight.add(leader.member);
  const backup = new BackupView(leader);
  let release = backup.pin(0);
  world.finish(world.propose(leader, compact(6)));
  const removedAfter = (ticks: number) => {
    for (let count = 0; count < ticks; count++) {
      release();
      release = backup.pin(0);
      world.tick();
    }
    return leader.store.state.physicalRevision;
  };
  assertEquals([removedAfter(30), removedAfter(30)], [0, 6]);
});

Deno.test("group: every replica knows who has the oldest hold, and since when", () => {
  const world = held();
  world.leader.holds.set({ id: 8, revision: 4, user: "bob", address: "b" });
  world.run();
  for (const { holds } of world.groups.values()) {
    const { ageMs, ...hold } = holds.oldest!;
    assertEquals(hold, { revision: 3, user: "ann", address: "a" });
    assertEquals(Math.round(ageMs / 1000), 10);
  }
  world.leader.holds.set({ ...HOLD, revision: 0 });
  assertEquals(world.leader.holds.oldest?.user, "bob");
});

Deno.test("group: a hold beyond the limit of holds counts, and ends although others go on", () => {
  using _ = smallerLimits({ historyHoldsMax: 0 });
  const world = held();
  for (let id = 0; id < 16; id++) {
    world.leader.holds.set({ ...HOLD, id, revision: 5 });
    world.tick(20);
  }
  assertEquals(world.leader.store.compactRevision, 5);
});

Deno.test("group: a backlog is applied in steps, between which Raft goes on and reads wait", () => {
  const world = new World();
  const leader = world.elect();
  const { core: { term }, store: { revision } } = leader;
  world.jobs = [];
  for (const key of "abcde") world.write(leader, key, { valueBytes: 100_000 });
  const seen: unknown[] = [];
  for (const group of world.groups.values()) {
    group.requests.read(
      (error) => seen.push(error ?? group.store.revision - revision),
      60_000,
    );
  }
  world.tick(100);
  assertEquals([seen, world.leader.core.term], [[], term]);
  for (const step of world.jobs) {
    let steps = 1;
    for (; step(); steps++) world.run();
    assert(steps >= 5, `${steps} steps`);
  }
  world.run();
  assertEquals(seen, [5, 5, 5]);
});

/** A cluster whose leader has just committed its rows, and must now wait for its checkpointer. */
function withDrainingLeader() {
  const checkpointers = MEMBERS.map((): Mutable<Checkpointer> => ({
    state: "idle",
    onEnd() {},
    begin() {},
    settle() {},
    close() {},
  }));
  const bootstrap = simpleConfiguration([...MEMBERS]);
  const disks = checkpointers.map((checkpointer) =>
    new TestStorage({
      path: ":memory:",
      bootstrap,
      checkpointer,
      commitBytes: 10_000,
    })
  );
  const { world, leader } = elected(new World({}, [], { disks }));
  const disk = world.disks.get(leader.member)!;
  assert(disk.tryCommit());
  const checkpointer = checkpointers[[...world.disks.values()].indexOf(disk)]!;
  checkpointer.state = "working";
  const endCheckpoint = () => {
    checkpointer.state = "idle";
    checkpointer.onEnd();
  };
  return { world, leader, disk, endCheckpoint };
}

Deno.test("group: writes and reads pass a commit that waits for the disk, until it is overdue", () => {
  const { world, leader, disk, endCheckpoint } = withDrainingLeader();
  const write = (key: string) =>
    world.write(leader, key, { valueBytes: 15_000 });
  assertEquals(write("a").outcome, "done");
  assertEquals([disk.isCommitDue, disk.tryCommit()], [true, false]);
  const calls = [write("b"), world.read(leader)];
  world.run();
  assertEquals(calls.map(({ outcome }) => outcome), ["done", "done"]);

  const { term } = leader.core;
  const { uncommittedBytes } = disk.rows.commits;
  const waiting = [write("c"), write("d"), world.read(leader)];
  world.tick(30);
  assertEquals(waiting.map(({ outcome }) => outcome), [null, null, null]);
  assertEquals(disk.rows.commits.uncommittedBytes, uncommittedBytes);
  endCheckpoint();
  world.run(); // Without a tick.
  assertEquals(waiting.map(({ outcome }) => outcome), ["done", "done", "done"]);
  assertEquals(["a", "b", "c", "d"].map((key) => world.version(key)), [
    1,
    1,
    1,
    1,
  ]);
  assertEquals(world.leader.core.term, term);
});

Deno.test("group: a commit that has waited for the disk runs as a job, not in the cycle", () => {
  const { world, leader, disk, endCheckpoint } = withDrainingLeader();
  world.write(leader, "a");
  assert(!disk.tryCommit());
  world.stall(leader);
  endCheckpoint();
  world.run();
  assert(disk.rows.file.isDirty);
  world.resume(leader);
  assert(!disk.rows.file.isDirty);
});

Deno.test("group: a large entry waits until the one before it is committed or closed, while small entries and Raft go on", () => {
  const largeEntries = new LargeEntries(10_000);
  const [first, second] = [1, 2].map(() => {
    const rows = new SqliteRows({ path: ":memory:" });
    rows.appendVersion(versionAt(1, new Uint8Array(10_000)));
    rows.endBlocks();
    largeEntries.notePause(rows.commits, () => {});
    return rows;
  });
  const world = new World({}, [], { largeEntries });
  const leader = world.elect();
  const { term } = leader.core;
  for (let at = 0; at < 2000; at++) {
    world.put(leader, `k${at}`);
    if (at % 100 === 99) world.run();
  }
  const call = world.propose(leader, delRange({ start: "k", end: "l" }));
  world.tick(25);
  first!.commits.commitBlocking();
  world.tick(25);
  assertEquals([call.outcome, world.leader.core.term], [null, term]);
  second!.abandon();
  world.run();
  assertEquals(call.outcome, "done");
  // The three replicas share the line, so each has waited for the commit of another.
  assertEquals(world.followers.map(({ store }) => store.keys.has("k1")), [
    false,
    false,
  ]);
  first!.close();
});

Deno.test("group: when most disks only have room for a compaction, deletes stay out of the log", () => {
  const { world, leader, follower, other } = elected();
  world.write(leader, "a");
  const outcomes = () =>
    [leader, follower].map((node) =>
      world.finish(world.propose(node, delRange({ start: "a", end: "b" })))
    );
  for (const { member } of [follower, other]) world.full.add(member);
  world.deleteRoom.set(follower.member, 0);
  world.tick(10);
  assertEquals(outcomes(), ["done", "done"]);
  world.deleteRoom.set(other.member, 0);
  world.tick(10);
  const { commandsApplied } = leader;
  assertEquals(outcomes(), ["DISK_FULL", "DISK_FULL"]);
  assertEquals(leader.commandsApplied, commandsApplied);
  const compaction = world.propose(follower, compact(leader.store.revision));
  assertEquals(world.finish(compaction), "done");
  world.deleteRoom.clear();
  world.tick(10);
  assertEquals(outcomes(), ["done", "done"]);
});

/** A leader with 100 keys of 20 KB on lease 1, and with just enough room to accept deletes. */
function nearlyWithoutDeleteRoom() {
  // Only an old cluster takes such long keys.
  const { world, leader } = elected(new World({}, [], { clusterVersion: 13 }));
  world.finish(
    world.propose(leader, { type: "grant", lease: 1n, ttlMs: 600_000 }),
  );
  const keys = Array.from({ length: 100 }, (_, at) => `k${at}`.padEnd(20_000));
  for (const key of keys) {
    world.finish(world.propose(leader, { ...put(key), lease: 1n }));
  }
  for (const member of MEMBERS) {
    world.full.add(member);
    world.deleteRoom.set(member, 1024 * 1024);
  }
  world.tick(30);
  return { world, leader, keys, left: () => leader.store.usage.metrics.keys };
}

Deno.test("group: with little room, an atomic delete is refused, and batches and leases take smaller steps", () => {
  const { world, leader, keys, left } = nearlyWithoutDeleteRoom();
  const run = (request: Request) =>
    world.finish(world.propose(leader, request));
  const all = delRange({ start: "k", end: "l" });
  run(all);
  run(transact(...keys.map((key) => delRange(rangeOf(key)))));
  assertEquals(left(), 100);
  run({ ...all, batch: { sinceRevision: 0, requiresRead: false } });
  assertEquals(left(), 73);
  const { revision } = leader.store;
  run({ type: "revoke", lease: 1n });
  assertEquals([left(), leader.store.revision - revision >= 3], [0, true]);
});

Deno.test("group: on full disks, a delete enters the log only when the room after the last one is known", () => {
  const { world, leader, keys, left } = nearlyWithoutDeleteRoom();
  world.lost = ({ type }) => type === "append";
  const calls = keys.slice(0, 2).map((key) => {
    const call = world.propose(leader, delRange(rangeOf(key)));
    world.run();
    return call;
  });
  world.deleteRoom.set(leader.member, 0);
  world.lost = () => false;
  assertEquals(calls.map((call) => world.finish(call)), ["done", "DISK_FULL"]);
  assertEquals(left(), 99);
});

Deno.test("group: the retry of the delete that has taken the last room gets its result", () => {
  const { world, leader, follower } = elected();
  const send = (node: Group, sequence: number) => {
    const writeId = { client: "c", sequence, doneBelow: 1 };
    return world.finish(
      world.propose(node, delRange(rangeOf("a")), { writeId }),
    );
  };
  send(leader, 1);
  for (const member of MEMBERS) world.full.add(member);
  world.deleteRoom.set(leader.member, 0);
  world.tick(30);
  assertEquals(
    [send(leader, 1), send(follower, 1), send(leader, 2)],
    ["done", "done", "DISK_FULL"],
  );
});

Deno.test("group: only a replica with a full disk merges its key index for a few deleted keys", () => {
  const world = new World();
  const leader = world.elect();
  for (let at = 0; at < 300; at++) {
    world.write(leader, `${at % 4}/${at}`.padEnd(4000));
  }
  world.finish(world.propose(leader, delRange({ start: "0", end: "1" })));
  world.write(leader, "last");
  world.finish(world.propose(leader, compact(leader.store.revision)));
  const [full, other] = world.followers.map(({ member }) =>
    world.disks.get(member)!.rows.pages
  );
  world.full.add(world.followers[0]!.member);
  for (const group of world.followers) group.rowRemoval.force();
  world.tickUntil(() => {
    // A merge waits for these commits, which `DiskMaintenance` makes in a node.
    for (const disk of world.disks.values()) {
      if (disk.isCommitDue) disk.commitBlocking();
    }
    return full!.bytes < 0.7 * other!.bytes;
  });
});

Deno.test("group: a quiescent leader whose disk becomes full hands over without a request", () => {
  const { world, leader } = mayQuiesce();
  world.tickUntil(() => leader.quiescence.isQuiescent);
  world.full.add(leader.member);
  world.tick(200);
  assert(world.leader !== leader);
  assertEquals(world.sentIn(100), []);
});

Deno.test("group: an idle group takes the first write after a majority has space again", () => {
  for (const isLeaderFull of [false, true]) {
    const { world, leader, follower, other } = mayQuiesce();
    world.full.add(follower.member).add(other.member);
    if (isLeaderFull) world.full.add(leader.member);
    world.tick(200);
    assertEquals(world.sentIn(100), [], "full disks don't keep it awake");
    world.full.delete(follower.member);
    world.full.delete(other.member);
    world.tick(200);
    assertEquals(world.sentIn(100), []);
    assertEquals(world.write(follower, "a").outcome, "done");
    assertEquals(world.leader !== leader, isLeaderFull);
  }
});

Deno.test("group: a write that meets a quiescent leader with a full disk waits for the next leader", () => {
  const { world, leader, follower } = mayQuiesce();
  world.tickUntil(() => leader.quiescence.isQuiescent);
  world.full.add(leader.member);
  const call = world.write(follower, "a");
  world.tickUntil(() => call.outcome !== null);
  assertEquals(call.outcome, "done");
});

Deno.test("group: a quiescent leader that is cut off steps down", () => {
  const { world, leader } = mayQuiesce();
  world.tickUntil(() => leader.quiescence.isQuiescent);
  for (const { member } of world.followers) world.dead.add(member);
  world.tickUntil(() => leader.core.leader === null);
});

Deno.test("group: a replica lacks a leader only after a failover could have ended", () => {
  const world = new World();
  const { member } = world.elect();
  const { followers } = world;
  world.tick();
  world.dead.add(member);
  world.lost = () => true;
  for (const replica of followers) replica.disconnected(member);
  const { electionTicksMin } = defaultSettings();
  const states = () =>
    followers.map(({ core, requests }) => [core.leader, requests.lacksLeader]);
  world.tick(electionTicksMin);
  assertEquals(states(), [[null, false], [null, false]]);
  world.tick(2 * electionTicksMin);
  assertEquals(states(), [[null, true], [null, true]]);
  world.lost = () => false;
  world.elect();
  assertEquals(followers.filter(({ requests }) => requests.lacksLeader), []);
});
