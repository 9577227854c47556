import { assertEquals } from "@std/assert";
import type { PutOperation, Request } from "../../store/command.ts";
import { EMPTY_STATE, type Result, Store } from "../../store.ts";
import { deadlineOf } from "../../proto/formats/deadline.ts";
import { FakeRows, TEST_LIMITS } from "./fake_rows.ts";
import { applyEntry, atomic, transact } from "./requests.ts";

/** A store that is loaded again from its rows before each command. */
class TestStore {
  readonly #rows = new FakeRows();
  #store = this.#load(EMPTY_STATE);

  #load(state: Store["state"]): Store {
    return Store.load(this.#rows, state, TEST_LIMITS);
  }

  /** Applies one command at a time, and returns its result. */
  do(timeMs: number, request: Request): Result {
    const store = this.#store = this.#load(this.#store.state);
    return applyEntry(store, [request], timeMs).results[0]!.result;
  }

  /** The keys that exist after expiry at a time, with their remaining time. */
  left(timeMs: number): Record<string, number | null> {
    this.do(timeMs, transact());
    const store = this.#store;
    const all = { start: "", end: null };
    const keys = store.list(all, {
      revision: 0,
      limit: 0,
      keysOnly: true,
      reverse: false,
      bytesMax: Infinity,
    }).entries;
    const left = keys.map(({ key, lease }) => [
      key,
      lease === 0n ? null : deadlineOf(lease) - timeMs,
    ]);
    return Object.fromEntries(left) as Record<string, number | null>;
  }
}

function put(key: string, options: Partial<PutOperation> = {}): PutOperation {
  const value = new TextEncoder().encode("v");
  const put = { type: "put", key, value, lease: 0n } as const;
  return { ...put, returnPrevious: false, ...options };
}

Deno.test("leases: a key with a TTL expires unless it is written again", () => {
  const test = new TestStore();
  for (const key of ["a", "b", "c", "d"]) {
    test.do(100, put(key, { ttlMs: 50 }));
  }
  test.do(120, put("b", { ttlMs: 50 }));
  test.do(120, put("c"));
  test.do(120, {
    type: "delete",
    range: { start: "d", end: "e" },
    returnPrevious: false,
  });
  assertEquals(test.left(149), { a: 1, b: 21, c: null });
  assertEquals(test.left(150), { b: 20, c: null });
  assertEquals(test.left(170), { c: null });
});

Deno.test("leases: a counter with a TTL expires that long after the first addition", () => {
  const test = new TestStore();
  test.do(0, transact(atomic("n", "1", { ttlMs: 50 })));
  test.do(40, transact(atomic("n", "1", { ttlMs: 50 })));
  test.do(40, transact(atomic("n", "1")));
  assertEquals(test.left(40), { n: 10 });
  assertEquals(test.left(50), {});
  test.do(60, transact(atomic("n", "1")));
  test.do(70, transact(atomic("n", "1", { ttlMs: 50 })));
  assertEquals(test.left(70), { n: 50 }, "it had no TTL");
  test.do(80, transact(atomic("n", "1", { ttlMs: 50, lease: 0n })));
  assertEquals(test.left(80), { n: 50 }, "the TTL is replaced");
  test.do(90, transact(atomic("n", "1", { lease: 0n })));
  assertEquals(test.left(200), { n: null });
});

Deno.test("leases: a failed transaction or an invalid TTL writes no key", () => {
  const test = new TestStore();
  test.do(0, put("text"));
  const result = test.do(
    0,
    transact(put("a", { ttlMs: 50 }), atomic("text", "1")),
  );
  assertEquals(result.type === "error" && result.code, "VALUE_INVALID");
  for (const ttlMs of [0, -1, 0.5, Number.MAX_SAFE_INTEGER]) {
    const result = test.do(1, put("a", { ttlMs }));
    assertEquals(result.type === "error" && result.code, "LEASE_INVALID");
  }
  assertEquals(test.left(0), { text: null });
});
