/**
 * The requests and responses of all clients in a run, and their checks: exactly against the
 * committed log, and for linearizability from the clients' point of view alone ({@linkcode check}).
 *
 * @module
 */

import type { Request } from "../../store/command.ts";
import type {
  Entry,
  Operation as StoreOperation,
  QueryRequest,
  Range,
  WriteId,
} from "../../proto/generated/kvstore.ts";
import type { Result } from "../../store/result.ts";
import { checkCounts } from "./denokv_writes.ts";
import { isSameEntry, show, textOf } from "./checks/states.ts";
import {
  check,
  type Operation as Placed,
  REGISTER,
  type RegisterInput,
  type RegisterOutput,
} from "./linearizable.ts";
import type { Applied, Oracle } from "./oracle.ts";
import type { Answer } from "../store/indexes/index_model.ts";
import { following, must, Violation } from "./violation.ts";
import { deadlineOf } from "../../proto/formats/deadline.ts";

/** A read that needs no log entry. */
export interface Query {
  readonly range: Range;
  /** 0 for the current revision. */
  readonly revision: number;
  /** False to read the local state of the node. */
  readonly isLinearizable: boolean;
  /** Set for the query of an index. `range` then has the keys that the index covers. */
  readonly ofIndex?: QueryRequest;
}

/** The response to a query. */
export interface QueryResponse {
  readonly entries: readonly Entry[];
  /** The revision of the state that was read. */
  readonly revision: number;
  /** The read must not show the keys whose TTL has ended by this Unix time; 0 if it shows all. */
  readonly hiddenUntilMs: number;
  /** The response to the query of an index. `entries` is then empty. */
  readonly answer?: Answer;
}

/** One operation of one client. */
export interface Operation {
  readonly client: string;
  readonly request: Request | null;
  readonly query: Query | null;
  readonly writeId: WriteId | null;
  /** Increases with every call and return of the run. */
  readonly call: number;
  /** The highest revision acknowledged to any client before the call. */
  readonly minRevision: number;
  outcome: "open" | "ok" | "failed" | "unknown";
  return: number;
  result: Result | null;
  response: QueryResponse | null;
}

/** All operations of a run. */
export class History {
  readonly operations: Operation[] = [];
  readonly counts = { ok: 0, failed: 0, unknown: 0 };
  readonly #oracle: Oracle;
  #stamp = 0;
  #acknowledgedRevision = 0;

  constructor(oracle: Oracle) {
    this.#oracle = oracle;
  }

  /** Records a call. */
  begin(
    called: Pick<
      Operation,
      "client" | "request" | "query" | "writeId"
    >,
  ): Operation {
    const operation: Operation = {
      ...called,
      call: ++this.#stamp,
      minRevision: this.#acknowledgedRevision,
      outcome: "open",
      return: Infinity,
      result: null,
      response: null,
    };
    this.operations.push(operation);
    return operation;
  }

  /** Records a response and compares it with the committed log. */
  succeeded(
    operation: Operation,
    { result = null, response = null }: {
      result?: Result | null;
      response?: QueryResponse | null;
    },
  ): void {
    operation.outcome = "ok";
    operation.return = ++this.#stamp;
    operation.result = result;
    operation.response = response;
    this.counts.ok++;
    if (response !== null) this.#checkResponse(operation, response);
    if (result !== null) this.#checkResult(operation, result);
  }

  /**
   * Records that there is no response. The outcome is "unknown" if the operation may still take
   * effect.
   */
  gaveUp(operation: Operation, outcome: "failed" | "unknown"): void {
    operation.outcome = outcome;
    this.counts[outcome]++;
    if (outcome === "failed") operation.return = ++this.#stamp;
  }

  /** Runs the checks at the end of a run. */
  finish(): void {
    this.#checkFailed();
    this.#checkRegisters();
    this.#checkCounter();
    checkCounts(this.operations, this.#oracle);
  }

  #checkResponse(
    operation: Operation,
    { entries, revision, hiddenUntilMs, answer }: QueryResponse,
  ): void {
    const { query, minRevision, client } = operation;
    const { range, isLinearizable } = query!;
    if (isLinearizable) {
      must(
        revision >= minRevision,
        "no stale read",
        () =>
          `${client} reads at revision ${revision}, but ${minRevision} was already acknowledged`,
      );
      this.#acknowledged(revision);
    }
    const at = query!.revision || revision;
    if (answer !== undefined) {
      const read = { answer, revision: at, hiddenUntilMs };
      return following(
        "queries return what a scan finds",
        client,
        () => this.#oracle.indexes!.checkAnswer(query!.ofIndex!, read),
      );
    }
    const expected = [...this.#oracle.model.revisions[at]!.values()]
      .filter(({ key }) =>
        key >= range.start && (range.end === null || key < range.end)
      )
      .filter(({ lease }) => deadlineOf(lease) > hiddenUntilMs)
      .sort((a, b) => a.key < b.key ? -1 : 1);
    must(
      entries.length === expected.length &&
        entries.every((entry, i) => isSameEntry(entry, expected[i]!)),
      "reads return what was written",
      () =>
        `${client} reads ${
          entries.map(show).join(", ")
        } at revision ${at}, expected ${expected.map(show).join(", ")}`,
    );
  }

  #checkResult(operation: Operation, result: Result): void {
    const { client, writeId, request, minRevision } = operation;
    if (request?.type === "atomicWrite" && result.type === "atomicWrite") {
      must(
        result.revision >= minRevision,
        "writes in real-time order",
        () => `${client} atomic write got revision ${result.revision}`,
      );
      this.#acknowledged(result.revision);
    }
    if (writeId === null) return;
    const applied = this.#oracle.writes.get(nameOf(writeId));
    must(
      applied !== undefined && isSameResult(applied, result),
      "results match the model",
      () =>
        `${nameOf(writeId)} ${request?.type} got ${text(result)}, expected ${
          text(applied?.result)
        }`,
    );
    if (!("revision" in result)) return;
    must(
      applied.isRevision
        ? result.revision > minRevision
        : result.revision >= minRevision,
      "writes in real-time order",
      () =>
        `${client} ${request?.type} got revision ${result.revision}, but ${minRevision} was ` +
        "already acknowledged",
    );
    this.#acknowledged(result.revision);
  }

  #acknowledged(revision: number): void {
    this.#acknowledgedRevision = Math.max(this.#acknowledgedRevision, revision);
  }

  /** Operations that failed for certain must have no effect. */
  #checkFailed(): void {
    for (const { outcome, writeId, request } of this.operations) {
      if (outcome !== "failed" || writeId === null) continue;
      const applied = this.#oracle.writes.get(nameOf(writeId));
      must(
        !applied?.isChange,
        "failed writes have no effect",
        () =>
          `${nameOf(writeId)} ${request?.type} failed, but took ` +
          `effect at index ${applied?.index}`,
      );
    }
  }

  /** Each increment of the counter must happen exactly once and in real-time order. */
  #checkCounter(): void {
    const additions = this.operations.filter(isAddition);
    const counted = additions.flatMap((operation) => {
      const [first] = operation.result?.type === "transact"
        ? operation.result.results
        : [];
      return first?.type === "modify"
        ? [{ ...operation, count: Number(textOf(first.value)) }]
        : [];
    });
    counted.sort((a, b) => a.count - b.count);
    let lastCall = 0;
    let last = 0;
    for (const { client, call, return: end, count } of counted) {
      must(
        count > last && end > lastCall,
        "counted once",
        () =>
          `${client} got ${count} between ${call} and ${end}, after ${last} in a call that began ` +
          `at ${lastCall}`,
      );
      lastCall = Math.max(lastCall, call);
      last = count;
    }
    must(
      counted.length <= last && last <= additions.length,
      "counted once",
      () =>
        `${additions.length} increments, ${counted.length} of them acknowledged, resulted in ${last}`,
    );
  }

  /** Checks each key for linearizability, from the clients' point of view alone. */
  #checkRegisters(): void {
    const registers = this.operations.flatMap(registersOf);
    for (const [key, part] of Map.groupBy(registers, ({ key }) => key)) {
      // Usually, this is enough, and it saves nearly all of the time: operations with an unknown
      // outcome can be placed at the end, so a valid order without them proves one with them.
      if (check(REGISTER, withoutUnseen(part)).type === "ok") continue;
      const verdict = check(REGISTER, part);
      if (verdict.type === "ok") continue;
      const reason = verdict.type === "timeout"
        ? `undecided after ${verdict.steps} steps`
        : `no place for ${JSON.stringify(verdict.stuck)} after ` +
          JSON.stringify(verdict.order.slice(-5));
      throw new Violation("linearizable", `key ${key}: ${reason}`);
    }
  }
}

/** Leaves out operations with an unknown outcome whose value no other operation has seen. */
function withoutUnseen(
  operations: readonly Placed<RegisterInput, RegisterOutput>[],
): Placed<RegisterInput, RegisterOutput>[] {
  const seen = new Set<string>();
  for (const { input, output } of operations) {
    if (output?.type === "value") seen.add(output.value);
    if (input.type === "compareAndSet") seen.add(input.expected);
  }
  return operations.filter(({ input, return: end }) =>
    end !== Infinity || (input.type !== "read" && seen.has(input.value))
  );
}

function nameOf({ client, sequence }: WriteId): string {
  return `${client}/${sequence}`;
}

/** The key that clients only increment, in the first step of a transaction. */
export const COUNTER = "n";

/** True for an increment of the counter that may have taken effect. */
function isAddition({ request, result, outcome }: Operation): boolean {
  const [step] = request?.type === "transact" ? request.then : [];
  return step?.type === "modify" && step.key === COUNTER &&
    outcome !== "failed" && result?.type !== "error";
}

/**
 * The prefix of the keys that are checked as registers. Other keys can disappear when a lease
 * expires.
 */
const REGISTER_PREFIX = "k";

/** A read or a write of a single key. */
type Access = { key: string; input: RegisterInput; output: RegisterOutput };

/** The reads and writes of registers that an operation consists of. */
function registersOf(operation: Operation) {
  const { call, request, outcome } = operation;
  if (outcome === "failed") return [];
  const end = outcome === "ok" ? operation.return : Infinity;
  return (request === null ? readsOf(operation) : writesOf(operation, request))
    .filter(({ key }) => key.startsWith(REGISTER_PREFIX))
    .map((access) => ({ ...access, call, return: end }));
}

function readsOf({ query, response }: Operation): Access[] {
  const { range: { start: key, end }, isLinearizable, revision } = query!;
  const isNewest = isLinearizable && revision === 0;
  if (response === null || !isNewest || end !== key + "\0") return [];
  const value = textOf(response.entries[0]?.value ?? new Uint8Array(0));
  return [{ key, input: { type: "read" }, output: { type: "value", value } }];
}

function writesOf({ result, outcome }: Operation, request: Request): Access[] {
  if (result?.type === "error") return [];
  const output = outcome === "ok" ? { type: "written" } as const : null;
  if (request.type !== "transact") return writeOf(request, output);
  const { compares: [compare], then } = request;
  if (compare === undefined) return then.flatMap((one) => writeOf(one, output));
  if (compare.value === undefined) return [];
  const expected = textOf(compare.value);
  const value = then[0]?.type === "put" ? textOf(then[0].value) : "";
  return [{
    key: compare.key,
    input: { type: "compareAndSet", expected, value },
    output: result?.type === "transact"
      ? { type: "compared", succeeded: result.succeeded }
      : null,
  }];
}

function writeOf(
  write: Request | StoreOperation,
  output: RegisterOutput,
): Access[] {
  if (write.type !== "put" && write.type !== "delete") return [];
  const [key, value] = write.type === "put"
    ? [write.key, textOf(write.value)]
    : [write.key ?? write.range!.start, ""];
  return [{ key, input: { type: "write", value }, output }];
}

/** Compares results without the entries in them, because the response to a retry may omit them. */
export function isSameResult(
  { result: expected }: Applied,
  result: Result,
): boolean {
  if (expected.type !== result.type) return false;
  if (result.type === "error" && expected.type === "error") {
    return result.code === expected.code;
  }
  if ("revision" in result && "revision" in expected) {
    if (result.revision !== expected.revision) return false;
  }
  if (result.type === "put" && expected.type === "put") {
    return result.version === expected.version;
  }
  if (result.type === "delete" && expected.type === "delete") {
    return result.deleted === expected.deleted &&
      text(result.batch) === text(expected.batch);
  }
  if (result.type === "transact" && expected.type === "transact") {
    return result.succeeded === expected.succeeded &&
      text(result.results) === text(expected.results);
  }
  return true;
}

/** A value as canonical text, with sorted names. */
function text(value: unknown): string {
  if (value instanceof Uint8Array) return JSON.stringify(textOf(value));
  if (Array.isArray(value)) return `[${value.map(text).join(",")}]`;
  if (typeof value !== "object" || value === null) return String(value);
  const parts = Object.entries(value).sort(([a], [b]) => a < b ? -1 : 1);
  return `{${parts.map(([name, part]) => `${name}:${text(part)}`).join(",")}}`;
}
