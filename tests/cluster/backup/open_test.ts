/**
 * Backups of one real store, without a cluster: every point of its history, and every kind of
 * damage.
 */

import {
  assertEquals,
  assertGreater,
  assertLessOrEqual,
  assertNotEquals,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { cpSync } from "node:fs";
import * as fc from "fast-check";
import { FULL_GROWTH_BYTES_MAX } from "../../../cluster/disk/timeline_table.ts";
import "../../harness/seed.ts";
import {
  Archive,
  archiveFiles,
  archivePath,
} from "../../../cluster/backup/archive.ts";
import {
  type BackupFrame,
  BackupFrameReader,
  FORMAT,
  FORMAT_MIN,
} from "../../../cluster/backup/frame.ts";
import { follow } from "../../../cluster/backup/follower.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import { scan } from "../../../cluster/backup/scan.ts";
import {
  fullSection,
  incrementalSection,
} from "../../../cluster/backup/section.ts";
import { joinBytes, toBuffer } from "../../../base/encoding/bytes.ts";
import { DkvError } from "../../../base/errors.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { LIMITS } from "../../../base/limits.ts";
import { ALL_ROWS, RowRemoval } from "../../../cluster/group/compaction.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import { EMPTY_STATE } from "../../../store.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import type { Request } from "../../../store/command.ts";
import type { UserChange } from "../../../proto/generated/entry.ts";
import { directoryTest, needs, ROOT, tempDir } from "../../harness/needs.ts";
import { listPage } from "../../store/list_page.ts";
import {
  ALL,
  atomic,
  del,
  delRange,
  LIST,
  put,
  transact,
} from "../../store/requests.ts";
import { filesIn } from "../../versions/frozen.ts";
import { keysIn, keysOf, savedKeys } from "./contents.ts";
import { append, encoded, ENTRY_MS, KEYS, Replica } from "./replica.ts";
import { committedImage } from "../../harness/image.ts";

const expiring = (key: string, ttlMs: number) => ({ ...put(key), ttlMs });
const key = fc.constantFrom(...KEYS);
const lease = fc.constantFrom(1n, -2n);
const ttlMs = fc.integer({ min: 1, max: 8 * ENTRY_MS });
const request: fc.Arbitrary<Request> = fc.oneof(
  fc.tuple(key, fc.string(), lease).map((args) => put(...args)),
  fc.tuple(key, ttlMs).map((args) => expiring(...args)),
  fc.tuple(key, key).map(([one, other]) => transact(put(one), del(other))),
  fc.record({
    type: fc.constantFrom("grant", "revoke", "keepAlive"),
    lease,
    ttlMs,
  }),
);
/** Rounds of entries of requests. */
const history = fc.array(fc.array(fc.array(request), { maxLength: 3 }), {
  minLength: 4,
  maxLength: 6,
});

needs(
  ["read", "write"],
  "backup/open: has the state at every time and revision, whichever replica was read",
  async () =>
    await fc.assert(
      fc.property(history, async (rounds) => {
        await using dir = await tempDir();
        // Each ends its blocks only when it is read, so their blocks overlap.
        using one = new Replica(), other = new Replica();
        const { store } = one;
        const moments = [];
        let baseRevision = 0;
        for (const [round, entries] of rounds.entries()) {
          const since = store.state;
          for (const requests of entries) {
            for (const replica of [one, other]) replica.apply(requests);
            const leases = Array.from(
              store.leases.rows(),
              ({ lease: id }) =>
                `${id} ${store.timers.leaseInfo(id)!.remainingMs}`,
            );
            if (round > 0) {
              moments.push({ ...store.state, leases });
            }
          }
          if (round === 0) {
            baseRevision = store.revision;
            append(dir.path, "base", await encoded(fullSection(one)));
          } else {
            const frames = incrementalSection(round % 2 ? other : one, since);
            append(
              dir.path,
              "changes",
              await encoded(frames, { round, isIncremental: true }),
            );
          }
        }
        for (const { wallTimeMs: atMs, revision, leases } of moments) {
          const group = (await openBackup(dir.path, { atMs })).databases[0]!
            .groups[0]!;
          assertEquals(await keysOf(group), one.keysAt(revision));
          assertEquals(group.newestRevision, store.revision);
          const saved = (await Array.fromAsync(group.leases())).flat().map((
            { lease, remainingMs },
          ) => `${lease} ${remainingMs}`);
          assertEquals(saved.sort(), leases.sort());
        }
        for (let at = baseRevision; at <= store.revision; at++) {
          assertEquals(await savedKeys(dir.path, { atRevision: at }), {
            default: one.keysAt(at),
          });
        }
      }),
      { numRuns: 12 },
    ),
);

directoryTest(
  "backup/open: a leader whose clock was ahead doesn't hide the writes after it",
  async (directory) => {
    using replica = new Replica();
    replica.apply([put("a")]);
    append(directory, "base", await encoded(fullSection(replica)));
    const since = replica.store.state;
    replica.apply([put("b")], { skewMs: 86_400_000 });
    replica.apply([put("c")]);
    const expected = replica.keysAt(0);
    replica.apply([put("d")]);
    const header = { round: 1, isIncremental: true };
    append(
      directory,
      "changes",
      await encoded(incrementalSection(replica, since), header),
    );
    assertEquals(await savedKeys(directory, { atMs: 3 * ENTRY_MS }), {
      default: expected,
    });
  },
);

const HOUR_MS = 3_600_000;
const MINUTE_MS = 60_000;

/** One entry of the log. The entries are a minute apart, and each writes a key. */
interface JumpEntry {
  /** How far the clocks are ahead of the true time. */
  readonly aheadHours: number;
  /** True if the node restarts before this entry, and so doesn't see its clock jump. */
  readonly isAfterRestart?: true;
  /**
   * What asking for the true time half a minute after this entry leads to: this entry's revision,
   * or a refusal. The last entry has no lookup, because the archive ends there.
   */
  readonly lookup?: "found" | "refused";
}

const JUMPS: Readonly<Record<string, readonly JumpEntry[]>> = {
  "the clocks jump ahead and back": [
    { aheadHours: 0, lookup: "found" },
    { aheadHours: 0, lookup: "found" },
    { aheadHours: 5, lookup: "refused" },
    { aheadHours: 5, lookup: "refused" },
    { aheadHours: 0, lookup: "found" },
    { aheadHours: 0 },
  ],
  "the clocks jump back and ahead": [
    { aheadHours: 0, lookup: "found" },
    { aheadHours: 0, lookup: "found" },
    { aheadHours: -5, lookup: "refused" },
    { aheadHours: -5, lookup: "refused" },
    { aheadHours: 0, lookup: "found" },
    { aheadHours: 0 },
  ],
  "the clocks jump ahead and stay there, so either time may be the true time": [
    { aheadHours: 0, lookup: "refused" },
    { aheadHours: 0, lookup: "refused" },
    { aheadHours: 5, lookup: "refused" },
    { aheadHours: 5 },
  ],
  "the clocks jump back and stay there": [
    { aheadHours: 0, lookup: "refused" },
    { aheadHours: 0, lookup: "refused" },
    { aheadHours: -5, lookup: "refused" },
    { aheadHours: -5 },
  ],
  "the clocks are behind from the start, and are corrected": [
    { aheadHours: -5, lookup: "refused" },
    { aheadHours: -5, lookup: "refused" },
    { aheadHours: 0, lookup: "found" },
    { aheadHours: 0 },
  ],
  "the clocks jump ahead unseen, and back": [
    { aheadHours: 0, lookup: "refused" },
    { aheadHours: 0, lookup: "refused" },
    { aheadHours: 5, lookup: "refused", isAfterRestart: true },
    { aheadHours: 5, lookup: "refused" },
    { aheadHours: 0, lookup: "found" },
    { aheadHours: 0 },
  ],
  "the clocks jump back and ahead, both unseen": [
    { aheadHours: 0, lookup: "refused" },
    { aheadHours: 0, lookup: "refused" },
    { aheadHours: -5, lookup: "refused", isAfterRestart: true },
    { aheadHours: -5, lookup: "refused" },
    { aheadHours: 0, lookup: "found", isAfterRestart: true },
    { aheadHours: 0 },
  ],
};

directoryTest(
  "backup/open: after jumps of the clocks, a time is found exactly, or refused with candidates",
  async (parent) => {
    for (const [name, entries] of Object.entries(JUMPS)) {
      const path = `${parent}/${name}`;
      Deno.mkdirSync(path);
      using replica = new Replica();
      const originMs = 24 * HOUR_MS;
      const revisions: number[] = [];
      for (const [round, { aheadHours, isAfterRestart }] of entries.entries()) {
        const since = replica.store.state;
        const stepHours = aheadHours -
          (entries[round - 1]?.aheadHours ?? aheadHours);
        replica.apply([put("a")], {
          entryMs: MINUTE_MS,
          skewMs: originMs + aheadHours * HOUR_MS,
          clockStepMs: isAfterRestart ? 0 : stepHours * HOUR_MS,
        });
        revisions.push(replica.store.revision);
        const isIncremental = round > 0;
        const header = {
          round,
          isIncremental,
          wallTimeMs: replica.store.wallTimeMs,
        };
        const frames = isIncremental
          ? incrementalSection(replica, since)
          : fullSection(replica);
        append(
          path,
          isIncremental ? "changes" : "base",
          await encoded(frames, header),
        );
      }
      const revisionAt = async (minute: number, isAsStamped = false) => {
        const atMs = originMs + minute * MINUTE_MS;
        return (await openBackup(path, { atMs, isAsStamped })).databases[0]!
          .groups[0]!.revision;
      };
      for (const [at, { lookup }] of entries.entries()) {
        // The first entry is written at minute 1.
        const find = () => revisionAt(at + 1.5);
        const place = `${name}: entry ${at}`;
        if (lookup === "found") {
          assertEquals(await find(), revisions[at], place);
        }
        if (lookup === "refused") {
          await assertRejects(find, DkvError, "may be", place);
        }
      }
      await assertRejects(() => revisionAt(entries.length + 1), DkvError);
      // The first entry is also found by the time that the clocks showed.
      const stamped = 1.5 + 60 * entries[0]!.aheadHours;
      assertEquals(await revisionAt(stamped, true), revisions[0]);
    }
  },
);

directoryTest(
  "backup/follower: deletes nothing when its clock and the clocks of the cluster jump ahead",
  async (directory) => {
    using replica = new Replica();
    for (const number of [1, 2]) {
      const path = archivePath(directory, { number, kind: "base" });
      Deno.writeFileSync(path, joinBytes(await encoded(fullSection(replica))));
    }
    const stop = new AbortController();
    const { now } = Date;
    try {
      await follow(directory, {
        retainMs: HOUR_MS,
        fileMs: 0,
        signal: stop.signal,
        isOutage: () => false,
        log() {},
        async *fetch({ round }) {
          if (round === 2) Date.now = () => now() + 5 * HOUR_MS;
          if (round === 3) stop.abort();
          yield* await encoded([], {
            round,
            isIncremental: true,
            wallTimeMs: Date.now(),
          });
        },
      });
    } finally {
      Date.now = now;
    }
    const bases = archiveFiles(directory).filter(({ kind }) => kind === "base");
    assertEquals(bases.map(({ number }) => number), [1, 2]);
  },
);

directoryTest(
  "backup/section: has the state of the moment at which it begins, whatever follows",
  async (directory) => {
    using replica = new Replica();
    const large = "x".repeat(300_000);
    replica.apply(KEYS.map((key) => ({ ...put(key, large), ttlMs: 15 })));
    let keys = {};
    const onBegin = () => keys = replica.keysAt(0);
    const frames = fullSection({ ...replica, onBegin }).map((frame) => {
      replica.apply([expiring("e", 1000)]);
      return frame;
    });
    Deno.writeFileSync(`${directory}/file`, joinBytes(await encoded(frames)));
    assertEquals(await savedKeys(`${directory}/file`), { default: keys });
  },
);

directoryTest(
  "backup/section: has the deadlines of its moment, although TTLs are renewed before and after it",
  async (directory) => {
    using replica = new Replica();
    const touch = (key: string) =>
      transact(atomic(key, "", { function: "touch", lease: 0n, ttlMs: 5000 }));
    // Both the versions and the renewals take several frames.
    const names = Array.from({ length: 2500 }, (_, at) => `k${at}`);
    replica.apply(
      names.map((key) => ({ ...put(key, "x".repeat(300)), ttlMs: 1000 })),
    );
    replica.apply(names.slice(100).map(touch));
    let keys = {};
    const all = { ...LIST, bytesMax: Infinity };
    const onBegin = () =>
      keys = keysIn(listPage(replica.store, ALL, all).entries);
    const frames = fullSection({ ...replica, onBegin }).map((frame, at) => {
      replica.apply([`k${at}`, "k100", "k2499"].map(touch));
      return frame;
    });
    Deno.writeFileSync(`${directory}/file`, joinBytes(await encoded(frames)));
    assertEquals(await savedKeys(`${directory}/file`), { default: keys });
  },
);

directoryTest(
  "backup/open: a key has its renewed deadline, and the rest of its block stays as it was",
  async (directory) => {
    using replica = new Replica();
    replica.apply(KEYS.map((key) => expiring(key, 1000)));
    const before = replica.keysAt(0);
    const touch = { function: "touch", lease: 0n, ttlMs: 5000 } as const;
    replica.apply([transact(atomic("c", "", touch))]);
    assertNotEquals(replica.keysAt(0), before);
    const bytes = joinBytes(await encoded(fullSection(replica)));
    Deno.writeFileSync(`${directory}/file`, bytes);
    assertEquals(await savedKeys(`${directory}/file`), {
      default: replica.keysAt(0),
    });
  },
);

const scanned = (chunks: Uint8Array[]) =>
  scan(new BackupFrameReader(ReadableStream.from(chunks), "file"));

Deno.test("backup/section: changes are void if the timeline has a gap or was pruned", async () => {
  using replica = new Replica();
  const cursors = [true, false, true, true].map((hasTimeline) => {
    const { state } = replica.store;
    replica.apply([put("a")], { hasTimeline });
    replica.rows.commits.commitBlocking();
    return state;
  });
  const sections = () =>
    Array.fromAsync(
      cursors,
      async (since) =>
        (await scanned(await encoded(incrementalSection(replica, since))))
          .sections.length,
    );
  assertEquals(await sections(), [0, 0, 1, 1]);
  // The last block before the horizon stays.
  replica.rows.pruneTimeline({ revision: 0, timeMs: 4 * ENTRY_MS });
  assertEquals(await sections(), [0, 0, 1, 1]);
  replica.rows.pruneTimeline({ revision: 0, timeMs: 5 * ENTRY_MS });
  assertEquals(await sections(), [0, 0, 0, 1]);
});

Deno.test("backup/timeline: keeps the times of all revisions in the history, however many and old", () => {
  using _ = smallerLimits({ timelineBytesMax: 4000 });
  using replica = new Replica();
  for (let count = 0; count < 2000; count++) replica.apply([put("a", "")]);
  const firstIndexAfter = (keptAfterRevision: number) => {
    replica.rows.pruneTimeline(
      { revision: 0, timeMs: Infinity, keptAfterRevision },
      { hasQuota: true },
    );
    return replica.rows.timelineAfter(0)!.afterIndex;
  };
  assertEquals(firstIndexAfter(1), 0);
  assertGreater(firstIndexAfter(1000), 0);
});

Deno.test("backup/timeline: renewals shorten it only in a database with a quota of bytes", () => {
  using _ = smallerLimits({ timelineBytesMax: 4000 });
  using replica = new Replica();
  replica.apply([{ type: "grant", lease: 1n, ttlMs: 60_000 }]);
  for (let count = 0; count < 2000; count++) {
    replica.apply([{ type: "keepAlive", lease: 1n }]);
  }
  const firstIndexWith = (room: { hasQuota: boolean }) => {
    replica.rows.pruneTimeline({ revision: 0, timeMs: 0 }, room);
    assertEquals(replica.rows.areBackupLogsTooLong, false);
    return replica.rows.timelineAfter(0)!.afterIndex;
  };
  assertEquals(firstIndexWith({ hasQuota: false }), 0);
  assertGreater(firstIndexWith({ hasQuota: true }), 0);
});

Deno.test("backup/timeline: on a full disk, renewals of leases replace the oldest entries", () => {
  using replica = new Replica();
  const leases = Array.from({ length: 100 }, (_, at) => BigInt(at + 1) << 50n);
  replica.apply(
    leases.map((lease) => ({ type: "grant", lease, ttlMs: 60_000 })),
  );
  const renewals = leases.map((lease) =>
    ({ type: "keepAlive", lease }) as const
  );
  /** Renews all leases many times, and returns the size of the timeline in bytes. */
  const bytesAfterRenewals = (isDiskFull: boolean) => {
    for (let round = 0; round < 400; round++) {
      replica.apply(renewals);
      replica.rows.pruneTimeline({ revision: 0, timeMs: 0 }, { isDiskFull });
    }
    let bytes = 0;
    let block = replica.rows.timelineAfter(0);
    for (
      ;
      block !== null;
      block = replica.rows.timelineAfter(block.lastIndex)
    ) {
      bytes += block.data.length;
    }
    return bytes;
  };
  const beforeBytes = bytesAfterRenewals(false);
  const fullBytes = bytesAfterRenewals(true);
  const afterBytes = bytesAfterRenewals(false);
  // With room on the disk, the same renewals add more than a full disk allows.
  assertGreater(beforeBytes, FULL_GROWTH_BYTES_MAX);
  assertGreater(afterBytes - fullBytes, FULL_GROWTH_BYTES_MAX);
  // On a full disk, the timeline uses its allowance, and no more.
  assertGreater(fullBytes, beforeBytes);
  assertLessOrEqual(fullBytes - beforeBytes, FULL_GROWTH_BYTES_MAX);
});

Deno.test("backup/scan: refuses every truncation, changed byte and lost frame, and a newer format", async () => {
  using replica = new Replica();
  replica.apply([expiring("a", 1000)]);
  const frames = await encoded(fullSection(replica));
  const bytes = joinBytes(frames);
  const singly = Array.from(bytes, (byte) => Uint8Array.of(byte));
  assertEquals((await scanned(singly)).sections[0]?.keys, 1);
  const refused = (chunks: Uint8Array[], text: string) =>
    assertRejects(() => scanned(chunks), DkvError, text);
  for (const [at, byte] of bytes.entries()) {
    await refused([bytes.subarray(0, at)], "truncated");
    await refused(
      [bytes.with(at, byte ^ 1)],
      at < frames[0]!.length ? "not a backup" : "damaged",
    );
  }
  for (const at of frames.keys()) {
    await refused(frames.toSpliced(at, 1), "file");
  }
  await refused([bytes, bytes], "follows its end");
  await refused(await encoded([], { format: FORMAT + 1 }), "dkv 9.0.0");
});

/** By name: a function that writes an archive, and returns the paths that a user can restore. */
const OLD_ARCHIVES = {
  async "a base in an older format"(directory: string) {
    append(directory, "base", await encoded([], { format: FORMAT_MIN - 1 }));
    return [directory, `${directory}/000001.base`];
  },
  "an archive without marks"(directory: string) {
    cpSync(`${ROOT}tests/versions/refused/followed`, directory, {
      recursive: true,
    });
    return [directory];
  },
};

for (const [name, write] of Object.entries(OLD_ARCHIVES)) {
  directoryTest(
    `backup/scan: ${name} is refused, and stays as it is`,
    async (directory) => {
      const paths = await write(directory);
      Deno.writeTextFileSync(`${directory}/000002.base.00.partial`, "");
      const files = filesIn(directory);
      const readers = [
        ...paths.map((path) => () => openBackup(path)),
        () =>
          follow(directory, {
            retainMs: HOUR_MS,
            signal: AbortSignal.abort(),
            isOutage: () => false,
            log() {},
            async *fetch() {},
          }),
      ];
      for (const read of readers) {
        const { code } = await assertRejects(read, DkvError, "an older format");
        assertEquals([code, filesIn(directory)], ["FORMAT_UNSUPPORTED", files]);
      }
    },
  );
}

Deno.test("backup/section: a pin pauses a removal in progress, except on a full disk", async () => {
  using replica = new Replica();
  const { store } = replica;
  replica.apply(Array.from({ length: 2000 }, () => put("a")));
  replica.apply([{ type: "compact", revision: store.revision, raise: false }]);
  const removal = new RowRemoval();
  removal.step(store);
  removal.pin(ALL_ROWS, store.state.timeMs);
  for (const isDiskFull of [false, true]) {
    const frames = fullSection(replica).map((frame) => {
      removal.step(store, { isDiskFull });
      return frame;
    });
    const { sections } = await scanned(await encoded(frames));
    assertEquals(sections.length, isDiskFull ? 0 : 1);
  }
});

Deno.test("backup/section: damage in the replica's file doesn't reach a backup", () => {
  using replica = new Replica();
  replica.apply([put("some key", "some value")]);
  replica.rows.commits.commitBlocking();
  for (const text of ["some key", "some value"]) {
    const image = committedImage(replica.rows);
    image[toBuffer(image).indexOf(text)]! ^= 1;
    const rows = new SqliteRows({ path: ":memory:", image });
    assertThrows(
      () => [...fullSection({ ...replica, rows })],
      DkvError,
      "checksum",
    );
    rows.close();
  }
});

const changeUsers = (change: UserChange): Request => ({
  type: "changeUsers",
  change,
});

Deno.test("backup/section: leaves out the secret, with which a reader could forge logins", async () => {
  using replica = new Replica();
  const secret = "signs all tokens";
  replica.apply([changeUsers({ type: "enableAuth", secret, addRoot: true })]);
  assertEquals(replica.store.users.tokenSecret, secret);
  for (
    const frames of [
      fullSection(replica),
      incrementalSection(replica, EMPTY_STATE),
    ]
  ) {
    assertEquals(
      toBuffer(joinBytes(await encoded(frames))).indexOf(secret),
      -1,
    );
  }
});

Deno.test("backup/section: roles of the largest size fit into frames", async () => {
  using replica = new Replica();
  const data = new Uint8Array(LIMITS.userBytesMax);
  const length = LIMITS.backupFrameBytesMax / data.length + 1;
  const roles = Array.from(
    { length },
    (_, at) => ({ kind: "role", name: `r${at}`, data } as const),
  );
  const { sections } = await scanned(
    await encoded(fullSection(replica, roles)),
  );
  assertEquals(sections.length, 1);
});

Deno.test("backup/section: is void if a restore replaces the rows meanwhile", async () => {
  using replica = new Replica();
  replica.apply([put("a"), del("a")]);
  const frames = fullSection(replica).map((frame) => {
    replica.apply([
      {
        type: "restore",
        step: { type: "begin", id: "a", revision: 9, databases: [] },
      },
      { type: "restore", step: { type: "cancel" } },
    ]);
    return frame;
  });
  assertEquals((await scanned(await encoded(frames))).sections, []);
});

directoryTest(
  "backup/archive: keeps many rounds as one section",
  async (directory) => {
    using replica = new Replica();
    append(directory, "base", await encoded(fullSection(replica)));
    for (let round = 1; round <= 50; round++) {
      const frames = incrementalSection(replica, replica.store.state);
      replica.apply([put("a")]);
      append(
        directory,
        "changes",
        await encoded(frames, { round, isIncremental: true }),
      );
    }
    assertEquals(
      (await Archive.read(directory)).sections.get("default")?.length,
      2,
    );
  },
);

Deno.test("backup/section: has nothing of a delete that pauses meanwhile", async () => {
  using replica = new Replica();
  const { store, rows } = replica;
  replica.apply(KEYS.map((key) => put(key)));
  const expected = await encoded(fullSection(replica));
  const frames = fullSection(replica);
  // The scan of the messages, and the frame that fixes the state.
  const first = [frames.next().value, frames.next().value] as BackupFrame[];
  const request = delRange({ start: "a", end: "z" });
  const commands = [{
    origin: 1,
    id: 0,
    caller: TRUSTED,
    writeId: null,
    request,
  }];
  const steps = store.applyInSteps({
    index: 2,
    term: 1,
    batch: { timeMs: 0, commands },
  });
  do {
    store.stepBudget.beginStep(2);
    steps.next();
  } while (store.changes.takeEvents().length === 0);
  assertEquals(store.isPaused, true);
  // A scan writes the hidden rows to the table from which the section reads.
  assertEquals(rows.scanVersions(1, 100).length, KEYS.length + 2);
  assertEquals(await encoded([...first, ...frames]), expected);
});
