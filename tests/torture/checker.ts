/**
 * Checks the records of a torture round for consistency violations. It is a pure function, so that
 * recorded rounds can be checked again.
 *
 * ```text
 *   records of a database ─▶ readRound ─▶ Round ─▶ checkRound ─▶ violations, counts, steps
 * ```
 *
 * {@linkcode checkRecords} does that for each database of a round.
 *
 * Each node reports the history of all changes up to a last write. The history shows whether a
 * write with an unknown outcome took effect. This keeps the search for a valid order of all
 * operations small.
 *
 * @module
 */

import { assert } from "../../base/errors.ts";
import {
  checkParts,
  type Operation as Placed,
  REGISTER,
  type RegisterInput,
  type RegisterOutput,
  type Verdict,
} from "../sim/linearizable.ts";
import { BANK, type BankRequest, type BankResponse } from "./bank.ts";
import {
  ACCOUNTS,
  balanceOf,
  COUNTERS,
  END,
  type Event,
  FIRST_BALANCE,
  type Outcome,
  REGISTERS,
  type Request,
  ROOT,
  type TortureRecord,
  workerOf,
  writesOf,
} from "./record.ts";

export interface Operation {
  readonly op: string;
  readonly request: Request;
  readonly call: number;
  /** `Infinity` if there was no response. */
  return: number;
  /** Null if the client was killed before the response. */
  outcome: Outcome | null;
}

export interface Watch {
  readonly watch: string;
  readonly prefix: string;
  readonly from: number;
  readonly events: Event[];
  /** The error with which it ended, if any. */
  error: string | null;
}

/** The records of a round, grouped. */
export interface Round {
  readonly operations: Map<string, Operation>;
  readonly watches: Map<string, Watch>;
  /** The history of each node. */
  readonly histories: Map<string, Event[]>;
  readonly finals: Extract<TortureRecord, { t: "final" }>[];
  /** The names of killed workers. */
  readonly killed: Set<string>;
}

export interface Violation {
  readonly check: string;
  readonly text: string;
  /** Additional lines of output, such as the operations involved. */
  readonly details: readonly string[];
}

/** The result of {@linkcode checkRound}. */
export interface CheckResult {
  readonly violations: readonly Violation[];
  readonly counts: {
    readonly ok: number;
    readonly failed: number;
    readonly unknown: number;
  };
  /** The number of steps of the search for a valid order. */
  readonly steps: number;
  readonly events: number;
}

/** Errors that no fault can cause, and that therefore show a bug. */
const IMPOSSIBLE_CODES: ReadonlySet<string> = new Set([
  "KEY_EMPTY",
  "KEY_TOO_LARGE",
  "VALUE_TOO_LARGE",
  "REQUEST_TOO_LARGE",
  "RANGE_INVERTED",
  "REVISION_INVALID",
  "REVISION_FUTURE",
  "REVISION_COMPACTED",
  "TOO_MANY_OPERATIONS",
  "DUPLICATE_KEY",
  "SEQUENCE_STALE",
  "MALFORMED",
  "DATABASE_NOT_FOUND",
  "DATABASE_INVALID",
  "INTERNAL",
  "THROWN",
]);
/** The maximum number of violations that each check reports in detail. */
const SHOWN_MAX = 5;
/** How many operations of a partial order are shown. */
const ORDER_SHOWN = 8;
/** The maximum number of search steps per object. A check that needs more fails. */
const STEPS_MAX = 2_000_000;

/** Checks all databases of a round, and adds the violations found while it was running. */
export function checkRecords(records: readonly TortureRecord[]): CheckResult {
  const violations: Violation[] = [];
  const counts = { ok: 0, failed: 0, unknown: 0 };
  let [steps, events] = [0, 0];
  for (const record of records) {
    if (record.t !== "violation") continue;
    const { check, text } = record;
    violations.push({ check, text, details: [] });
  }
  const databases = records.find((record) => record.t === "round")?.databases;
  for (const database of databases ?? []) {
    const result = checkRound(readRound(
      records.filter((one) =>
        !("database" in one) || one.database === database
      ),
    ));
    for (const { check, ...violation } of result.violations) {
      violations.push({ check: `${database}: ${check}`, ...violation });
    }
    for (const name of ["ok", "failed", "unknown"] as const) {
      counts[name] += result.counts[name];
    }
    steps += result.steps;
    events += result.events;
  }
  return { violations, counts, steps, events };
}

/** Groups the records of one database. */
export function readRound(records: Iterable<TortureRecord>): Round {
  const round: Round = {
    operations: new Map(),
    watches: new Map(),
    histories: new Map(),
    finals: [],
    killed: new Set(),
  };
  for (const record of records) addRecord(round, record);
  return round;
}

function addRecord(round: Round, record: TortureRecord): void {
  switch (record.t) {
    case "call":
      round.operations.set(record.op, {
        op: record.op,
        request: record.request,
        call: record.at,
        return: Infinity,
        outcome: null,
      });
      break;
    case "return": {
      const operation = round.operations.get(record.op);
      assert(operation !== undefined, `${record.op} has a return but no call`);
      operation.outcome = record.outcome;
      operation.return = record.at;
      break;
    }
    case "watch": {
      const { watch, prefix, from } = record;
      const fields = { watch, prefix, from, events: [], error: null };
      round.watches.set(watch, fields);
      break;
    }
    case "events":
      watchOf(round, record.watch).events.push(...record.events);
      break;
    case "watchEnded":
      watchOf(round, record.watch).error = record.error;
      break;
    case "history": {
      const events = round.histories.get(record.node);
      if (events !== undefined) events.push(...record.events);
      else round.histories.set(record.node, [...record.events]);
      break;
    }
    case "final":
      round.finals.push(record);
      break;
    case "killed":
      round.killed.add(record.worker);
      break;
    case "violation":
    case "run":
    case "round":
    case "fault":
    case "line":
    case "end":
      break;
  }
}

function watchOf(round: Round, name: string): Watch {
  const watch = round.watches.get(name);
  assert(watch !== undefined, `Unknown watch ${name}`);
  return watch;
}

/** Runs all checks. */
export function checkRound(
  round: Round,
  stepsMax: number = STEPS_MAX,
): CheckResult {
  const [history = []] = round.histories.values();
  const hasHistory = round.histories.size > 0;
  const { violations: found, steps } = hasHistory
    ? compareWithHistory(round, { effects: new Effects(history), stepsMax })
    : { violations: [], steps: 0 };
  const violations = [
    ...checkErrors(round),
    ...checkHistories(round),
    ...checkRevisions(round),
    ...checkSums(round),
    ...found,
  ];
  const counts = { ok: 0, failed: 0, unknown: 0 };
  for (const { outcome } of round.operations.values()) {
    counts[outcome?.type ?? "unknown"]++;
  }
  return { violations, counts, steps, events: history.length };
}

/** Checks that all responses and events agree with the history. */
function compareWithHistory(round: Round, options: SearchOptions): Searched {
  const { effects } = options;
  const registers = checkRegisters(round, options);
  const banks = checkBanks(round, options);
  const violations = [
    ...checkOnce(round, effects),
    ...checkReads(round, effects),
    ...registers.violations,
    ...banks.violations,
    ...checkWatches(round, effects.events),
    ...checkFinals(round, effects),
  ];
  return { violations, steps: registers.steps + banks.steps };
}

/** Finds the events of a history that belong to a write. */
class Effects {
  readonly events: readonly Event[];
  /** Puts by key and value. */
  readonly #writes = new Map<string, Event[]>();
  /** Deletes by key. */
  readonly #deletes = new Map<string, Event[]>();
  readonly #last = new Map<string, Event>();

  constructor(events: readonly Event[]) {
    this.events = events;
    for (const event of events) {
      const [, key, value] = event;
      this.#last.set(key, event);
      if (value === null) append(this.#deletes, key, event);
      else append(this.#writes, `${key}\0${value}`, event);
    }
  }

  /** Returns the puts of a value under a key. */
  of(key: string, value: string): readonly Event[] {
    return this.#writes.get(`${key}\0${value}`) ?? [];
  }

  deletes(key: string): readonly Event[] {
    return this.#deletes.get(key) ?? [];
  }

  last(key: string): Event | undefined {
    return this.#last.get(key);
  }

  /** Returns the revision of a request's effect, if there is one. Deletes can't be identified. */
  revisionOf(request: Request): number | null {
    for (const { key, value } of writesOf(request)) {
      const [event] = value === null ? [] : this.of(key, value);
      if (event !== undefined) return event[0];
    }
    return null;
  }
}

function append(map: Map<string, Event[]>, name: string, event: Event): void {
  const others = map.get(name);
  if (others === undefined) map.set(name, [event]);
  else others.push(event);
}

/** Collects the violations of a check, and only counts them after the first few. */
class Findings {
  readonly #check: string;
  readonly #found: Violation[] = [];
  #more = 0;

  constructor(check: string) {
    this.#check = check;
  }

  add(text: string, ...details: string[]): void {
    if (this.#found.length >= SHOWN_MAX) this.#more++;
    else this.#found.push({ check: this.#check, text, details });
  }

  get all(): Violation[] {
    if (this.#more === 0) return this.#found;
    const text = `and ${this.#more} more`;
    return [...this.#found, { check: this.#check, text, details: [] }];
  }
}

// ------------------------------------------------------------------ checks

function checkErrors({ operations }: Round): Violation[] {
  const findings = new Findings("errors are explained by faults");
  for (const operation of operations.values()) {
    const { outcome } = operation;
    if (outcome === null || outcome.type === "ok") continue;
    if (IMPOSSIBLE_CODES.has(outcome.code)) {
      findings.add(`${operation.op} got ${outcome.code}`, show(operation));
    }
  }
  return findings.all;
}

/** All nodes have the same history, with increasing revisions and consecutive versions. */
function checkHistories({ histories }: Round): Violation[] {
  const findings = new Findings("nodes have the same valid history");
  const [first, ...others] = histories;
  if (first === undefined) {
    findings.add("no node has reported its history");
    return findings.all;
  }
  const [name, events] = first;
  const versions = new Map<string, number>();
  const keys = new Set<string>();
  let before = 0;
  for (const event of events) {
    const [revision, key, value, version] = event;
    if (revision < before) findings.add(`${eventText(event)} after ${before}`);
    if (revision !== before) keys.clear();
    if (keys.has(key)) findings.add(`${eventText(event)} twice in a revision`);
    keys.add(key);
    before = revision;
    const expected = value === null ? 0 : (versions.get(key) ?? 0) + 1;
    if (version !== expected) {
      findings.add(`${eventText(event)}: expected version ${expected}`);
    }
    if (value === null && !versions.get(key)) {
      findings.add(`${eventText(event)}: the key didn't exist`);
    }
    versions.set(key, version);
  }
  for (const [other, theirs] of others) {
    const difference = differenceOf(events, theirs);
    if (difference !== null) findings.add(`${name} and ${other} ${difference}`);
  }
  return findings.all;
}

/**
 * An acknowledged write is in the history exactly once, with the revision in its response. A failed
 * write is never in the history, and one with an unknown outcome at most once.
 */
function checkOnce({ operations }: Round, effects: Effects): Violation[] {
  const findings = new Findings("writes take effect once");
  const requested = new Set<string>();
  const deletes = new Map<
    string,
    { acknowledged: number[]; unknown: number }
  >();
  for (const operation of operations.values()) {
    const { request, outcome } = operation;
    if (request.type === "delete") {
      const known = deletes.get(request.key) ??
        { acknowledged: [], unknown: 0 };
      deletes.set(request.key, known);
      const response = outcome?.type === "ok" ? outcome.response : null;
      if (response?.type === "deleted" && response.deleted > 0) {
        known.acknowledged.push(response.revision);
      }
      if (outcome === null || outcome.type === "unknown") known.unknown++;
      continue;
    }
    for (const { key, value } of writesOf(request)) {
      requested.add(`${key}\0${value}`);
    }
    const problem = onceProblem(operation, effects);
    if (problem !== null) findings.add(problem, show(operation));
  }
  for (const event of effects.events) {
    const [, key, value] = event;
    if (value === null) {
      if (!deletes.has(key)) {
        findings.add(`no request explains ${eventText(event)}`);
      }
    } else if (!requested.has(`${key}\0${value}`)) {
      findings.add(`no request explains ${eventText(event)}`);
    }
  }
  for (const [key, { acknowledged, unknown }] of deletes) {
    const revisions = new Set(
      effects.deletes(key).map(([revision]) => revision),
    );
    for (const revision of acknowledged) {
      if (revisions.delete(revision)) continue;
      findings.add(`the delete of ${key} at ${revision} isn't in the history`);
    }
    if (revisions.size > unknown) {
      const where = [...revisions].join(", ");
      findings.add(
        `${key} was deleted at ${where}, but only ${unknown} deletes have an unknown outcome`,
      );
    }
  }
  return findings.all;
}

/**
 * Compares the effects of a write, except a delete, with its outcome. Returns the problem, if any.
 */
function onceProblem(
  { request, outcome }: Operation,
  effects: Effects,
): string | null {
  const writes = writesOf(request);
  if (writes.length === 0) return null;
  const events = writes.map(({ key, value }) => effects.of(key, value ?? ""));
  if (events.some(({ length }) => length > 1)) {
    return `applied twice: ${events.flat().map(eventText).join(", ")}`;
  }
  const found = events.flat();
  const text = found.map(eventText).join(", ");
  if (new Set(found.map(([revision]) => revision)).size > 1) {
    return `transaction split over several revisions: ${text}`;
  }
  if (found.length > 0 && found.length < writes.length) {
    return `transaction only partially applied: ${text}`;
  }
  if (outcome?.type === "failed" && found.length > 0) {
    return `failed, but had an effect: ${text}`;
  }
  if (outcome?.type !== "ok") return null;
  const { response } = outcome;
  const lost = "succeeded" in response && !response.succeeded;
  if (lost) {
    return found.length > 0
      ? `comparison failed, but it had an effect: ${text}`
      : null;
  }
  const [event] = found;
  if (event === undefined) return "acknowledged, but not in the history";
  if ("revision" in response && response.revision !== event[0]) {
    return `acknowledged at ${response.revision}, but the history has ${text}`;
  }
  const version = "version" in response && request.type !== "mark"
    ? response.version
    : event[3];
  if (version !== event[3]) {
    return `acknowledged as version ${version}, but the history has ${text}`;
  }
  return null;
}

/**
 * Returns the revision in a response, whether the operation created it (`created`), and whether it was
 * the store's current revision (`isCurrent`) or the revision of an older change.
 */
function revisionOf(
  { outcome }: Operation,
): { returned: number; created: boolean; isCurrent: boolean } | null {
  if (outcome?.type !== "ok") return null;
  const { response } = outcome;
  switch (response.type) {
    case "got":
      return {
        returned: response.modRevision,
        created: false,
        isCurrent: false,
      };
    case "put":
      return { returned: response.revision, created: true, isCurrent: true };
    case "deleted":
      return {
        returned: response.revision,
        created: response.deleted > 0,
        isCurrent: true,
      };
    case "compared":
    case "transferred":
      return {
        returned: response.revision,
        created: response.succeeded,
        isCurrent: true,
      };
    case "balances": {
      const { revision, accounts } = response;
      const newest = Math.max(...accounts.map(([, modified]) => modified));
      return revision === 0
        ? { returned: newest, created: false, isCurrent: false }
        : { returned: revision, created: false, isCurrent: true };
    }
  }
}

/**
 * An operation that starts after a response gets at least the revision in that response, and a
 * higher one if it changes something.
 */
function checkRevisions({ operations }: Round): Violation[] {
  const findings = new Findings("revisions follow real time");
  const sweep = new Sweep([...operations.values()]);
  let highest = 0;
  let holder: Operation | null = null;
  const floors = new Map<Operation, { floor: number; holder: Operation }>();
  sweep.run((operation) => {
    if (holder !== null) floors.set(operation, { floor: highest, holder });
  }, (operation) => {
    const revision = revisionOf(operation);
    if (revision === null) return;
    const { returned, created, isCurrent } = revision;
    const before = floors.get(operation);
    if (before !== undefined && isCurrent) {
      const least = before.floor + (created ? 1 : 0);
      if (returned < least) {
        const text =
          `${operation.op} got revision ${returned}, expected at least ${least}`;
        findings.add(text, show(before.holder), show(operation));
      }
    }
    if (returned > highest) {
      highest = returned;
      holder = operation;
    }
  });
  return findings.all;
}

/**
 * Reads return values that existed, and reads of counters aren't stale. Counters have too many
 * operations for the search.
 */
function checkReads({ operations }: Round, effects: Effects): Violation[] {
  const findings = new Findings("reads are current");
  const floors = new Map<Operation, number>();
  const newest = new Map<string, number>();
  new Sweep([...operations.values()]).run((operation) => {
    const { request } = operation;
    if ("key" in request) floors.set(operation, newest.get(request.key) ?? 0);
  }, (operation) => {
    const { request, outcome } = operation;
    if (!("key" in request) || outcome?.type !== "ok") return;
    const { response } = outcome;
    const { key } = request;
    if (response.type === "got" && response.value !== "") {
      const events = effects.of(key, response.value);
      if (!events.some(([revision]) => revision === response.modRevision)) {
        findings.add(
          `${operation.op} read a value that never existed`,
          show(operation),
        );
      }
    }
    if (!key.startsWith(COUNTERS)) return;
    const floor = floors.get(operation) ?? 0;
    const returned = response.type === "got"
      ? response.modRevision
      : response.type === "put" ||
          response.type === "compared" && response.succeeded
      ? response.revision
      : 0;
    if (response.type === "got" && returned < floor) {
      findings.add(
        `${operation.op} read ${key} at revision ${returned}, expected at least ${floor}`,
        show(operation),
      );
    }
    if (returned > (newest.get(key) ?? 0)) newest.set(key, returned);
  });
  return findings.all;
}

/** Visits calls and returns in order of time. At equal times, calls come first. */
class Sweep {
  readonly #moments: { at: number; call: boolean; operation: Operation }[];

  constructor(operations: readonly Operation[]) {
    this.#moments = operations.flatMap((operation) => [
      { at: operation.call, call: true, operation },
      { at: operation.return, call: false, operation },
    ]);
    this.#moments.sort((a, b) => {
      if (a.at !== b.at) return a.at < b.at ? -1 : 1;
      return Number(b.call) - Number(a.call);
    });
  }

  run(
    onCall: (operation: Operation) => void,
    onReturn: (operation: Operation) => void,
  ): void {
    for (const { call, operation } of this.#moments) {
      if (call) onCall(operation);
      else onReturn(operation);
    }
  }
}

/** Transfers don't change the sum of all accounts. */
function checkSums({ operations }: Round): Violation[] {
  const findings = new Findings("the sum of a bank is constant");
  for (const operation of operations.values()) {
    const { outcome } = operation;
    if (outcome?.type !== "ok" || !("accounts" in outcome.response)) continue;
    const { accounts } = outcome.response;
    if (accounts.length === 0) continue;
    const sum = accounts.reduce((sum, [value]) => sum + balanceOf(value), 0);
    if (sum !== ACCOUNTS * FIRST_BALANCE) {
      findings.add(`${operation.op} read a sum of ${sum}`, show(operation));
    }
  }
  return findings.all;
}

interface Searched {
  readonly violations: Violation[];
  readonly steps: number;
}

interface SearchOptions {
  readonly effects: Effects;
  readonly stepsMax: number;
}

/** Each key is linearizable. */
function checkRegisters(
  { operations }: Round,
  { effects, stepsMax }: SearchOptions,
): Searched {
  const names = new Map<object, Operation>();
  const placed: Placed<RegisterInput, RegisterOutput>[] = [];
  const keys = new Map<object, string>();
  for (const operation of operations.values()) {
    const { request } = operation;
    if (!("key" in request) || !request.key.startsWith(REGISTERS)) continue;
    const one = toRegister(operation, effects);
    if (one === null) continue;
    placed.push(one);
    names.set(one, operation);
    keys.set(one, request.key);
  }
  const { part, verdict } = checkParts(REGISTER, placed, {
    partOf: (operation) => keys.get(operation) ?? "",
    stepsMax,
  });
  return searched("each key is linearizable", { part, verdict, names });
}

/** Converts an operation for the specification of a register. Returns null if it is irrelevant. */
function toRegister(
  { request, call, return: end, outcome }: Operation,
  effects: Effects,
): Placed<RegisterInput, RegisterOutput> | null {
  if (outcome?.type === "failed") return null;
  const response = outcome?.type === "ok" ? outcome.response : null;
  const times = { call, return: response === null ? Infinity : end };
  switch (request.type) {
    case "get":
      if (response?.type !== "got") return null;
      return {
        ...times,
        input: { type: "read" },
        output: { type: "value", value: response.value },
      };
    case "put": {
      if (response === null && effects.revisionOf(request) === null) {
        return null;
      }
      const previous = response?.type === "put" ? response.previous : undefined;
      return {
        ...times,
        input: { type: "write", value: request.value },
        output: response === null
          ? null
          : previous === undefined
          ? { type: "written" }
          : { type: "value", value: previous },
      };
    }
    case "delete":
      if (response === null && effects.deletes(request.key).length === 0) {
        return null;
      }
      return {
        ...times,
        input: { type: "write", value: "" },
        output: response?.type === "deleted"
          ? { type: "value", value: response.previous }
          : null,
      };
    case "compareAndSet": {
      // Without a response, it succeeded if it is in the history. Otherwise it had no effect.
      if (response === null && effects.revisionOf(request) === null) {
        return null;
      }
      const succeeded = response?.type === "compared"
        ? response.succeeded
        : true;
      return {
        ...times,
        input: {
          type: "compareAndSet",
          expected: request.expected,
          value: request.value,
        },
        output: { type: "compared", succeeded },
      };
    }
    default:
      return null;
  }
}

/** Transactions over all accounts of a bank are strictly serializable. */
function checkBanks(
  { operations }: Round,
  { effects, stepsMax }: SearchOptions,
): Searched {
  const names = new Map<object, Operation>();
  const placed: Placed<BankRequest, BankResponse>[] = [];
  for (const operation of operations.values()) {
    const { request, outcome, call } = operation;
    if (request.type !== "balances" && request.type !== "transfer") continue;
    const response = outcome?.type === "ok" ? outcome.response : null;
    let one: Placed<BankRequest, BankResponse>;
    if (response?.type === "balances" || response?.type === "transferred") {
      const end = operation.return;
      one = { call, return: end, input: request, output: response };
    } else {
      const revision = outcome?.type === "failed"
        ? null
        : effects.revisionOf(request);
      if (revision === null) continue;
      const output = {
        type: "transferred",
        revision,
        succeeded: true,
        accounts: [],
      } as const;
      one = { call, return: Infinity, input: request, output };
    }
    placed.push(one);
    names.set(one, operation);
  }
  const { part, verdict } = checkParts(BANK, placed, {
    partOf: ({ input }) => input.bank,
    stepsMax,
  });
  return searched("transactions are serializable", { part, verdict, names });
}

function searched<Input, Output>(
  check: string,
  { part, verdict, names }: {
    part: string;
    verdict: Verdict<Input, Output>;
    names: ReadonlyMap<object, Operation>;
  },
): Searched {
  switch (verdict.type) {
    case "ok":
      return { violations: [], steps: verdict.steps };
    case "timeout": {
      const text =
        `the search for a valid order of ${part} gave up after ${verdict.steps} steps`;
      const violations = [{ check, text, details: [] }];
      return { violations, steps: verdict.steps };
    }
    case "illegal": {
      const last = verdict.order.slice(-ORDER_SHOWN);
      const line = (operation: object) => show(names.get(operation)!);
      const details = [
        ...last.map(line),
        `no valid position for ${line(verdict.stuck)}`,
      ];
      const text = `no valid order of the operations on ${part}`;
      return { violations: [{ check, text, details }], steps: 0 };
    }
  }
}

/** Each watch delivered exactly the history of its keys, from its first revision on. */
function checkWatches(
  { watches, killed }: Round,
  history: readonly Event[],
): Violation[] {
  const findings = new Findings("watches deliver each change once");
  for (const { watch, prefix, from, events, error } of watches.values()) {
    if (error !== null) findings.add(`${watch} ended: ${error}`);
    const expected = history.filter(([revision, key]) =>
      revision >= from && key.startsWith(prefix)
    );
    const incomplete = killed.has(workerOf(watch));
    const part = incomplete ? expected.slice(0, events.length) : expected;
    const difference = differenceOf(part, events);
    if (difference === null) continue;
    findings.add(
      `the history from ${from} and ${watch} (${prefix}) ${difference}`,
    );
  }
  return findings.all;
}

/** The final values on each node match the history, and counters match the number of writes. */
function checkFinals(
  { finals, operations, histories }: Round,
  effects: Effects,
): Violation[] {
  const findings = new Findings("the final state matches the history");
  if (histories.size > 0 && effects.last(`${ROOT}${END}`) === undefined) {
    findings.add("the last write isn't in the history");
  }
  for (const { node, key, value, version } of finals) {
    const last = effects.last(key);
    if ((last?.[2] ?? "") !== value || (last?.[3] ?? 0) !== version) {
      const text = last === undefined ? "nothing" : eventText(last);
      findings.add(
        `${node} has ${key} = ${value} v${version}, expected ${text}`,
      );
    }
    const counts = { ok: 0, unknown: 0 };
    for (const { request, outcome } of operations.values()) {
      if (!writesOf(request).some((write) => write.key === key)) continue;
      if (outcome === null || outcome.type === "unknown") counts.unknown++;
      else if (outcome.type === "ok") {
        const { response } = outcome;
        if (!("succeeded" in response) || response.succeeded) counts.ok++;
      }
    }
    if (version < counts.ok || version > counts.ok + counts.unknown) {
      findings.add(
        `${node} has version ${version} of ${key}, but ${counts.ok} writes were acknowledged ` +
          `and ${counts.unknown} have an unknown outcome`,
      );
    }
  }
  return findings.all;
}

// ------------------------------------------------------------------ text

/** Describes the first difference between two lists of events. */
function differenceOf(
  expected: readonly Event[],
  found: readonly Event[],
): string | null {
  const length = Math.max(expected.length, found.length);
  for (let at = 0; at < length; at++) {
    const [one, other] = [expected[at], found[at]];
    if (one !== undefined && other !== undefined && isSame(one, other)) {
      continue;
    }
    const texts = [one, other].map((event) =>
      event === undefined ? "nothing" : eventText(event)
    );
    return `differ at ${at} of ${expected.length} and ${found.length}: ` +
      texts.join(" and ");
  }
  return null;
}

function isSame(a: Event, b: Event): boolean {
  return a.every((field, at) => field === b[at]);
}

function eventText([revision, key, value, version]: Event): string {
  const what = value === null ? "deleted" : `= ${value} v${version}`;
  return `${key} ${what} at ${revision}`;
}

function show({ op, request, call, return: end, outcome }: Operation): string {
  const times = `${call.toFixed(1)} to ${end.toFixed(1)}`;
  const { type, ...fields } = request;
  const response = outcome === null
    ? "no response"
    : outcome.type === "ok"
    ? JSON.stringify(outcome.response)
    : `${outcome.type} ${outcome.code}: ${outcome.message}`;
  return `${op} ${times} ${type} ${JSON.stringify(fields)} → ${response}`;
}
