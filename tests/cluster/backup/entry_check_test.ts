/** Backups of stopped nodes whose secondary indexes have wrong entries, and their restores. */

import { assertEquals, assertMatch } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { allSteps } from "../../../base/resources/scheduler.ts";
import { offlineBackup } from "../../../cluster/backup/offline.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import { saveBackup } from "../../../cluster/backup/save.ts";
import { toAppliedEntry } from "../../../cluster/disk/applied_entry.ts";
import { Journal } from "../../../cluster/disk/journal.ts";
import { SegmentFiles } from "../../../cluster/disk/journal_segments.ts";
import { ReplicaStorage } from "../../../cluster/disk/replica_storage.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import { EMPTY_STATE, Store } from "../../../store.ts";
import {
  encodeCommand,
  encodeCommandBatch,
  type Request,
} from "../../../store/command.ts";
import { ALL_ENTRIES, entryKey } from "../../../store/indexes/layout.ts";
import type { Key } from "../../../store/range.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { smallerLimits } from "../../harness/limits.ts";
import { needs, tempDir } from "../../harness/needs.ts";
import {
  applyAtOnce,
  assertKeyIndex,
  keyIndexOf,
} from "../../harness/store.ts";
import { applyOne, del, outcome, put } from "../../store/requests.ts";
import { Replica, restoreInto } from "./replica.ts";

const OWN = { prefix: "t/u/", name: "mail", fields: ["mail"], unique: true };
const DECLARED = { ...OWN, prefix: `${EVERY_TENANT}u/` };
const NAMES = ["ann", "bob", "eve"];

/** Entries to add (true) or to delete (false), made from the key of ann's entry. */
type Fault = (entry: Key) => [Key, boolean][];

interface Directory {
  /** The requests that the file has. */
  readonly applied: readonly Request[];
  readonly fault?: Fault;
  /** The requests that only the journal has. */
  readonly logged: readonly Request[];
}

const user = (name: string, mail = name) =>
  put(`t/u/${name}`, JSON.stringify({ mail }));
const missing: Fault = (entry) => [[entry, false]];
/** An entry which says that the record `name` has `mail`. */
const extra = (name: string, mail: string): Fault => (entry) => [
  [entry.replace("ann\0", `${mail}\0`).replace(/ann$/, name), true],
];

function usersWith(index: typeof OWN): Request[] {
  const create = { type: "createIndexes", indexes: [index] } as const;
  return [create, user("ann"), user("bob")];
}

function writeDirectory(parent: string, content: Directory): string {
  const directory = Deno.makeTempDirSync({ dir: parent });
  const path = `${directory}/default.db`;
  const segments = new SegmentFiles(path);
  const journal = allSteps(Journal.load({ path, segments }));
  const bootstrap = simpleConfiguration(["node1"]);
  const disk = new ReplicaStorage({ path, journal, bootstrap });
  const store = new Store(disk.rows, { state: EMPTY_STATE, limits: LIMITS });
  const append = (request: Request) => {
    const command = { origin: 1, id: 1, writeId: null, caller: TRUSTED };
    const data = encodeCommandBatch(0, [
      encodeCommand({ ...command, request }),
    ]);
    const index = disk.lastIndex + 1;
    const entry = { type: "batch", index, term: 1, data } as const;
    disk.appendEntries([entry], null);
    return toAppliedEntry(entry);
  };
  disk.saveHardState({ term: 1, vote: null, commit: content.applied.length });
  for (const request of content.applied) applyAtOnce(store, append(request));
  const index = keyIndexOf(store);
  const [first] = index.existing(ALL_ENTRIES);
  for (const [key, exists] of content.fault?.(first!.key) ?? []) {
    index.changeEntry(key, { exists, revision: store.revision });
  }
  disk.saveStoreState(store.state);
  disk.commitBlocking();
  content.logged.forEach(append);
  disk.sync();
  disk.abandon();
  journal.close();
  return directory;
}

/** Saves the directories, restores them into `replica`, and returns the warnings on indexes. */
async function rescue(
  replica: Replica,
  contents: readonly Directory[],
): Promise<string> {
  await using dir = await tempDir();
  const directories = contents.map((one) => writeDirectory(dir.path, one));
  const path = `${dir.path}/backup`;
  const bytes = offlineBackup(directories, dir.path);
  const saved = await saveBackup(bytes, { path });
  assertEquals(saved.missing, []);
  await restoreInto(replica.store, await openBackup(path));
  assertKeyIndex(replica.store);
  return saved.warnings.filter((text) => text.includes("An index")).join();
}

/** The records, as `name=mail`. */
function mailsIn({ store }: Replica): string {
  return NAMES.flatMap((name) => {
    const entry = store.keys.get(`t/u/${name}`, 0);
    if (entry === null) return [];
    return `${name}=${JSON.parse(new TextDecoder().decode(entry.value)).mail}`;
  }).join(" ");
}

const CASES: Record<string, [Fault, Request[], string]> = {
  "a put replaces a missing entry": [
    missing,
    [user("ann", "new"), user("eve")],
    "ann=new bob=bob eve=eve",
  ],
  "a delete removes a missing entry": [missing, [del("t/u/ann")], "bob=bob"],
  "a missing entry lets a duplicate in": [
    missing,
    [user("eve", "ann")],
    "ann=ann bob=bob eve=ann",
  ],
  "a put adds an entry that exists": [
    extra("ann", "new"),
    [user("ann", "new")],
    "ann=new bob=bob",
  ],
  "an extra entry claims a unique value": [
    extra("bob", "eve"),
    [user("eve")],
    "ann=ann bob=bob eve=eve",
  ],
  "an entry has no record": [
    extra("zoe", "eve"),
    [user("eve")],
    "ann=ann bob=bob eve=eve",
  ],
  "an entry has another value than its record": [
    (entry) => [...missing(entry), ...extra("ann", "eve")(entry)],
    [user("eve"), user("ann", "new")],
    "ann=new bob=bob eve=eve",
  ],
  "the right entries still refuse a duplicate": [
    missing,
    [user("eve", "bob")],
    "ann=ann bob=bob",
  ],
  "entries are unreadable, or belong to no index": [
    () => [[entryKey(0, "\x01"), true], [entryKey(7, "x"), true]],
    [user("eve")],
    "ann=ann bob=bob eve=eve",
  ],
};

for (const [name, [fault, logged, expected]] of Object.entries(CASES)) {
  needs(["read", "write"], `entry check: saves all if ${name}`, async () => {
    for (const index of [OWN, DECLARED]) {
      using replica = new Replica();
      const applied = usersWith(index);
      const warning = await rescue(replica, [{ applied, fault, logged }]);
      assertEquals(mailsIn(replica), expected);
      assertMatch(warning, /wrong entries/);
      const entries = () => keyIndexOf(replica.store).count(ALL_ENTRIES);
      assertEquals(entries(), expected.split(" ").length);
      for (const one of NAMES) {
        const result = applyOne(replica.store, user(one, `other ${one}`));
        assertEquals(outcome(result), "ok");
      }
      assertEquals(entries(), NAMES.length);
    }
  });
}

needs(
  ["read", "write"],
  "entry check: a delete by an index passes an entry without a record",
  async () => {
    using replica = new Replica();
    const range = { index: OWN, equals: ['"eve"'] };
    await rescue(replica, [{
      applied: usersWith(OWN),
      fault: extra("zoe", "eve"),
      logged: [{ type: "deleteMatches", range }, user("ann", "new")],
    }]);
    assertEquals(mailsIn(replica), "ann=new bob=bob");
  },
);

needs(
  ["read", "write"],
  "entry check: prefers a directory with the right entries",
  async () => {
    const right = { applied: usersWith(OWN), logged: [user("eve", "ann")] };
    const wrong = { ...right, fault: missing };
    for (const contents of [[wrong, right], [right, wrong]]) {
      using replica = new Replica();
      assertEquals(await rescue(replica, contents), "");
      assertEquals(mailsIn(replica), "ann=ann bob=bob");
    }
  },
);

needs(
  ["read", "write"],
  "entry check: unfinished builds, dropped indexes and flaws aren't wrong",
  async () => {
    using _limits = smallerLimits({
      indexBuildStepRecords: 2,
      indexDeleteStepEntries: 1,
    });
    const building = { ...OWN, name: "building", unique: false };
    const applied: Request[] = [
      put("a/u/1", '{"mail":"twice"}'),
      put("a/u/2", '{"mail":"twice"}'),
      { type: "createIndexes", indexes: [DECLARED] },
      { type: "createIndexes", indexes: [{ ...OWN, name: "dropped" }] },
      ...NAMES.map((name) => user(name)),
      { type: "createIndexes", indexes: [building] },
      { type: "dropIndex", index: { ...OWN, name: "dropped" } },
    ];
    using replica = new Replica();
    const logged = [del("t/u/eve")];
    assertEquals(await rescue(replica, [{ applied, logged }]), "");
    assertEquals(mailsIn(replica), "ann=ann bob=bob");
  },
);
