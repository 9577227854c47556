import { Budget } from "../../../base/resources/budget.ts";
import { ANONYMOUS } from "../../../store/users/caller.ts";
import { assert, assertEquals, assertThrows } from "@std/assert";
import {
  decodeCommand,
  encodeCommandBatch,
  type Request,
} from "../../../store/command.ts";
import type { CatalogueChange } from "../../../proto/generated/entry.ts";
import { DkvError, type ErrorCode } from "../../../base/errors.ts";
import {
  Proposals,
  type ProposalsOptions,
  shareWithEntry,
} from "../../../cluster/group/proposals.ts";
import { growsStore } from "../../../store/users/footprint.ts";
import { commandOf } from "../../../store/operations/table.ts";
import { put } from "../../harness/put_entry.ts";
import type { Result } from "../../../store/result.ts";
import { changeUsers, del, transact } from "../../store/requests.ts";
import { emptyStore } from "../../store/fake_rows.ts";

const DONE: Result = { type: "done" };

class Fixture {
  readonly proposals: Proposals;
  /** The result of each write, by its key. */
  readonly results = new Map<string, string>();

  constructor(options: Partial<ProposalsOptions> = {}) {
    this.proposals = new Proposals({
      wake() {},
      store: () => emptyStore().store,
      msUntil: () => 0,
      origin: 7,
      ...limited({}),
      commandBytesMax: 1000,
      ...options,
    });
  }

  add(key: string, options: { deadlineTick?: number; bytes?: number } = {}) {
    const waiter = {
      caller: ANONYMOUS,
      timeoutMs: null,
      writeId: null,
      settle: (outcome: Result | DkvError) => {
        assert(!this.results.has(key), `${key} has two results`);
        const text = outcome instanceof DkvError ? outcome.code : outcome.type;
        this.results.set(key, text);
      },
    };
    this.proposals.add({
      ...put(key),
      value: new Uint8Array(options.bytes ?? 10),
    }, {
      waiter,
      deadlineTick: options.deadlineTick ?? 100,
    });
  }

  /** Submits the queued proposals and returns their keys. */
  submit(term: number, tick = 0): string[] {
    const next = this.proposals.next(Infinity);
    this.proposals.submitted(next, { term, tick });
    return next.map(({ data }) => keyOf(data));
  }
}

function keyOf(data: Uint8Array): string {
  const { request } = decodeCommand(data);
  assert(request.type === "put");
  return request.key;
}

function assertRefuses(
  run: () => void,
  code: ErrorCode,
  message: RegExp,
): void {
  const error = assertThrows(run, DkvError);
  assertEquals(error.code, code);
  assert(message.test(error.message), error.message);
}

Deno.test("proposals: are submitted in order, at least one at a time, with an origin and increasing ids", () => {
  const fixture = new Fixture();
  for (const key of ["a", "b", "c"]) fixture.add(key);
  const { proposals } = fixture;
  const [first] = proposals.next(1);
  assertEquals(proposals.next(1).length, 1);
  assertEquals(proposals.next(2 * (first?.data.length ?? 0)).length, 2);
  const commands = proposals.next(Infinity).map((proposal) =>
    decodeCommand(proposal.data)
  );
  assertEquals(commands.map(({ origin, id }) => `${origin} ${id}`), [
    "7 1",
    "7 2",
    "7 3",
  ]);
  assertEquals(proposals.queued, 3);
  assertEquals(fixture.submit(1), ["a", "b", "c"]);
  assertEquals(proposals.queued, 0);
  assertEquals(proposals.size, 3);
});

Deno.test("proposals: get one result each, and settledBelow is the id of the oldest pending one", () => {
  const fixture = new Fixture();
  assertEquals(fixture.proposals.settledBelow, 1);
  for (const key of ["a", "b", "c"]) fixture.add(key);
  fixture.submit(1);
  fixture.proposals.settle(2, DONE);
  // The fixture fails if this second result arrives.
  fixture.proposals.settle(2, DONE);
  assertEquals(fixture.proposals.settledBelow, 1);
  fixture.proposals.settle(1, DONE);
  assertEquals(fixture.proposals.settledBelow, 3);
  fixture.proposals.settle(3, DONE);
  assertEquals(fixture.proposals.settledBelow, 4);
  fixture.proposals.expire(100);
  fixture.proposals.close();
});

Deno.test("proposals: an entry of a later term queues earlier ones again, in front", () => {
  const fixture = new Fixture();
  for (const key of ["a", "b"]) fixture.add(key);
  fixture.submit(2);
  fixture.add("c");
  fixture.submit(3);
  fixture.add("d");
  fixture.proposals.settle(1, DONE);
  // An entry of term 2 does not exclude others of that term.
  fixture.proposals.requeueBefore(2);
  assertEquals(fixture.proposals.queued, 1);
  fixture.proposals.requeueBefore(3);
  assertEquals(fixture.submit(3), ["b", "d"]);
});

Deno.test("proposals: only old ones without a response are sent again", () => {
  const fixture = new Fixture();
  fixture.add("old");
  fixture.submit(2, 1);
  fixture.add("new");
  fixture.submit(2, 9);
  fixture.add("other term");
  fixture.submit(1, 1);
  const again = (bytesMax: number) =>
    fixture.proposals.overdue(2, { before: 9, bytesMax })
      .map(({ data }) => keyOf(data));
  assertEquals(again(Infinity), ["old"]);
  assertEquals(again(1), ["old"]);
  fixture.proposals.settle(1, DONE);
  assertEquals(again(Infinity), []);
});

Deno.test("proposals: are limited in number and size", () => {
  const few = new Fixture(limited({ proposalsMax: 2 }));
  few.add("a");
  few.add("b");
  assertRefuses(() => few.add("c"), "OVERLOADED", /2, at most 2/);
  few.submit(1);
  few.proposals.settle(1, DONE);
  few.add("c");

  const small = new Fixture(limited({ bytesMax: 700 }));
  small.add("a", { bytes: 600 });
  assertRefuses(() => small.add("b", { bytes: 200 }), "OVERLOADED", /700/);
  assertRefuses(
    () => small.add("b", { bytes: 1000 }),
    "REQUEST_TOO_LARGE",
    /at most 1000/,
  );
  small.proposals.expire(100);
  small.add("b", { bytes: 600 });
});

Deno.test("proposals: a snapshot ends the submitted proposals, and closing ends all", () => {
  const fixture = new Fixture();
  fixture.add("a");
  fixture.submit(1);
  fixture.add("b");
  fixture.proposals.settleSubmittedUnknown();
  assertEquals([...fixture.results], [["a", "OUTCOME_UNKNOWN"]]);
  assertEquals(fixture.submit(2), ["b"]);
  fixture.add("c");
  fixture.proposals.close();
  assertEquals(fixture.results.get("b"), "OUTCOME_UNKNOWN");
  assertEquals(fixture.results.get("c"), "SHUTTING_DOWN");
  assertEquals([fixture.proposals.size, fixture.proposals.queued], [0, 0]);
});

function catalogue(change: CatalogueChange): Request {
  return { type: "changeCatalogue", change };
}

Deno.test("proposals: a full disk refuses only writes that need space", () => {
  const range = { start: "a", end: null };
  const grows: [Request, boolean][] = [
    [put("a"), true],
    [{ type: "transact", compares: [], then: [], else: [put("a")] }, true],
    [transact(del("a")), false],
    [{ type: "grant", lease: 0n, ttlMs: 1000 }, true],
    [{ type: "delete", range, returnPrevious: false }, false],
    [{ type: "revoke", lease: 1n }, false],
    [{ type: "keepAlive", lease: 1n }, false],
    [{ type: "compact", revision: 1, raise: false }, false],
    [{ type: "identify", clusterId: "x" }, false],
    [changeUsers({ type: "addRole", role: "r" }), true],
    [changeUsers({ type: "grantRole", user: "u", role: "r" }), true],
    [changeUsers({ type: "deleteRole", role: "r" }), false],
    [changeUsers({ type: "revokeRole", user: "u", role: "r" }), false],
    [
      catalogue({
        type: "createDatabase",
        name: "d",
        isSharded: false,
        replicas: 1,
        shards: [{ hosts: ["n1"] }],
        quota: { bytes: 0, keys: 0, requestsPerSecond: 0 },
      }),
      true,
    ],
    [catalogue({ type: "deleteDatabase", name: "d" }), false],
    [
      catalogue({ type: "placeGroup", group: "g1", hosts: ["n1"], epoch: 1 }),
      false,
    ],
  ];
  for (const [request, expected] of grows) {
    assertEquals(
      growsStore(commandOf(request).footprint(request)),
      expected,
      request.type,
    );
  }
});

Deno.test("Proposals: the shards of a database share its limits", () => {
  for (const limit of [{ proposalsMax: 1 }, { bytesMax: 150 }]) {
    const options = limited(limit);
    const [first, second] = [new Fixture(options), new Fixture(options)];
    first.add("a", { bytes: 100 });
    const add = () => second.add("b", { bytes: 100 });
    assertThrows(add, DkvError, "Too many");
    first.proposals.close();
    add();
  }
});

function limited({ proposalsMax = 100, bytesMax = 10_000 }) {
  const proposals = new Budget(proposalsMax);
  return { budgets: { proposals, proposalBytes: new Budget(bytesMax) } };
}

Deno.test("proposals: reusing buffers changes neither a forwarded command nor one that is submitted again", () => {
  const fixture = new Fixture({
    commandBytesMax: Infinity,
    ...limited({ bytesMax: 1e6 }),
  });
  const { proposals } = fixture;
  const large = { bytes: 100_000 };
  fixture.add("a", large);
  const forwarded = proposals.next(1)[0]!.data;
  fixture.submit(1);
  proposals.requeueBefore(2);
  fixture.add("b");
  fixture.add("c", large);
  const own = proposals.next(Infinity);
  shareWithEntry(own, encodeCommandBatch(1, own.map(({ data }) => data)));
  fixture.submit(2);
  for (const key of ["d", "e"]) fixture.add(key, large);
  proposals.requeueBefore(3);
  assertEquals(keyOf(forwarded), "a");
  assertEquals(fixture.submit(3), ["a", "b", "c", "d", "e"]);
});
