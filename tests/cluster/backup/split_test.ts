/**
 * Backups of real stores around a split, without a cluster. The catalogue of these backups is from
 * before the split, so the layout must come from the sections.
 */

import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { encode } from "../../../base/encoding/protobuf.ts";
import { Archive } from "../../../cluster/backup/archive.ts";
import type { Backup } from "../../../cluster/backup/backup.ts";
import { backupOf, openBackup } from "../../../cluster/backup/open.ts";
import {
  fullSection,
  incrementalSection,
} from "../../../cluster/backup/section.ts";
import { INITIAL_WIDTH } from "../../../proto/formats/shard_layout.ts";
import { writeStoredDatabase } from "../../../proto/generated/entry.ts";
import { UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import type { Request } from "../../../store/command.ts";
import { directoryTest } from "../../harness/needs.ts";
import { put } from "../../store/requests.ts";
import { ownedValues } from "./contents.ts";
import { append, encoded, ENTRY_MS, Replica } from "./replica.ts";

const CUT = INITIAL_WIDTH / 2;
const KEYS = [..."abcdefgh"];
const WHOLE = {
  range: { base: 1, start: 0, end: INITIAL_WIDTH },
  shardsMin: 1,
};
const CATALOGUE = [
  {
    kind: "database",
    name: "events",
    data: encode(writeStoredDatabase, {
      groups: ["g1"],
      isSharded: true,
      replicas: 1,
      quota: UNLIMITED,
    }),
  } as const,
];

/** A database whose only shard splits once. Both shards apply one log entry at each step. */
class SplitDatabase implements Disposable {
  readonly main = new Replica();
  readonly parent = new Replica({
    group: "g1",
    name: "events#0",
    initialShard: WHOLE,
  });
  /** Applies the same entries as the parent until the split. */
  readonly child = new Replica({
    group: "g2",
    name: "events#1",
    initialShard: WHOLE,
  });
  /** After each entry: its time, and the values that programs saw. */
  readonly moments: { atMs: number; values: Record<string, string> }[] = [];
  #values: Record<string, string> = {};
  #splitIndex = 0;

  constructor() {
    this.main.apply([]);
    this.write("first");
  }

  /** Writes all keys, each in the shard that has it. */
  write(value: string): void {
    const putsOf = ({ store }: Replica) =>
      KEYS.filter(store.ownership.watchScope(2).filter ?? (() => true))
        .map((key) => put(key, value));
    this.#values = Object.fromEntries(KEYS.map((key) => [key, value]));
    this.#apply(putsOf);
  }

  split(): void {
    this.#apply(
      () => [{ type: "split", cut: CUT, child: 1, group: "g2", founders: [] }],
    );
    this.#splitIndex = this.parent.store.appliedIndex;
    this.child.becomeChild();
  }

  trim(): void {
    while (this.parent.store.state.shard!.trimCursor !== null) {
      this.#apply(() => [{ type: "trimShard", shardsMin: 2 }]);
    }
  }

  /** The child, as the backup service names it. */
  get childSource() {
    return { ...this.child, parent: { group: "g1", index: this.#splitIndex } };
  }

  get header() {
    return { wallTimeMs: this.parent.store.appliedIndex * ENTRY_MS };
  }

  /** A full backup with the catalogue from before the split. */
  base(shards: readonly (Replica | this["childSource"])[]) {
    const sections = shards.flatMap((shard) => [...fullSection(shard, [])]);
    return encoded(
      [...fullSection(this.main, CATALOGUE), ...sections],
      this.header,
    );
  }

  [Symbol.dispose](): void {
    for (const replica of [this.main, this.parent, this.child]) {
      replica[Symbol.dispose]();
    }
  }

  #apply(requestsOf: (replica: Replica) => Request[]): void {
    for (const replica of [this.parent, this.child]) {
      replica.apply(requestsOf(replica));
    }
    this.moments.push({
      atMs: this.parent.store.wallTimeMs,
      values: this.#values,
    });
  }
}

function eventsIn({ databases }: Backup) {
  return databases.find(({ name }) => name === "events")!;
}

directoryTest(
  "backup/split: the child continues its parent, and every moment is restorable",
  async (directory) => {
    using database = new SplitDatabase();
    const { parent } = database;
    let round = 0;
    const save = async (frames: ReturnType<typeof incrementalSection>) => {
      const header = {
        ...database.header,
        isIncremental: true,
        round: ++round,
      };
      append(directory, "changes", await encoded(frames, header));
      return await Archive.read(directory);
    };
    const valuesAt = async (archive: Archive, atMs?: number) =>
      await ownedValues(eventsIn(await backupOf(archive, { atMs })));
    append(directory, "base", await database.base([parent]));
    const afterBase = parent.store.state;
    database.write("saved before the split");
    await save(incrementalSection(parent, afterBase));

    // This round has the split, but the child doesn't run yet.
    const beforeSplit = parent.store.state;
    database.write("just before the split");
    database.split();
    const early = await save(incrementalSection(parent, beforeSplit));
    const afterSplit = parent.store.state;
    assertEquals(await valuesAt(early), database.moments.at(-1)!.values);
    const { end: cursor, name } = early.heads.get("g2")!;
    assertEquals(
      [name, cursor.appliedIndex],
      ["events#1", beforeSplit.appliedIndex],
    );

    database.write("after the split");
    database.trim();
    database.write("after the trimming");
    const archive = await save(function* () {
      yield* incrementalSection(parent, afterSplit);
      return yield* incrementalSection(database.childSource, cursor);
    }());
    for (const { atMs, values } of database.moments) {
      assertEquals(await valuesAt(archive, atMs), values, `at ${atMs}`);
      const { cuts = [] } = eventsIn(await backupOf(archive, { atMs }));
      assertEquals(cuts, atMs < afterSplit.wallTimeMs ? [] : [CUT]);
    }
  },
);

directoryTest(
  "backup/split: a full backup has all keys, although its catalogue lacks the child",
  async (directory) => {
    using database = new SplitDatabase();
    const open = async (...shards: Parameters<typeof database.base>[0]) => {
      const path = Deno.makeTempDirSync({ dir: directory });
      append(path, "base", await database.base(shards));
      return path;
    };
    const check = async (path: string) => {
      const backup = await openBackup(path);
      assertEquals(backup.warnings, []);
      assertEquals(
        await ownedValues(eventsIn(backup)),
        database.moments.at(-1)!.values,
      );
    };
    database.split();
    database.write("first");
    await check(await open(database.parent));
    database.write("second");
    database.trim();
    await check(await open(database.parent, database.childSource));

    // A trimmed parent alone must not pass for the whole database.
    const half = await open(database.parent);
    assertEquals((await openBackup(half)).warnings, [
      "Database events is not in the backup",
    ]);
    const atMs = database.header.wallTimeMs;
    await assertRejects(
      () => openBackup(half, { atMs }),
      Error,
      "does not have events#1",
    );
  },
);

directoryTest(
  "backup/split: one database can be restored to a time before the saved state of default",
  async (directory) => {
    using database = new SplitDatabase();
    const { atMs, values } = database.moments[0]!;
    for (let entry = 0; entry < 3; entry++) database.main.apply([]);
    append(directory, "base", await database.base([database.parent]));
    const backup = await openBackup(directory, { atMs, database: "events" });
    assertEquals(await ownedValues(eventsIn(backup)), values);
    assertMatch(backup.warnings.join(), /^Settings and users are as of /);
    await assertRejects(
      () => openBackup(directory, { atMs: atMs - 1, database: "events" }),
      Error,
      "does not have events#0 at",
    );
    await assertRejects(
      () => openBackup(directory, { atMs }),
      Error,
      "does not have default at",
    );
  },
);
