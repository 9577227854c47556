/**
 * Sessions in a real SQLite table, with many clients. `tests/store/store_test.ts` has the rules for
 * one.
 */

import { assertEquals, assertLess, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { Buffer } from "node:buffer";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { SqliteRows } from "../../../cluster/disk/sqlite.ts";
import type { WriteId } from "../../../proto/generated/kvstore.ts";
import { EMPTY_STATE, type Result, type StoreLimits } from "../../../store.ts";
import { Digest } from "../../../store/verification/digest.ts";
import { Sessions } from "../../../store/sessions/sessions.ts";
import { outcome } from "../requests.ts";
import { committedImage } from "../../harness/image.ts";

/** The sessions of one replica. The result of a write tells how many writes were applied. */
class Replica implements Disposable {
  readonly state = { ...EMPTY_STATE };
  readonly rows = new SqliteRows({ path: ":memory:" });
  readonly digest = new Digest(0);
  readonly limits: StoreLimits;
  readonly rules = { isFull: false };
  readonly mvcc = { revision: 0, compactRevision: 0, get: () => null };
  sessions: Sessions;

  constructor(limits: Partial<StoreLimits> = {}) {
    this.limits = { ...LIMITS, ...limits };
    this.sessions = new Sessions(this);
  }

  restart(): void {
    this.rows.commits.commitBlocking();
    this.sessions = new Sessions(this);
  }

  /** Applies a log entry with these writes, after which the clients in `closed` end. */
  apply(
    writeIds: readonly WriteId[],
    { afterMs = 0, closed = [] as string[] } = {},
  ): Result[] {
    const { sessions, state } = this;
    const entry = {
      index: ++state.appliedIndex,
      timeMs: state.timeMs += afterMs,
    };
    sessions.expire(entry.timeMs);
    const results = writeIds.map((writeId, offset) => {
      const at = { ...entry, offset };
      const earlier = sessions.admit(writeId, at);
      if (earlier !== null) return earlier;
      const revision = ++this.mvcc.revision;
      const result = { type: "revoked", revision, deleted: 0 } as const;
      sessions.remember(writeId, { result, at });
      return result;
    });
    sessions.end(closed, { ...entry, offset: results.length });
    sessions.flush();
    return results;
  }

  /** The first writes of new clients. */
  newClients(count: number): WriteId[] {
    const since = this.state.appliedIndex;
    return Array.from({ length: count }, (_, at) => (
      { client: `client ${at} at ${since}`, sequence: 1, doneBelow: 1, since }
    ));
  }

  [Symbol.dispose](): void {
    this.rows.close();
  }
}

Deno.test("sessions: 1,000 new clients a second can write, and retry for a minute", () => {
  using replica = new Replica();
  const emptyBytes = replica.rows.usedBytes;
  const sent: { writeId: WriteId; result: Result }[] = [];
  for (let entry = 0; entry < 650; entry++) {
    const writeIds = replica.newClients(100);
    const results = replica.apply(writeIds, { afterMs: 100 });
    sent.push({ writeId: writeIds[0]!, result: results[0]! });
    if (entry % 200 === 0) replica.restart();
  }
  assertEquals(replica.state.openSessions, 60_000);
  const retried = replica.apply(sent.map(({ writeId }) => writeId));
  assertEquals(
    retried.slice(0, 50).map(outcome),
    Array(50).fill("SESSION_EXPIRED"),
  );
  assertEquals(retried.slice(50), sent.slice(50).map(({ result }) => result));
  assertEquals(replica.mvcc.revision, 65_000);
  replica.rules.isFull = true;
  const second = { ...sent.at(-1)!.writeId, sequence: 2 };
  assertEquals(replica.apply([second]).map(outcome), ["ok"], "On a full disk");
  const { usedBytes, file: { bytes } } = replica.rows;
  assertLess(
    Math.abs(usedBytes - emptyBytes),
    bytes / 5,
    "Quotas leave out sessions",
  );
});

Deno.test("sessions: a full disk admits some new clients, however many there were before", () => {
  using replica = new Replica({ fullSessionsMax: 2 });
  replica.apply(replica.newClients(10));
  replica.rules.isFull = true;
  const outcomes = () => replica.apply(replica.newClients(2)).map(outcome);
  assertEquals(outcomes(), ["ok", "ok"]);
  assertEquals(outcomes(), ["OVERLOADED", "OVERLOADED"]);
});

Deno.test("sessions: replicas agree, whatever they have cached or committed", async () => {
  const client = fc.constantFrom(..."abcdefgh");
  const sequence = fc.integer({ min: 1, max: 6 });
  const entry = fc.record({
    writeIds: fc.array(fc.record({ client, sequence, doneBelow: fc.nat(3) }), {
      maxLength: 4,
    }),
    closed: fc.array(client, { maxLength: 1 }),
    afterMs: fc.constantFrom(0, 300, 1100),
    commits: fc.boolean(),
  });
  const limits = {
    sessionsMax: 5,
    idleSessionsMax: 3,
    endedSessionsMax: 2,
    sessionIdleMsMin: 1000,
    sessionTtlMs: 4000,
  };
  await fc.assert(
    fc.property(fc.array(entry, { minLength: 30 }), (entries) => {
      using running = new Replica(limits);
      using small = new Replica({ ...limits, sessionCacheBytes: 2500 });
      using restarting = new Replica(limits);
      for (const entry of entries) {
        const [expected, ...others] = [restarting, running, small].map(
          (replica) => {
            if (entry.commits) replica.rows.commits.commitBlocking();
            const results = replica.apply(entry.writeIds, entry);
            return {
              results,
              state: replica.state,
              hash: replica.digest.seal(),
            };
          },
        );
        assertEquals(others, [expected!, expected!]);
        restarting.restart();
      }
      running.apply([], { afterMs: limits.sessionTtlMs });
      const { openSessions, endedSessions, sessionBytes } = running.state;
      assertEquals([openSessions, endedSessions, sessionBytes], [0, 0, 0]);
    }),
    { numRuns: 30 },
  );
});

Deno.test("sessions: a damaged id in the index doesn't make a retry pass for a new write", () => {
  using replica = new Replica();
  const writeIds = replica.newClients(9);
  replica.apply(writeIds);
  replica.rows.commits.commitBlocking();
  const intact = committedImage(replica.rows);
  for (const { client } of writeIds) {
    for (const byte of [0, 255]) {
      const image = intact.with(Buffer.from(intact).lastIndexOf(client), byte);
      const rows = new SqliteRows({ path: ":memory:", image });
      assertThrows(() => rows.sessions.get(client), DkvError, "checksum");
      rows.abandon();
    }
  }
});
