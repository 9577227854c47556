/** Tests how the follower closes its files, and how it handles an outage and a full disk. */

import { assertEquals, assertRejects } from "@std/assert";
import { joinBytes } from "../../../base/encoding/bytes.ts";
import { DkvError } from "../../../base/errors.ts";
import { followedCluster } from "../../../cli/backup.ts";
import { connect } from "../../../client/client.ts";
import {
  Archive,
  archiveFiles,
  archivePath,
} from "../../../cluster/backup/archive.ts";
import { encodeMark } from "../../../cluster/backup/changes_file.ts";
import { follow } from "../../../cluster/backup/follower.ts";
import { directoryTest } from "../../harness/needs.ts";
import { encoded } from "./replica.ts";

const HOUR_MS = 3_600_000;
const NO_SPACE = new Error("No space left on device (os error 28)");
const OPTIONS = { retainMs: HOUR_MS, isOutage: () => false, log() {} };

/** Writes two bases from two hours ago, and returns the id of their cluster. */
async function writeOldBases(directory: string): Promise<string> {
  const time = new Date(Date.now() - 2 * HOUR_MS);
  for (const number of [1, 2]) {
    const path = archivePath(directory, { number, kind: "base" });
    Deno.writeFileSync(path, joinBytes(await encoded([])));
    Deno.utimeSync(path, time, time);
  }
  return (await Archive.read(directory)).header!.clusterId;
}

directoryTest(
  "backup/follower: a full disk loses only the files that are old for their own cluster",
  async (directory) => {
    const own = await writeOldBases(directory);
    const basesLeft = async (clusterId: string, timeMs: number) => {
      const following = follow(directory, {
        ...OPTIONS,
        signal: AbortSignal.abort(),
        status: () => Promise.resolve({ clusterId, timeMs }),
        fetch() {
          throw NO_SPACE;
        },
      });
      await assertRejects(() => following, DkvError, "shorten --retain");
      assertEquals((await Archive.read(directory)).warnings, []);
      return archiveFiles(directory).filter(({ kind }) => kind === "base")
        .length;
    };
    assertEquals(await basesLeft("another cluster", Date.now()), 2);
    assertEquals(await basesLeft(own, Date.now() - 2 * HOUR_MS), 2);
    assertEquals(await basesLeft(own, Date.now()), 1);
  },
);

directoryTest(
  "backup/follower: goes on after a new base has filled the disk",
  async (directory) => {
    await writeOldBases(directory);
    const stop = new AbortController();
    const base = Promise.withResolvers<void>();
    let calls = 0;
    await follow(directory, {
      ...OPTIONS,
      signal: stop.signal,
      async *fetch({ round }) {
        // The base continues round 1, and fails together with the first attempt at round 2.
        if (round === 1 && ++calls === 2) {
          await base.promise;
          throw NO_SPACE;
        }
        if (round === 2 && !stop.signal.aborted) {
          stop.abort();
          base.resolve();
          throw NO_SPACE;
        }
        yield* await encoded([], { round, isIncremental: true });
      },
    });
    assertEquals((await Archive.read(directory)).header!.round, 3);
  },
);

directoryTest(
  "backup/follower: closes a file in time, also in an outage, and when it stops",
  async (directory) => {
    const stop = new AbortController();
    const sizes = () =>
      archiveFiles(directory).filter(({ kind }) => kind === "changes")
        .map(({ path }) => Deno.statSync(path).size);
    const duringOutage: number[][] = [];
    await follow(directory, {
      ...OPTIONS,
      fileMs: 0,
      isOutage: () => true,
      signal: stop.signal,
      async *fetch({ round }) {
        if (round === 2 && duringOutage.length < 2) {
          if (duringOutage.push(sizes()) === 2) stop.abort();
          throw new DkvError("NO_LEADER", "The cluster is restarting");
        }
        yield* await encoded([], { round, isIncremental: round > 0 });
      },
    });
    const full = sizes()[0]!;
    const empty = encodeMark({ round: 0, salt: new Uint8Array(8) }).length;
    assertEquals(duringOutage, [[full, empty], [full, empty]]);
    // Rounds differ in size, because their checksums are decimal numbers.
    assertEquals(sizes().map((bytes) => bytes > empty), [true, true, false]);
    assertEquals((await Archive.read(directory)).header!.round, 2);
  },
);

for (const code of ["DEADLINE_EXCEEDED", "NO_LEADER", "OVERLOADED"] as const) {
  directoryTest(
    `backup/follower: outlives ${code}, before and after its first base`,
    async (directory) => {
      await using client = await connect("127.0.0.1:1", { lazy: true });
      const stop = new AbortController();
      const failedRounds = new Set<number>();
      await follow(directory, {
        ...OPTIONS,
        ...followedCluster(client),
        signal: stop.signal,
        async *fetch({ round }) {
          if (round === 1) stop.abort();
          if (!failedRounds.has(round)) {
            failedRounds.add(round);
            throw new DkvError(code, "The cluster is restarting");
          }
          yield* await encoded([], { round, isIncremental: round > 0 });
        },
      });
      assertEquals((await Archive.read(directory)).header!.round, 1);
    },
  );
}
