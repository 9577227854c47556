/**
 * Checks whether a history of one object is linearizable: whether each operation can be placed at a
 * moment between its call and its return, so that all results match a sequential execution.
 * The algorithm is Wing and Gong's, with Lowe's cache, after `checker.go` of
 * https://github.com/anishathalye/porcupine.
 *
 * ```text
 *   w1 |----put 1----|                     one valid order: w1, r1, w2, r2
 *   w2        |-----------put 2---------|
 *   r1               |-get 1-|
 *   r2                          |-get 2-|
 * ```
 *
 * A history of independent objects, for instance of keys, is linearizable exactly if the history of
 * each object is. {@linkcode checkParts} uses that, because the search time grows exponentially.
 *
 * An operation with an unknown outcome must return at `Infinity`, with an output that `step`
 * accepts in every state. At the end of the order it has no observable effect, which covers the
 * case that it was never applied. The caller leaves out reads with an unknown outcome.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";

/** One operation on the object. */
export interface Operation<Input, Output> {
  /** The time of the call. All times must come from one clock. */
  readonly call: number;
  /** The time of the return, at least `call`; `Infinity` if there was no response. */
  readonly return: number;
  readonly input: Input;
  readonly output: Output;
}

/** The sequential behavior of the object. States are compared by value. */
export interface Specification<Input, Output> {
  readonly initial: string;
  /** The state after the operation; null if this output is impossible in this state. */
  step(state: string, input: Input, output: Output): string | null;
}

/** The result of a check. */
export type Verdict<Input, Output> =
  | { readonly type: "ok"; readonly steps: number }
  | {
    readonly type: "illegal";
    /** The longest valid order found. */
    readonly order: readonly Operation<Input, Output>[];
    /** The first operation to return that had no place in that order. */
    readonly stuck: Operation<Input, Output>;
  }
  /** Undecided within the allowed steps, so the check has not passed. */
  | { readonly type: "timeout"; readonly steps: number };

/** A call or a return, in the linked list of operations not placed yet. */
interface Node {
  readonly at: number;
  /** The operation's position in the history. */
  readonly id: number;
  /** The return that belongs to a call; null for a return. */
  readonly match: Node | null;
  previous: Node | null;
  next: Node | null;
}

/** Checks the history of one object. Gives up after `stepsMax` steps. */
export function check<Input, Output>(
  specification: Specification<Input, Output>,
  operations: readonly Operation<Input, Output>[],
  stepsMax = 5_000_000,
): Verdict<Input, Output> {
  return new Search(specification, operations).run(stepsMax);
}

/**
 * Checks a history of independent objects. Returns the first verdict other than "ok", with its
 * part.
 */
export function checkParts<Input, Output>(
  specification: Specification<Input, Output>,
  operations: readonly Operation<Input, Output>[],
  options: {
    partOf: (operation: Operation<Input, Output>) => string;
    stepsMax?: number;
  },
): { part: string; verdict: Verdict<Input, Output> } {
  const parts = Map.groupBy(operations, options.partOf);
  let steps = 0;
  for (const [part, own] of parts) {
    const verdict = check(specification, own, options.stepsMax);
    if (verdict.type !== "ok") return { part, verdict };
    steps += verdict.steps;
  }
  return { part: "", verdict: { type: "ok", steps } };
}

class Search<Input, Output> {
  readonly #specification: Specification<Input, Output>;
  readonly #operations: readonly Operation<Input, Output>[];
  readonly #head: Node = {
    at: -Infinity,
    id: -1,
    match: null,
    previous: null,
    next: null,
  };
  /** The set of operations placed so far, as bits. */
  readonly #placed: Uint32Array;
  #placedHash = 0;
  /** The placed operations in order, each with the state before it. */
  readonly #stack: { node: Node; state: string }[] = [];
  /** The combinations of placed operations and resulting state that were tried. */
  readonly #tried = new Map<string, Uint32Array[]>();
  #state: string;
  #longest: number[] = [];
  #stuck = 0;

  constructor(
    specification: Specification<Input, Output>,
    operations: readonly Operation<Input, Output>[],
  ) {
    this.#specification = specification;
    this.#operations = operations;
    this.#placed = new Uint32Array(Math.ceil(operations.length / 32));
    this.#state = specification.initial;
    const nodes = operations.flatMap((operation, id): Node[] => {
      assert(
        operation.call <= operation.return,
        `An operation returns at ${operation.return}, before its call at ${operation.call}`,
      );
      const links = { previous: null, next: null };
      const end = { at: operation.return, id, match: null, ...links };
      return [{ at: operation.call, id, match: end, ...links }, end];
    });
    // Intervals are closed, so calls come first at equal times.
    nodes.sort((a, b) => {
      if (a.at !== b.at) return a.at < b.at ? -1 : 1;
      return Number(a.match === null) - Number(b.match === null);
    });
    let last = this.#head;
    for (const node of nodes) {
      last.next = node;
      node.previous = last;
      last = node;
    }
  }

  run(stepsMax: number): Verdict<Input, Output> {
    let node = this.#head.next;
    let steps = 0;
    while (this.#head.next !== null) {
      steps++;
      if (steps > stepsMax) return { type: "timeout", steps };
      assert(node !== null, "The search ran over the end of the history");
      if (node.match !== null) {
        node = this.#place(node) ? this.#head.next : node.next;
        continue;
      }
      // This operation has returned without being placed, so backtrack.
      this.#note(node.id);
      const last = this.#stack.pop();
      if (last === undefined) return this.#illegal();
      this.#unplace(last);
      node = last.node.next;
    }
    return { type: "ok", steps };
  }

  /**
   * Places the operation next. Returns false if its output is impossible or the combination was
   * tried before.
   */
  #place(call: Node): boolean {
    const { input, output } = this.#operations[call.id]!;
    const state = this.#specification.step(this.#state, input, output);
    if (state === null) return false;
    this.#flip(call.id);
    if (!this.#isNew(state)) {
      this.#flip(call.id);
      return false;
    }
    this.#stack.push({ node: call, state: this.#state });
    this.#state = state;
    unlink(call);
    unlink(call.match!);
    return true;
  }

  #unplace({ node, state }: { node: Node; state: string }): void {
    this.#state = state;
    this.#flip(node.id);
    relink(node.match!);
    relink(node);
  }

  #flip(id: number): void {
    this.#placed[id >>> 5]! ^= 1 << (id & 31);
    this.#placedHash ^= Math.imul(id + 1, 0x9e3779b1) ^
      Math.imul(id + 77, 0x85ebca6b) >>> 13;
  }

  /**
   * Adds the current set of placed operations with a state; returns false if it was tried before.
   */
  #isNew(state: string): boolean {
    const name = `${this.#placedHash} ${state}`;
    const tried = this.#tried.get(name);
    if (tried === undefined) {
      this.#tried.set(name, [this.#placed.slice()]);
      return true;
    }
    if (tried.some((bits) => isEqual(bits, this.#placed))) return false;
    tried.push(this.#placed.slice());
    return true;
  }

  #note(stuck: number): void {
    if (this.#stack.length < this.#longest.length) return;
    this.#longest = this.#stack.map(({ node }) => node.id);
    this.#stuck = stuck;
  }

  #illegal(): Verdict<Input, Output> {
    return {
      type: "illegal",
      order: this.#longest.map((id) => this.#operations[id]!),
      stuck: this.#operations[this.#stuck]!,
    };
  }
}

function unlink(node: Node): void {
  node.previous!.next = node.next;
  if (node.next !== null) node.next.previous = node.previous;
}

function relink(node: Node): void {
  node.previous!.next = node;
  if (node.next !== null) node.next.previous = node;
}

function isEqual(a: Uint32Array, b: Uint32Array): boolean {
  return a.every((word, i) => word === b[i]);
}

/** An operation on one key. The value "" means that the key doesn't exist. */
export type RegisterInput =
  | { readonly type: "read" }
  | { readonly type: "write"; readonly value: string }
  | {
    readonly type: "compareAndSet";
    readonly expected: string;
    readonly value: string;
  };

/** The result; null if unknown, in which case the operation returns at `Infinity`. */
export type RegisterOutput =
  | { readonly type: "value"; readonly value: string }
  | { readonly type: "written" }
  | { readonly type: "compared"; readonly succeeded: boolean }
  | null;

/** A key that can be read, written, deleted and compared. */
export const REGISTER: Specification<RegisterInput, RegisterOutput> = {
  initial: "",
  step(state, input, output) {
    switch (input.type) {
      case "read":
        return output?.type === "value" && output.value === state
          ? state
          : null;
      case "write":
        // The write may have returned the previous value.
        if (output?.type === "value" && output.value !== state) return null;
        return input.value;
      case "compareAndSet": {
        const holds = state === input.expected;
        if (output?.type === "compared" && output.succeeded !== holds) {
          return null;
        }
        return holds ? input.value : state;
      }
    }
  },
};
