import { assert, assertEquals, assertThrows } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../../../base/errors.ts";
import { KIB, LIMITS, MIB } from "../../../base/limits.ts";
import {
  type Mutable,
  NO_BYTES,
  Reader,
} from "../../../base/encoding/protobuf.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import {
  type MessageHead,
  type MessageRow,
  readMessageChanges,
  readMessageHead,
  readMessagePage,
} from "../../../proto/generated/entry.ts";
import { EMPTY_STATE } from "../../../store/rows.ts";
import { directoryTest } from "../../harness/needs.ts";
import { FakeMessageRows } from "../../store/fake_message_rows.ts";
import { Random } from "../../../tests/sim/random.ts";
import { committedImage } from "../../harness/image.ts";

const readerOf = (data: Uint8Array) => new Reader(data, "test", "DATA_CORRUPT");

function headOf(number: number): Mutable<MessageHead> {
  const empty = readMessageHead(readerOf(NO_BYTES));
  return { ...empty, number, queue: "q", id: `m${number}` };
}

/** Adds a message with a body of this size. */
function add(rows: SqliteRows, number: number, bodyBytes: number): MessageHead {
  const head = { ...headOf(number), bodyBytes };
  rows.messages.putHead(head);
  rows.messages.putPart(number, "body", new Uint8Array(bodyBytes).fill(1));
  return head;
}

/** Reads all messages as a backup does. */
function scan(rows: SqliteRows, last: number, bytesMax: number): MessageRow[] {
  const all: MessageRow[] = [];
  for (let after = 0; after < last;) {
    const page = rows.messages.page({ after, last, bytesMax });
    const found = readMessagePage(readerOf(page.packed)).rows;
    assert(found.length <= 1 || page.packed.length <= bytesMax);
    all.push(...found);
    after = page.last;
  }
  return all;
}

function logChange(rows: SqliteRows, index: number, bodyBytes = 1): void {
  const body = new Uint8Array(bodyBytes);
  rows.messages.log({ index, revision: 1, number: index, head: null, body });
}

/** Ends an entry whose log time is its index. */
function endEntry(rows: SqliteRows, index: number): void {
  rows.endEntry({ ...EMPTY_STATE, appliedIndex: index, timeMs: index });
}

/** The indexes of the logged changes after an entry, and how the log ends. */
function logAfter(rows: SqliteRows, index: number): (number | string)[] {
  const block = rows.messages.logAfter(index);
  if (typeof block === "string") return [block];
  const { changes } = readMessageChanges(readerOf(block.data));
  const indexes = changes.map((change) => change.index);
  return [...indexes, ...logAfter(rows, block.lastIndex)];
}

Deno.test("messages on disk equal a model, across commits and restarts", () => {
  const random = new Random(1);
  const model = new FakeMessageRows();
  const heads: Mutable<MessageHead>[] = [];
  let rows = new SqliteRows({ path: ":memory:" });
  for (let number = 1; number <= 3000; number++) {
    const both = [rows.messages, model];
    if (heads.length === 0 || random.below(3) === 0) heads.push(headOf(number));
    const at = random.below(2) === 0
      ? heads.length - 1
      : random.below(heads.length);
    const last = heads.at(-1)!;
    for (const messages of both) messages.putHead(last);
    const head = heads[at]!;
    if (random.below(4) === 0) {
      for (const messages of both) messages.remove(head);
      heads.splice(at, 1);
    } else {
      const part = random.below(2) === 0 ? "body" : "note";
      const data = new Uint8Array(random.below(4) * 100).fill(number);
      head[`${part}Bytes`] = data.length;
      head.turn = number;
      for (const messages of both) {
        messages.putPart(head.number, part, data);
        messages.putHead(head);
        if (data.length === 0) continue;
        assertEquals(messages.readPart(head.number, part), data);
      }
    }
    if (random.below(150) === 0) rows.commits.commitBlocking();
    if (number % 500 !== 0) continue;
    assertEquals(scan(rows, number, 2000), model.all());
    rows.commits.commitBlocking();
    const image = committedImage(rows);
    rows.close();
    rows = new SqliteRows({ path: ":memory:", image });
    rows.verify();
    assertEquals(rows.messages.heads(100, 50), model.heads(100, 50));
  }
  // Parts that were left behind would still take space.
  for (const head of heads) rows.messages.remove(head);
  rows.commits.commitBlocking();
  const empty = new SqliteRows({ path: ":memory:" });
  assertEquals(rows.usedBytes, empty.usedBytes);
  for (const file of [rows, empty]) file.close();
});

Deno.test("a scan of many small messages ends at its last number", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  for (let number = 2; number <= 5000; number += 2) add(rows, number, 1);
  assertEquals(scan(rows, 4501, MIB).length, 2250);
  rows.close();
});

Deno.test("the states of queues survive a commit, and clear removes everything", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  const { messages } = rows;
  for (const name of ["a", "\xff"]) {
    messages.putQueue(name, () => Uint8Array.of(name.charCodeAt(0)));
  }
  add(rows, 1, 10);
  rows.commits.commitBlocking();
  messages.removeQueue("a");
  assertEquals(messages.queues(), [{ name: "\xff", data: Uint8Array.of(255) }]);
  add(rows, 2, 10);
  messages.clear();
  endEntry(rows, 7);
  assertEquals([messages.queues(), messages.heads(0, 10)], [[], []]);
  assertEquals([logAfter(rows, 6), logAfter(rows, 7)], [["gap"], ["end"]]);
  rows.close();
});

Deno.test("a large body is freed at once, so that no commit has to free many", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  const head = add(rows, 1, LIMITS.messageBytesMax);
  rows.commits.commitBlocking();
  rows.messages.countFreed(head);
  rows.messages.putPart(1, "body", NO_BYTES);
  assertThrows(() => rows.messages.readPart(1, "body"), DkvError, "missing");
  rows.close();
});

Deno.test("buffered messages count as data, and the message log doesn't", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  const emptyBytes = rows.usedBytes;
  const head = add(rows, 1, MIB);
  assert(
    rows.usedBytes >= emptyBytes + MIB && rows.commits.pendingBytes >= 2 * MIB,
  );
  rows.messages.remove(head);
  for (let index = 1; index <= 200; index++) {
    logChange(rows, index, index * 337);
    endEntry(rows, index);
    rows.commits.commitBlocking();
  }
  assert(rows.file.bytes > 6 * MIB);
  assert(Math.abs(rows.usedBytes - emptyBytes) < 200 * KIB);
  rows.close();
});

Deno.test("a block of the message log has only complete entries", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  logChange(rows, 1);
  endEntry(rows, 1);
  logChange(rows, 2);
  rows.endBlocks();
  assertEquals(logAfter(rows, 0), [1, "end"]);
  logChange(rows, 2);
  endEntry(rows, 2);
  rows.endBlocks();
  assertEquals(logAfter(rows, 1), [2, 2, "end"]);
  rows.close();
});

Deno.test("an entry that is too large for the message log leaves a gap", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  logChange(rows, 1, LIMITS.messageLogBytesMax);
  logChange(rows, 1);
  endEntry(rows, 1);
  logChange(rows, 2);
  endEntry(rows, 2);
  rows.endBlocks();
  assertEquals([logAfter(rows, 0), logAfter(rows, 1)], [["gap"], [2, "end"]]);
  rows.close();
});

Deno.test("the message log is pruned by age, and on a full disk by size", () => {
  const rows = new SqliteRows({ path: ":memory:" });
  for (let index = 1; index <= 8; index++) {
    logChange(rows, index, MIB);
    endEntry(rows, index);
  }
  rows.messages.pruneLog({ timeMs: 3, isDiskTight: false });
  assertEquals(logAfter(rows, 1), ["gap"]);
  assertEquals(logAfter(rows, 2), [3, 4, 5, 6, 7, 8, "end"]);
  rows.messages.pruneLog({ timeMs: 3, isDiskTight: true });
  assertEquals(logAfter(rows, 4), ["gap"]);
  assertEquals(logAfter(rows, 5), [6, 7, 8, "end"]);
  rows.messages.pruneLog({ timeMs: 100, isDiskTight: false });
  assertEquals([logAfter(rows, 7), logAfter(rows, 8)], [["gap"], ["end"]]);
  rows.commits.commitBlocking();
  rows.messages.pruneLog({ timeMs: 100, isDiskTight: false });
  assert(!rows.file.isDirty, "An idle replica must have nothing to commit");
  rows.verify();
  rows.close();
});

directoryTest("verification finds damaged rows of queues", (directory) => {
  const damages = [
    "UPDATE message_head SET number = 2",
    "UPDATE message_body SET data = x'02'",
    "DELETE FROM message_body",
    "UPDATE message_log SET data = x''",
    "UPDATE queue SET data = x'02'",
  ];
  for (const [at, damage] of damages.entries()) {
    const path = `${directory}/${at}.db`;
    const rows = new SqliteRows({ path });
    add(rows, 1, 1);
    rows.messages.putQueue("q", () => Uint8Array.of(1));
    logChange(rows, 1);
    endEntry(rows, 1);
    rows.commits.commitBlocking();
    rows.close();
    {
      using db = new DatabaseSync(path);
      db.exec(damage);
    }
    const damaged = new SqliteRows({ path });
    const { code } = assertThrows(() => damaged.verify(), DkvError);
    assertEquals(code, "DATA_CORRUPT", damage);
    damaged.abandon();
  }
});
