/**
 * A backup has exactly the messages of its moment, although messages change in place while it is
 * made, and have no versions.
 */

import { assertEquals, assertGreater } from "@std/assert";
import { crc32 } from "node:zlib";
import { joinBytes } from "../../../base/encoding/bytes.ts";
import { NO_BYTES } from "../../../base/encoding/protobuf.ts";
import { LIMITS, MIB } from "../../../base/limits.ts";
import {
  openBackup,
  type OpenBackupOptions,
} from "../../../cluster/backup/open.ts";
import {
  fullSection,
  incrementalSection,
} from "../../../cluster/backup/section.ts";
import {
  type MessageRow,
  readMessageNote,
} from "../../../proto/generated/entry.ts";
import { decodeRow } from "../../../store/decode_row.ts";
import { TRUSTED } from "../../../store/users/caller.ts";
import { directoryTest } from "../../harness/needs.ts";
import { SEED } from "../../harness/seed.ts";
import { Random } from "../../sim/random.ts";
import { QUEUE } from "../../store/queues/queue_model.ts";
import { QueueWorker } from "../../store/queues/queue_worker.ts";
import { delRange, enqueue, put, transact } from "../../store/requests.ts";
import { append, encoded, KEYS, Replica, restoreInto } from "./replica.ts";

function storedRows({ rows: { messages } }: Replica): MessageRow[] {
  return messages.heads(0, Number.MAX_SAFE_INTEGER).map((head) => ({
    head,
    body: head.bodyBytes ? messages.readPart(head.number, "body") : NO_BYTES,
    note: head.noteBytes ? messages.readPart(head.number, "note") : NO_BYTES,
  }));
}

async function savedRows(path: string, options?: OpenBackupOptions) {
  const { databases } = await openBackup(path, options);
  return (await Array.fromAsync(databases[0]!.groups[0]!.messages())).flat();
}

/** One line for each message, without what the message log leaves out: hand-outs and progress. */
function described(rows: readonly MessageRow[]): string[] {
  return rows.map(({ head, body, note }) => {
    const { queue, id, state, turn, arrival, dueAtMs, failures, losses } =
      head!;
    const { errors, result } = decodeRow(readMessageNote, note);
    return JSON.stringify([
      [queue, id, state === "running" ? "ready" : state],
      [turn, arrival, dueAtMs, failures, losses, head!.keptUntilMs],
      [crc32(body), errors, result],
    ]);
  }).sort();
}

/** The ids of the unfinished messages. A message and its rerun count once. */
function unfinishedIds(rows: readonly MessageRow[]): Set<string> {
  return new Set(
    rows.map(({ head }) => head!).filter(({ state }) => state !== "completed")
      .map(({ queue, id }) => queue + id),
  );
}

/** Messages that are so large that the scan needs a step for each. */
function largeMessages(ids: readonly string[], bytes = 300_000) {
  return ids.map((id, at) =>
    transact(enqueue(QUEUE, { id, value: new Uint8Array(bytes).fill(at) }))
  );
}

directoryTest(
  "backup/messages: a backup has the messages of the chosen moment, whatever happened during the scan",
  async (parent) => {
    for (let seed = SEED; seed < SEED + 3; seed++) {
      const directory = `${parent}/${seed}`;
      Deno.mkdirSync(directory);
      const random = new Random(seed, "backup");
      const workers = [1, 2].map((number) => new QueueWorker(random, number));
      // Each replica ends its blocks only when it is read, so their blocks overlap.
      using first = new Replica(), second = new Replica();
      const moments = new Map<number, MessageRow[]>();
      const applyEntries = (count: number) => {
        while (count-- > 0) {
          const requests = workers.map((worker) => worker.next(first.store));
          for (const replica of [first, second]) {
            replica.apply(requests, { entryMs: 50 });
          }
          if (random.chance(100)) second.rows.commits.commitBlocking();
          // Reading would write the buffers of `first`, which its backups must do by themselves.
          moments.set(
            second.store.wallTimeMs,
            structuredClone(storedRows(second)),
          );
        }
      };
      for (const replica of [first, second]) {
        replica.apply(largeMessages(["a", "b", "c"]), { entryMs: 50 });
      }
      applyEntries(5);
      let since = first.store.state;
      const onBegin = () => since = first.store.state;
      const base = fullSection({ ...first, onBegin })
        .map((frame) => (applyEntries(2), frame));
      append(directory, "base", await encoded(base));
      const fromMs = since.wallTimeMs;
      for (let round = 1; round <= 4; round++) {
        applyEntries(8);
        const frames = incrementalSection(round % 2 ? second : first, since);
        const header = { round, isIncremental: true };
        append(directory, "changes", await encoded(frames, header));
        since = first.store.state;
      }
      for (const [atMs, rows] of moments) {
        if (atMs < fromMs || (atMs > fromMs && !random.chance(300))) continue;
        const saved = await savedRows(directory, { atMs });
        assertEquals(
          described(saved),
          described(rows),
          `seed ${seed}, at ${atMs}`,
        );
        using restored = new Replica();
        await restoreInto(
          restored.store,
          await openBackup(directory, { atMs }),
        );
        const loaded = storedRows(restored);
        assertEquals(
          unfinishedIds(loaded),
          unfinishedIds(rows),
          `seed ${seed}`,
        );
        assertEquals(
          loaded.filter(({ head }) => head!.state === "running"),
          [],
        );
      }
    }
  },
);

directoryTest(
  "backup/messages: a revision inside a log entry has the messages of its transaction, and no later ones",
  async (directory) => {
    using replica = new Replica();
    append(directory, "base", await encoded(fullSection(replica)));
    const since = replica.store.state;
    replica.apply([
      transact(enqueue(QUEUE, { id: "a" }), put("a")),
      transact(put("b"), enqueue(QUEUE, { id: "b" })),
      transact(enqueue(QUEUE, { id: "c" }), put("c")),
    ]);
    const header = { round: 1, isIncremental: true };
    append(
      directory,
      "changes",
      await encoded(incrementalSection(replica, since), header),
    );
    for (const [at, key] of ["a", "b", "c"].entries()) {
      const atRevision = replica.store.keys.get(key, 0)!.modRevision;
      const rows = await savedRows(directory, { atRevision });
      assertEquals(rows.map(({ head }) => head!.id), KEYS.slice(0, at + 1));
    }
  },
);

directoryTest(
  "backup/messages: a log entry may have more of them than fit into a frame",
  async (directory) => {
    using replica = new Replica();
    append(directory, "base", await encoded(fullSection(replica)));
    const since = replica.store.state;
    const length = LIMITS.backupFrameBytesMax / MIB + 1;
    replica.apply(
      largeMessages(Array.from({ length }, (_, at) => `${at}`), MIB),
    );
    const header = { round: 1, isIncremental: true };
    append(
      directory,
      "changes",
      await encoded(incrementalSection(replica, since), header),
    );
    const saved = described(await savedRows(directory));
    assertEquals(
      [saved.length, saved],
      [length, described(storedRows(replica))],
    );
  },
);

directoryTest(
  "backup/messages: the scan of a replica that has failed adds nothing to the next attempt",
  async (directory) => {
    using replica = new Replica();
    replica.apply(largeMessages(["a", "b"]));
    const abandoned = fullSection(replica).take(2).toArray();
    const cancel = {
      queue: QUEUE,
      action: "cancel",
      id: "a",
      allThrough: 0,
    } as const;
    replica.apply([transact({ type: "changeMessages", ...cancel })]);
    append(
      directory,
      "base",
      await encoded([...abandoned, ...fullSection(replica)]),
    );
    assertEquals((await savedRows(directory)).map(({ head }) => head!.id), [
      "b",
    ]);
  },
);

directoryTest(
  "backup/messages: after its scan, a section waits for the end of a paused log entry",
  async (directory) => {
    using replica = new Replica();
    const { store, rows } = replica;
    replica.apply(KEYS.map((key) => put(key)));
    const section = fullSection(replica);
    const scanned = section.next().value as Uint8Array;
    const commands = [
      transact(enqueue(QUEUE, { id: "before" })),
      delRange({ start: "a", end: "z" }),
      transact(enqueue(QUEUE, { id: "after" })),
    ].map((request, id) => ({
      origin: 1,
      id,
      caller: TRUSTED,
      writeId: null,
      request,
    }));
    const steps = store.applyInSteps({
      index: 2,
      term: 1,
      batch: { timeMs: 0, commands },
    });
    let waits = 0;
    for (
      store.stepBudget.beginStep(2);
      !steps.next().done;
      store.stepBudget.beginStep(2)
    ) {
      assertEquals(section.next().value, null);
      waits++;
    }
    assertGreater(waits, 0);
    rows.endEntry(store.state);
    const path = `${directory}/file`;
    Deno.writeFileSync(path, joinBytes(await encoded([scanned, ...section])));
    assertEquals((await savedRows(path)).map(({ head }) => head!.id), [
      "before",
      "after",
    ]);
  },
);
