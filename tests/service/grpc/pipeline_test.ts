/** The `Pipeline` stream, on a single replica in memory. */

import { OperationCounts } from "../../../service/server/operation_counts.ts";
import { ANONYMOUS, TRUSTED } from "../../../store/users/caller.ts";
import { assert, assertEquals } from "@std/assert";
import { EventEmitter } from "node:events";
import { setImmediate } from "node:timers";
import type { EncodedResponse } from "../../../service/server/call.ts";
import { borrow } from "../../../base/resources/buffer_pool.ts";
import { DkvError } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import type {
  PipelineOperation,
  PipelineResponse,
  PipelineResult,
} from "../../../proto/generated/kvstore.ts";
import type { KeyValueService } from "../../../service/key_value_service.ts";
import { imported, needs } from "../../harness/needs.ts";
import { servicesOf, singleGroup } from "../single.ts";
import { OperationStatistics } from "../../../service/server/call_statistics.ts";
import { indexQuery, put as putRequest } from "../../store/requests.ts";
import { runCycle } from "../../cluster/group/cycle.ts";

const { toError } = await imported(() =>
  import("../../../service/server/call_errors.ts")
);
const { servePipeline } = await imported(() =>
  import("../../../service/grpc/pipeline.ts")
);

/**
 * The client's end of a stream, and the replica, whose Ready cycles run only in
 * {@linkcode results}.
 */
class Fixture {
  readonly responses: PipelineResponse[] = [];
  readonly group = singleGroup();
  readonly service: KeyValueService;
  reservations = 0;
  readonly #call: EventEmitter;
  #sequence = 0;
  #lastId = 0;

  constructor() {
    const call = Object.assign(new EventEmitter(), {
      cancelled: false,
      writableNeedDrain: false,
      write: (response: PipelineResponse | EncodedResponse) => {
        assert("results" in response);
        this.responses.push(response);
        return true;
      },
      header: () => undefined,
      beginMessage: () => {},
      writeEncoded: () => true,
      end: () => {},
      endWith: () => {},
      keepReservation: () => {
        this.reservations++;
        return () => this.reservations--;
      },
      pause: () => {},
      resume: () => {},
    });
    this.#call = call;
    const onFatalError = (error: unknown) => {
      throw error;
    };
    this.service = servicesOf(this.group).service;
    const context = {
      service: this.service,
      operations: new OperationStatistics(),
      counts: new OperationCounts(),
      header: () => ({ revision: 0, nodeId: "n1", leader: "n1" }),
      toError: (error: unknown) =>
        toError(error, { onFatalError, log: () => {} }),
    };
    servePipeline(call, { context, caller: ANONYMOUS });
  }

  /** Sends operations. By default they get the next id and the next sequence number. */
  send(
    operations: readonly Partial<PipelineOperation>[],
    parallelGet?: number,
  ): void {
    this.#call.emit("data", {
      parallelGet,
      client: "c",
      doneBelow: Math.max(0, this.#sequence - 2000),
      operations: operations.map((operation) => ({
        id: ++this.#lastId,
        sequence: ++this.#sequence,
        timeoutMs: 0,
        after: 0,
        ...operation,
      })),
      sizes: operations.map(({ operation }) =>
        operation?.type === "put" ? operation.value.length : 0
      ),
    });
  }

  /** Sends a put whose value is a view of a borrowed message, as a large value is. */
  sendBorrowed(message: Uint8Array): void {
    const operation = { ...PUT, value: message.subarray(10) };
    const id = ++this.#lastId;
    this.#call.emit("data", {
      client: "c",
      doneBelow: 0,
      operations: [{ id, sequence: 0, timeoutMs: 0, after: 0, operation }],
      sizes: [message.length],
    }, message);
  }

  endSession(): void {
    this.#call.emit("data", {
      client: "c",
      doneBelow: 0,
      operations: [],
      sizes: [],
      endsSession: true,
    });
  }

  /** Runs Ready cycles until there are this many more results. */
  async results(count: number): Promise<PipelineResult[]> {
    const before = this.responses.length;
    const results = () =>
      this.responses.slice(before).flatMap(({ results }) => results);
    for (let at = 0; results().length < count; at++) {
      assert(at < 100, `expected ${count} results, got ${results().length}`);
      runCycle(this.group);
      await new Promise<void>((resolve) => setImmediate(resolve));
    }
    return results();
  }
}

const PUT = {
  type: "put",
  key: "a",
  value: new Uint8Array(1),
  lease: 0n,
  returnPrevious: true,
} as const;
const GET = {
  type: "get",
  key: "a",
  revision: 0,
  allowStale: false,
} as const;
const DELETE = { type: "delete", key: "a", returnPrevious: false } as const;

function put(key: string, bytes = 1): Partial<PipelineOperation> {
  const value = new Uint8Array(bytes);
  return { operation: { ...PUT, key, value, returnPrevious: false } };
}

/** The id of an operation, with its kind or the code of its error. */
function outcome({ id, result }: PipelineResult): string {
  return `${id} ${result?.type === "error" ? result.code : result?.type}`;
}

needs(
  ["env"],
  "grpc/pipeline: every operation of a message gets its own result",
  async () => {
    const fixture = new Fixture();
    const empty = {
      type: "transact",
      compares: [],
      then: [],
      else: [],
    } as const;
    const writeId = { client: "c", sequence: 1, doneBelow: 0 };
    fixture.send([
      put("a"),
      { operation: PUT },
      { operation: { ...PUT, writeId } },
      { operation: null },
      put("a", LIMITS.valueBytesMax + 1),
      { ...put("a"), sequence: 2 ** 52 },
      { operation: DELETE },
      { operation: { ...empty, then: [PUT] } },
      { operation: { ...empty, then: [GET] }, sequence: 0 },
      { operation: GET },
    ]);
    const results = await fixture.results(10);
    assertEquals(results.map(outcome).sort(), [
      "1 put",
      "10 get",
      "2 put",
      "3 MALFORMED",
      "4 MALFORMED",
      "5 VALUE_TOO_LARGE",
      "6 MALFORMED",
      "7 delete",
      "8 transact",
      "9 transact",
    ]);
    const [first, second] = results.flatMap(({ result }) =>
      result?.type === "put" ? [result] : []
    );
    assertEquals([first?.version, first?.previous], [1, null]);
    assertEquals(second?.previous?.modRevision, first?.revision);
  },
);

needs(
  ["env"],
  "grpc/pipeline: a sequence number cannot be reused for another kind of write",
  async () => {
    const fixture = new Fixture();
    fixture.send([{ ...put("a"), sequence: 1 }]);
    fixture.send([{ ...put("a"), sequence: 1 }]);
    fixture.send([{ operation: DELETE, sequence: 1 }]);
    const results = await fixture.results(3);
    assertEquals(results.map(outcome), ["1 put", "2 put", "3 SEQUENCE_STALE"]);
    assertEquals(results[1]?.result, results[0]?.result);
  },
);

needs(
  ["env"],
  "grpc/pipeline: operations free their share of the limits, whether they succeed or fail",
  async () => {
    const fixture = new Fixture();
    const { pipelineInFlightMax, pipelineInFlightBytesMax } = LIMITS;
    const bytes = 1_500_000;
    const large = Math.floor(pipelineInFlightBytesMax / bytes) - 1;
    for (let round = 0; round < 4; round++) {
      const many = pipelineInFlightMax - large;
      const small = round % 2 === 0 ? put("") : put(`key ${round}`);
      fixture.send([
        ...Array.from({ length: large }, () => put("large", bytes)),
        ...Array.from({ length: many - 2000 }, () => small),
      ]);
      const results = await fixture.results(large + many - 2000);
      const overloaded = results.map(outcome).filter((one) =>
        one.endsWith("OVERLOADED")
      );
      assertEquals(overloaded, [], `round ${round}`);
    }
  },
);

needs(
  ["env"],
  "grpc/pipeline: a result is sent before the event loop runs anything scheduled later",
  async () => {
    const fixture = new Fixture();
    fixture.send([put("a")]);
    const { revision } = fixture.group.store;
    while (fixture.group.store.revision === revision) runCycle(fixture.group);
    // Like the rest of a Ready cycle in `node.ts`, which may wait for the disk.
    const isAnswered = await new Promise((resolve) =>
      setImmediate(() => resolve(fixture.responses.length === 1))
    );
    assert(isAnswered);
  },
);

needs(
  ["env"],
  "grpc/pipeline: the operations of unauthenticated clients are refused at once, and cost no Ready cycle",
  async () => {
    const fixture = new Fixture();
    const change = { type: "enableAuth", addRoot: true } as const;
    const options = { caller: TRUSTED, timeoutMs: null };
    const changed = servicesOf(fixture.group).admin.changeUsers(
      change,
      options,
    );
    while (fixture.group.store.users.tokenSecret === "") {
      runCycle(fixture.group);
      await new Promise<void>((resolve) => setImmediate(resolve));
    }
    await changed;
    fixture.send([put("a"), { operation: GET }]);
    await new Promise<void>((resolve) => setImmediate(resolve));
    const results = fixture.responses.flatMap(({ results }) => results);
    assertEquals(results.map(outcome), ["1 AUTH_REQUIRED", "2 AUTH_REQUIRED"]);
  },
);

needs(
  ["env"],
  "pipeline: an unauthenticated client can't end a session",
  () => {
    const fixture = new Fixture();
    let ended = 0;
    fixture.group.requests.endSession = () => void ended++;
    fixture.endSession();
    assertEquals(ended, 1);
    fixture.service.admission.refusalOfUnauthenticated = () =>
      new DkvError("AUTH_REQUIRED", "Log in");
    fixture.endSession();
    assertEquals(ended, 1);
  },
);

needs(
  ["env"],
  "grpc/pipeline: a get in the log with the sequence number of a transaction is refused",
  async () => {
    const fixture = new Fixture();
    const operation = {
      type: "transact",
      compares: [],
      then: [PUT],
      else: [],
    } as const;
    fixture.send([put("b"), { operation }]);
    await fixture.results(2);
    fixture.send([
      { operation: GET, sequence: 2, after: 1 },
      { operation: GET, after: 2 },
    ]);
    const results = await fixture.results(2);
    assertEquals(results.map(outcome), ["3 SEQUENCE_STALE", "4 get"]);
  },
);

needs(
  ["env"],
  "grpc/pipeline: short, long and ordered queries get their results",
  async () => {
    const fixture = new Fixture();
    const index = { prefix: "", name: "n", fields: ["n"], unique: false };
    const call = { caller: TRUSTED, timeoutMs: null };
    const created = fixture.service.write({
      type: "createIndexes",
      indexes: [index],
    }, call);
    const record = (_: unknown, n: number) => ({
      operation: putRequest(`k${n}`, `{"n":${n}}`),
    });
    fixture.send(Array.from({ length: 100 }, record));
    await Promise.all([fixture.results(100), created]);
    fixture.send([
      { operation: indexQuery(index, { equals: ["7"] }) },
      { operation: indexQuery(index) },
      { operation: indexQuery({ ...index, name: "other" }) },
      { operation: indexQuery(index, { limit: -1 }) },
      record(null, 100),
      { operation: indexQuery(index, { start: "99" }), after: 105 },
    ]);
    const results = (await fixture.results(6)).map((response) =>
      response.result?.type === "query"
        ? `${response.id} ${Math.min(100, response.result.entries.length)}`
        : outcome(response)
    );
    assertEquals(results.sort(), [
      "101 1",
      "102 100",
      "103 INDEX_NOT_FOUND",
      "104 MALFORMED",
      "105 put",
      "106 2",
    ]);
  },
);

needs(
  ["env"],
  "grpc/pipeline: a parallel query skips the read index, unless it fails",
  async () => {
    const fixture = new Fixture();
    const index = { prefix: "", name: "n", fields: ["n"], unique: false };
    const call = { caller: TRUSTED, timeoutMs: null };
    // The only replica has no follower that could confirm a read.
    fixture.service.gate.confirmingStatements = () => ["statement"];
    fixture.send([{ operation: indexQuery(index) }], 1);
    await new Promise((resolve) => setImmediate(resolve));
    assertEquals(fixture.responses, [], "a stale leader could lack the index");
    assertEquals((await fixture.results(1)).map(outcome), [
      "1 INDEX_NOT_FOUND",
    ]);
    const created = fixture.service.write({
      type: "createIndexes",
      indexes: [index],
    }, call);
    fixture.send([put("a")]);
    await Promise.all([fixture.results(1), created]);
    fixture.send([{ operation: indexQuery(index) }], 3);
    await new Promise((resolve) => setImmediate(resolve));
    const [result] = fixture.responses.at(-1)!.results;
    assertEquals(
      [outcome(result!), result!.confirmedBy],
      ["3 query", "statement"],
    );
  },
);

needs(
  ["env"],
  "grpc/pipeline: a large write that waits for memory keeps its value",
  async () => {
    const fixture = new Fixture();
    const { unsentRangeBytes } = fixture.service.readQueue.resources;
    unsentRangeBytes.charge(unsentRangeBytes.limit);
    fixture.sendBorrowed(borrow(100_000).fill(1));
    borrow(100_000).fill(2);
    unsentRangeBytes.release(unsentRangeBytes.limit);
    await fixture.results(1);
    fixture.send([{ operation: GET }]);
    const { result } = (await fixture.results(1))[0]!;
    assert(result?.type === "get");
    assertEquals(new Set(result.entry?.value), new Set([1]));
  },
);

needs(
  ["env"],
  "grpc/pipeline: a large write keeps its reservation until its result, and has a cycle of its own",
  async () => {
    const fixture = new Fixture();
    fixture.send([put("first")]);
    await fixture.results(1);
    for (const key of ["a", "b"]) {
      fixture.send([
        put(key, LIMITS.cycleAppendBytesMax),
      ]);
    }
    fixture.send([put("")]);
    assertEquals(fixture.reservations, 2);
    const { lastIndex } = fixture.group.core;
    runCycle(fixture.group);
    assertEquals(fixture.group.core.lastIndex, lastIndex + 1);
    await fixture.results(3);
    assertEquals(fixture.reservations, 0);
  },
);
