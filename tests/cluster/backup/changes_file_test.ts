/** What a loss of power, and other damage, does to the directory of `dkv backup --follow`. */

import { assertEquals, assertRejects } from "@std/assert";
import { joinBytes } from "../../../base/encoding/bytes.ts";
import { DkvError } from "../../../base/errors.ts";
import { MIB } from "../../../base/limits.ts";
import { Archive, archiveFiles } from "../../../cluster/backup/archive.ts";
import { ChangesWriter } from "../../../cluster/backup/changes_file.ts";
import { follow } from "../../../cluster/backup/follower.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import {
  fullSection,
  incrementalSection,
} from "../../../cluster/backup/section.ts";
import { directoryTest } from "../../harness/needs.ts";
import { SEED } from "../../harness/seed.ts";
import { filesIn } from "../../versions/frozen.ts";
import { tearNextAppend } from "../../sim/checks/torn_appends.ts";
import { Random } from "../../sim/random.ts";
import { put } from "../../store/requests.ts";
import { savedKeys } from "./contents.ts";
import { append, encoded, Replica } from "./replica.ts";

const newest = (directory: string) => archiveFiles(directory).at(-1)!.path;
const idleRound = (round: number) =>
  encoded([], { round, isIncremental: true });

/**
 * Runs the follower for one round, which is idle without a replica. Returns the log. As after a
 * kill, the file with that round is the newest.
 */
async function followOnce(directory: string, replica?: Replica) {
  const lines: string[] = [];
  await follow(directory, {
    retainMs: Infinity,
    signal: AbortSignal.abort(),
    isOutage: () => false,
    log: (line) => lines.push(line),
    async *fetch({ round, cursors, clusterId }) {
      const since = cursors.get("default");
      if (!since) return yield* await encoded(fullSection(replica!));
      const frames = replica ? incrementalSection(replica, since) : [];
      yield* await encoded(frames, { round, clusterId, isIncremental: true });
    },
  });
  Deno.removeSync(newest(directory));
  return lines;
}

/** Writes a base and two rounds. Returns their file, its bytes, and where the last round begins. */
async function twoRounds(directory: string) {
  append(directory, "base", await encoded([]));
  append(directory, "changes", await idleRound(1));
  const path = newest(directory);
  const lastStart = Deno.statSync(path).size;
  append(directory, "changes", await idleRound(2));
  return { path, bytes: Deno.readFileSync(path), lastStart };
}

async function assertRefused(reading: Promise<unknown>): Promise<void> {
  const { code } = await assertRejects(() => reading, DkvError);
  assertEquals(code, "BACKUP_INVALID");
}

directoryTest(
  "backup/changes_file: a torn append is reported, left out, and fetched again",
  async (directory) => {
    using replica = new Replica();
    replica.apply([put("a")]);
    await followOnce(directory, replica);
    const synced = replica.keysAt(0);
    replica.apply([put("b", "x".repeat(20_000))]);
    await followOnce(directory, replica);
    const path = newest(directory);
    Deno.writeFileSync(path, Deno.readFileSync(path).fill(0, 4096, 8192));
    const reports = (lines: readonly string[]) =>
      lines.filter((line) => line.includes(path)).length;

    assertEquals(await savedKeys(directory), { default: synced });
    assertEquals(reports((await openBackup(directory)).warnings), 1);
    assertEquals(reports(await followOnce(directory, replica)), 1);
    assertEquals(await savedKeys(directory), { default: replica.keysAt(0) });
    assertEquals((await openBackup(directory)).warnings, []);
  },
);

directoryTest(
  "backup/changes_file: any pages of an append may be torn, also if its values are archives",
  async (directory) => {
    const { path, bytes } = await twoRounds(directory);
    const random = new Random(SEED);
    for (let run = 0; run < 100; run++) {
      Deno.writeFileSync(path, bytes);
      await tearNextAppend(directory, { round: 3, random });
    }
  },
);

directoryTest(
  "backup/changes_file: each damaged byte before the last append is an error",
  async (directory) => {
    const { path, bytes, lastStart } = await twoRounds(directory);
    for (const [at, byte] of bytes.entries()) {
      Deno.writeFileSync(path, bytes.with(at, byte ^ 1));
      const reading = Archive.read(directory);
      if (at < lastStart) await assertRefused(reading);
      else assertEquals((await reading).tail?.start, lastStart);
    }
    Deno.writeFileSync(path, bytes.subarray(0, lastStart).with(0, 0));
    await assertRefused(Archive.read(directory));
  },
);

directoryTest(
  "backup/changes_file: a later round is found wherever the reads of the file divide it",
  async (directory) => {
    const { path, bytes, lastStart } = await twoRounds(directory);
    for (let start = MIB - 20; start < MIB + 40; start += 4) {
      const damaged = new Uint8Array(start);
      damaged.set(bytes.subarray(0, 100));
      Deno.writeFileSync(path, joinBytes([damaged, bytes.subarray(lastStart)]));
      await assertRefused(Archive.read(directory));
    }
  },
);

directoryTest(
  "backup/changes_file: an earlier file may lose nothing, and the follower leaves it as it is",
  async (directory) => {
    using replica = new Replica();
    await followOnce(directory, replica);
    const path = newest(directory);
    await followOnce(directory, replica);
    Deno.writeFileSync(path, Deno.readFileSync(path).fill(0, -4));
    const files = filesIn(directory);
    await assertRefused(followOnce(directory, replica));
    assertEquals(filesIn(directory), files);
    Deno.removeSync(path);
    await assertRefused(Archive.read(directory));
  },
);

directoryTest(
  "backup/changes_file: a round that breaks off leaves nothing behind",
  async (directory) => {
    append(directory, "base", await encoded([]));
    using writer = await ChangesWriter.create(`${directory}/000001.changes`, 0);
    for (const round of [1, 2]) {
      const chunks = await idleRound(round);
      await assertRefused(
        writer.append(ReadableStream.from(chunks.slice(0, -1))),
      );
      await writer.append(ReadableStream.from(chunks));
    }
    const { header, tail } = await Archive.read(directory);
    assertEquals([header?.round, tail], [2, null]);
  },
);

directoryTest(
  "backup/changes_file: a round in a deleted file doesn't count as saved",
  async (directory) => {
    const path = `${directory}/1.changes`;
    using writer = await ChangesWriter.create(path, 0);
    Deno.removeSync(path);
    const round = ReadableStream.from(await idleRound(1));
    await assertRefused(writer.append(round));
  },
);
