import { assert, assertEquals } from "@std/assert";
import {
  check,
  checkParts,
  type Operation,
  REGISTER,
  type RegisterInput,
  type RegisterOutput,
  type Specification,
} from "./linearizable.ts";
import { Random } from "./random.ts";

type Op = Operation<RegisterInput, RegisterOutput>;

function read(call: number, end: number, value: string): Op {
  const output = { type: "value", value } as const;
  return { call, return: end, input: { type: "read" }, output };
}

function write(call: number, end: number, value: string): Op {
  const output = end === Infinity ? null : { type: "written" } as const;
  return { call, return: end, input: { type: "write", value }, output };
}

/**
 * Parses a history such as `0-1 write a, 2-? cas a b true, 3-4 read a`. `?` stands for an unknown
 * outcome, and a missing value for a missing key. `swap a b` writes b and returns the previous
 * value a.
 */
function parse(text: string): Op[] {
  return text.split(", ").filter(Boolean).map((operation) => {
    const [times = "", type, value = "", next = "", result] = operation.split(
      " ",
    );
    const [call = 0, end = 0] = times.replace("?", "Infinity").split("-").map(
      Number,
    );
    if (type === "read") return read(call, end, value);
    if (type === "write") return write(call, end, value);
    if (type === "swap") {
      return { ...write(call, end, next), output: { type: "value", value } };
    }
    const output = end === Infinity
      ? null
      : { type: "compared", succeeded: result === "true" } as const;
    const input = {
      type: "compareAndSet",
      expected: value,
      value: next,
    } as const;
    return { call, return: end, input, output };
  });
}

Deno.test("linearizable: accepts histories that have a valid order", () => {
  for (
    const text of [
      "",
      "0-1 write a, 2-3 read a",
      "0-10 write a, 1-2 read, 3-4 read a",
      "0-5 write a, 5-6 read", // A call at the moment of a return is concurrent with it.
      "0-10 write a, 0-10 write b, 11-12 read a",
      "0-? write a, 1-2 read, 3-4 write b, 5-6 read b, 7-8 read a", // It took effect late,
      "0-? write a, 3-4 write b, 5-6 read b", // or never.
      "0-1 write a, 2-9 cas a b true, 2-9 cas a c false, 10-11 read b",
      "0-1 write a, 2-? cas a b, 3-4 read a, 5-6 read b",
      "0-1 write a, 2-3 swap a b",
    ]
  ) assertEquals(check(REGISTER, parse(text)).type, "ok", text);
});

Deno.test("linearizable: refuses other histories, and names an operation without a place", () => {
  for (
    const text of [
      "0-1 write a, 2-3 write b, 4-5 read a", // A stale read.
      "0-1 write a, 2-3 read", // A lost write.
      "0-1 read x",
      "0-10 write a, 0-10 write b, 11-12 read a, 13-14 read b",
      "0-10 write a, 1-2 read a, 3-4 read",
      "0-1 write a, 2-9 cas a b true, 2-9 cas a c true", // Split brain.
      "0-1 write a, 2-3 write b, 2-3 write c, 4-5 read b, 6-7 read c",
      "0-? write a, 1-2 read a, 3-4 read", // The write took effect and was undone,
      "0-1 read a, 2-? write a", // or took effect before its call.
      "0-1 write a, 2-3 cas a b false",
      "0-1 write a, 2-3 swap x b",
    ]
  ) {
    const history = parse(text);
    const verdict = check(REGISTER, history);
    assert(verdict.type === "illegal", text);
    assert(history.includes(verdict.stuck));
    assert(!verdict.order.includes(verdict.stuck));
  }
});

/** A counter that returns its revision, which must never decrease. */
const REVISION: Specification<"write" | "read", number> = {
  initial: "0",
  step(state, input, output) {
    const next = Number(state) + (input === "write" ? 1 : 0);
    return output === next ? String(next) : null;
  },
};

Deno.test("linearizable: refuses a revision that decreases", () => {
  const history = [
    { call: 0, return: 1, input: "write", output: 1 },
    { call: 2, return: 3, input: "write", output: 2 },
    { call: 4, return: 5, input: "read", output: 2 },
    { call: 6, return: 7, input: "read", output: 1 },
  ] as const;
  assertEquals(check(REVISION, history.slice(0, 3)).type, "ok");
  const verdict = check(REVISION, history);
  assert(verdict.type === "illegal");
  assertEquals(verdict.stuck, history[3]);
});

Deno.test("linearizable: parts are checked separately", () => {
  const left = [write(0, 1, "a"), read(2, 3, "a")];
  const right = [write(0, 1, "b"), read(2, 3, "")];
  const partOf = (operation: Op) => left.includes(operation) ? "left" : "right";
  assertEquals(checkParts(REGISTER, left, { partOf }).verdict.type, "ok");
  const { part, verdict } = checkParts(REGISTER, [...left, ...right], {
    partOf,
  });
  assertEquals([part, verdict.type], ["right", "illegal"]);
});

Deno.test("linearizable: running out of steps is not a pass", () => {
  const history = Array.from(
    { length: 30 },
    (_, i) => write(i, Infinity, `v${i}`),
  );
  history.push(read(100, 101, "nowhere"));
  assertEquals(check(REGISTER, history, 1000).type, "timeout");
});

Deno.test("linearizable: agrees with a search of all orders", () => {
  const random = new Random(1);
  const counts = { ok: 0, illegal: 0 };
  for (let round = 0; round < 2000; round++) {
    const history = Array.from({ length: random.between(1, 6) }, () => {
      const call = random.below(12);
      const end = call + random.between(0, 6);
      const value = random.pick(["", "a", "b"]);
      const next = `${random.pick(["a", "b"])} ${random.chance(500)}`;
      const kind = random.pick([
        `${end} write`,
        "? write",
        `${end} cas`,
        `${end} read`,
      ]);
      return parse(`${call}-${kind} ${value} ${next}`)[0]!;
    });
    const verdict = check(REGISTER, history).type;
    assert(verdict !== "timeout");
    counts[verdict]++;
    assertEquals(verdict === "ok", hasOrder(history, ""), `round ${round}`);
  }
  assert(counts.ok > 200 && counts.illegal > 200, JSON.stringify(counts));
});

/** Tries every order. */
function hasOrder(rest: readonly Op[], state: string): boolean {
  if (rest.length === 0) return true;
  return rest.some((first) => {
    if (rest.some((other) => other.return < first.call)) return false;
    const next = REGISTER.step(state, first.input, first.output);
    return next !== null && hasOrder(rest.filter((op) => op !== first), next);
  });
}
