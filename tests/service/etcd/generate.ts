/**
 * Generates random sequences for the differential fuzzer. They use every field of every request.
 * Most have few keys and values, so that requests affect each other; some have the sizes and counts
 * of a Kubernetes cluster.
 *
 * @module
 */

import { Random } from "../../sim/random.ts";
import {
  type Call,
  covers,
  isUserCall,
  KEYS,
  type Request,
  type Step,
} from "./steps.ts";
import { USER_CALLS, userRequest } from "./auth_requests.ts";
import { type ServiceCall, serviceSteps } from "./service_requests.ts";

/** etcd's default limit for operations in a transaction. */
const TXN_OPERATIONS_MAX = 128;
const TXN_DEPTH_MAX = 3;

/** Sorts after all keys. */
const AFTER_KEYS = "\xff\xff";
const VALUES: readonly string[] = ["", "1", "2", "10", "all"];
/** Each lease has its own TTL, so that their order by remaining time is certain. */
const LEASE_TTLS: Readonly<Record<string, number>> = {
  "1001": 4000,
  "1002": 3000,
  "1003": 1000,
  "9223372036854775807": 2000,
  "-1004": 5000,
};
const LEASES: readonly string[] = Object.keys(LEASE_TTLS);
const MISSING_LEASE = "777";
/** Above etcd's maximum. */
const TTL_TOO_LARGE = 9_000_000_001;
const SORT_ORDERS = ["NONE", "ASCEND", "DESCEND"];
const SORT_TARGETS = ["KEY", "VERSION", "CREATE", "MOD", "VALUE"];
const COMPARE_RESULTS = ["EQUAL", "GREATER", "LESS", "NOT_EQUAL"];

type SingleCall = Exclude<Call, ServiceCall>;

/** Calls with their relative frequencies. */
const CALLS: readonly (readonly [SingleCall, number])[] = [
  ["KV.Range", 26],
  ["KV.Put", 24],
  ["KV.DeleteRange", 8],
  ["KV.Txn", 18],
  ["KV.Compact", 1],
  ["Lease.LeaseGrant", 4],
  ["Lease.LeaseRevoke", 2],
  ["Lease.LeaseKeepAlive", 2],
  ["Lease.LeaseTimeToLive", 4],
  ["Lease.LeaseLeases", 2],
  ["Watch.create", 8],
  ["Watch.cancel", 2],
  ["Watch.progress", 1],
  ...USER_CALLS,
];
/** How many sequences have watches. Few, because etcd takes up to 100 ms to deliver history. */
const WATCHED_PERMILLE = 150;
/** How many sequences have users and roles. Few, because servers take long to hash a password. */
const USERS_PERMILLE = 200;
/** How many requests go through the gateway. */
const JSON_PERMILLE = 400;

/** The kinds of sequences, in rotation, so that short runs have all of them. */
const KINDS = ["services", "many", "large", "services", "services"] as const;
/** After these, a rotation has only small sequences, which are much faster. */
const ROTATION = 30;
type Kind = typeof KINDS[number] | "small";

/** A pod, a custom resource and a secret. */
const LARGE_BYTES = [3000, 70_000, 500_000];
/** The largest object of Kubernetes, and sizes above each of etcd's two limits. */
const LIMIT_BYTES = [1_568_000, 1_600_000, 2_200_000];
const LONG_KEYS: readonly string[] = [300, 2000, 4000].map((bytes) =>
  "c".repeat(bytes)
);
/** The range of the many keys. Their values differ, so their order by value is certain. */
const MANY = { key: "b/", range_end: "b0" };

/** Generates the sequence with a number, for a seed. It has at least `requests` requests. */
export function generate(
  { seed, sequence, requests }: {
    seed: number;
    sequence: number;
    requests: number;
  },
): Step[] {
  const generator = new Generator(
    new Random(seed, `sequence ${sequence}`),
    KINDS[sequence % ROTATION] ?? "small",
  );
  const steps: Step[] = [];
  while (steps.length < requests) steps.push(...generator.next(steps.length));
  return steps;
}

class Generator {
  readonly #random: Random;
  readonly #calls: typeof CALLS;
  readonly #total: number;
  readonly #kind: Kind;

  constructor(random: Random, kind: Kind) {
    this.#kind = kind;
    this.#random = random;
    const isWatched = random.chance(kind === "small" ? WATCHED_PERMILLE : 500);
    const hasUsers = random.chance(USERS_PERMILLE);
    this.#calls = CALLS.filter(([call]) =>
      (isWatched || !call.startsWith("Watch.")) &&
      (hasUsers || !isUserCall(call))
    );
    this.#total = this.#calls.reduce((sum, [, share]) => sum + share, 0);
  }

  /** The steps from this position on. */
  next(position: number): Step[] {
    return this.#steps(position).map((step) => {
      // Over HTTP/1.1, a client can't send anything after its watch has begun.
      const needsGrpc = /^Watch\.(cancel|progress)/.test(step.call);
      const isJson = !needsGrpc && this.#random.chance(JSON_PERMILLE);
      return isJson ? { ...step, isJson } : step;
    });
  }

  #steps(position: number): Step[] {
    const random = this.#random;
    if (position === 0 && this.#kind !== "small") {
      const grants = list(4, () => this.#step("Lease.LeaseGrant"));
      return this.#kind === "many" ? [...grants, ...this.#fill()] : grants;
    }
    if (this.#kind === "large" && random.chance(100)) {
      const request = { key: "a", value: `v*${random.pick(LIMIT_BYTES)}` };
      const compare = [{ ...request, target: "VALUE" }];
      return [random.pick<Step>([
        { call: "KV.Put", request },
        { call: "KV.Txn", request: { success: [{ request_put: request }] } },
        { call: "KV.Txn", request: { compare } },
      ])];
    }
    if (this.#kind !== "services" || random.chance(600)) {
      return [this.#step(this.#call())];
    }
    const plain = ["KV.Put", "KV.DeleteRange", "Lease.LeaseGrant"] as const;
    return serviceSteps(random, {
      lease: () => this.#lease(),
      value: () => this.#value(),
      // Only simple transactions, because of a known difference: see `compare.ts`.
      plainStep: () =>
        random.chance(250)
          ? { call: "KV.Txn", request: this.#txn(TXN_DEPTH_MAX) }
          : this.#step(random.pick(plain)),
    });
  }

  #step(call: SingleCall): Step {
    return { call, request: this.#request(call) };
  }

  /** Puts up to 2,560 keys, and rarely more than the 10,000 of a page of Kubernetes. */
  #fill(): Step[] {
    const random = this.#random;
    const transactions = random.chance(100) ? 90 : random.between(2, 20);
    let number = 0;
    return list(transactions, () => {
      const lease = random.chance(300) ? this.#lease() : "0";
      const success = list(TXN_OPERATIONS_MAX, () => {
        const key = `${MANY.key}${++number}`;
        const value = `${random.below(1000)}${key};*${random.between(20, 900)}`;
        return { request_put: { key, value, lease } };
      });
      return { call: "KV.Txn", request: { success } };
    });
  }

  #value(): string {
    const random = this.#random;
    return this.#kind === "large" && random.chance(400)
      ? `\xff${random.below(3)}\0*${random.pick(LARGE_BYTES)}`
      : random.pick(VALUES);
  }

  #call(): SingleCall {
    let at = this.#random.below(this.#total);
    for (const [call, share] of this.#calls) {
      at -= share;
      if (at < 0) return call;
    }
    return "KV.Range";
  }

  #request(call: SingleCall): Request {
    if (isUserCall(call)) return userRequest(this.#random, call);
    switch (call) {
      case "KV.Range":
        return this.#range();
      case "KV.Put":
        return this.#put();
      case "KV.DeleteRange":
        return this.#deleteRange();
      case "KV.Txn":
        return this.#topTxn();
      case "KV.Compact":
        return { revision: this.#compactRevision(), ...this.#flag("physical") };
      case "Lease.LeaseGrant":
        return this.#grant();
      case "Lease.LeaseRevoke":
      case "Lease.LeaseKeepAlive":
        return { ID: this.#lease() };
      case "Lease.LeaseTimeToLive":
        return { ID: this.#lease(), ...this.#flag("keys") };
      case "Watch.create":
        return this.#watch();
      case "Watch.cancel":
        return { watch_id: this.#random.below(8) };
      case "Lease.LeaseLeases":
      case "Watch.progress":
        return {};
    }
  }

  #range(): Request {
    const random = this.#random;
    const isMany = this.#kind === "many" && random.chance(500);
    const request: Request = { ...isMany ? MANY : this.#keys() };
    if (random.chance(300)) request["limit"] = random.between(-1, 6);
    else if (isMany) request["limit"] = random.pick([0, 500, 1001, 10_000]);
    if (random.chance(350)) request["revision"] = this.#revision();
    if (random.chance(400)) {
      request["sort_order"] = random.pick(SORT_ORDERS);
      // A known difference: see `compare.ts`.
      const unique = isMany ? ["KEY", "VALUE"] : ["KEY"];
      const targets = this.#kind === "small" ? SORT_TARGETS : unique;
      request["sort_target"] = random.pick(targets);
    }
    const bounds = ["min_mod_revision", "max_mod_revision"]
      .concat("min_create_revision", "max_create_revision");
    for (const field of bounds) {
      if (random.chance(60)) request[field] = this.#revision();
    }
    return {
      ...request,
      ...this.#flag("serializable", 200),
      ...this.#flag("keys_only", 150),
      ...this.#flag("count_only", 100),
    };
  }

  #put(): Request {
    const random = this.#random;
    const request: Request = { key: this.#key() };
    const ignoresValue = random.chance(120);
    if (!ignoresValue || random.chance(100)) {
      request["value"] = this.#value();
    }
    const ignoresLease = random.chance(120);
    if (random.chance(ignoresLease ? 100 : 250)) {
      request["lease"] = this.#lease();
    }
    if (ignoresValue) request["ignore_value"] = true;
    if (ignoresLease) request["ignore_lease"] = true;
    return { ...request, ...this.#flag("prev_kv", 300) };
  }

  #deleteRange(): Request {
    return { ...this.#keys(), ...this.#flag("prev_kv", 400) };
  }

  #topTxn(): Request {
    if (this.#random.chance(this.#kind === "many" ? 200 : 10)) {
      return this.#largeTxn();
    }
    for (;;) {
      const txn = this.#txn(1);
      // Known differences: see `compare.ts`.
      if (!deletesNestedPuts(txn) && approximateBytes(txn) < LIMIT_BYTES[0]!) {
        return txn;
      }
    }
  }

  #txn(depth: number): Request {
    const random = this.#random;
    const operations = () =>
      list(random.below(depth === 1 ? 5 : 3), () => this.#operation(depth));
    return {
      compare: list(random.below(4), () => this.#compare()),
      success: operations(),
      failure: operations(),
    };
  }

  /** A transaction at or just above the limit of operations, in one of its three lists. */
  #largeTxn(): Request {
    const count = TXN_OPERATIONS_MAX + this.#random.below(2);
    const ranges = list(
      count,
      () => ({ request_range: { ...MANY, limit: 9 } }),
    );
    const compare = list(count, () => ({ ...MANY, result: "GREATER" }));
    return this.#random.pick<Request>([
      { success: ranges },
      { failure: ranges },
      { compare },
    ]);
  }

  #operation(depth: number): Request {
    const random = this.#random;
    if (random.chance(8)) return {};
    if (depth < TXN_DEPTH_MAX && random.chance(150)) {
      return { request_txn: this.#txn(depth + 1) };
    }
    switch (random.below(3)) {
      case 0:
        return { request_range: this.#range() };
      case 1:
        return { request_put: this.#put() };
      default: {
        const request = this.#deleteRange();
        // A known difference: see `compare.ts`.
        if (request["range_end"] === "\0") request["range_end"] = AFTER_KEYS;
        return { request_delete_range: request };
      }
    }
  }

  #compare(): Request {
    const random = this.#random;
    const keys = random.chance(300) ? this.#keys() : { key: this.#key() };
    const unions: readonly Request[] = [
      { version: random.below(4) },
      { create_revision: this.#revision() },
      { mod_revision: this.#revision() },
      { value: this.#value() },
      { lease: random.chance(500) ? "0" : this.#lease() },
    ];
    const at = random.below(unions.length);
    // Sometimes the value is missing or does not belong to the target.
    const union = random.chance(40)
      ? {}
      : random.chance(30)
      ? random.pick(unions)
      : unions[at];
    return {
      ...keys,
      result: random.pick(COMPARE_RESULTS),
      target: ["VERSION", "CREATE", "MOD", "VALUE", "LEASE"][at] ?? "VERSION",
      ...union,
    };
  }

  #grant(): Request {
    const random = this.#random;
    if (random.chance(60)) return { TTL: TTL_TOO_LARGE, ID: this.#lease() };
    if (random.chance(60)) return { TTL: 5000, ID: "0" };
    const ID = random.pick(LEASES);
    return { TTL: LEASE_TTLS[ID] ?? 0, ID };
  }

  #watch(): Request {
    const random = this.#random;
    const request: Request = this.#keys();
    const isWatched = (key: string) =>
      covers(
        String(request["key"] ?? ""),
        String(request["range_end"] ?? ""),
        key,
      );
    // The player waits for a watch by writing `KEYS`, so it could end this watch before its last
    // event.
    if (LONG_KEYS.some(isWatched) && !KEYS.some(isWatched)) {
      return this.#watch();
    }
    const isSilent = random.chance(30);
    if (isSilent) {
      // This watch never delivers, so the player cannot wait until it has caught up with history.
      request["filters"] = ["NOPUT", "NODELETE"];
    } else if (random.chance(200)) {
      request["filters"] = [random.pick(["NOPUT", "NODELETE"])];
    }
    if (!isSilent && random.chance(500)) {
      request["start_revision"] = this.#watchRevision();
    }
    if (random.chance(300)) request["watch_id"] = random.below(8);
    return {
      ...request,
      ...this.#flag("prev_kv", 400),
      ...this.#flag("fragment", 200),
      ...this.#flag("progress_notify", 100),
    };
  }

  /** A key or any kind of range, including empty and inverted ones. */
  #keys(): { key: string; range_end?: string } {
    const random = this.#random;
    const key = this.#key();
    switch (random.below(8)) {
      case 0:
      case 1:
      case 2:
        return { key };
      case 3:
        return { key, range_end: "\0" };
      case 4:
        return { key: "\0", range_end: "\0" };
      case 5:
        return { key, range_end: prefixEnd(key) };
      default:
        return { key, range_end: this.#key() };
    }
  }

  #key(): string {
    if (this.#kind === "large" && this.#random.chance(150)) {
      return this.#random.pick(LONG_KEYS);
    }
    return this.#random.chance(12) ? "" : this.#random.pick(KEYS);
  }

  #lease(): string {
    return this.#random.chance(100)
      ? this.#random.pick([MISSING_LEASE, "0"])
      : this.#random.pick(LEASES);
  }

  #revision(): string {
    const random = this.#random;
    switch (random.below(8)) {
      case 0:
        return `compacted${signed(random.between(-1, 1))}`;
      case 1:
        return `current+${random.between(1, 3)}`;
      case 2:
        return random.pick(["-1", "0", "1"]);
      case 3:
        return `start+${random.below(20)}`;
      default:
        return `current-${random.below(8)}`;
    }
  }

  #watchRevision(): string {
    const random = this.#random;
    if (random.chance(40)) return "-1";
    return random.chance(150)
      ? `compacted${signed(random.between(-1, 1))}`
      : random.chance(300)
      ? `current+${random.between(1, 6)}`
      : `current-${random.below(10)}`;
  }

  #compactRevision(): string {
    const random = this.#random;
    return random.chance(200)
      ? random.pick(["0", "-1", "compacted-1", "compacted", "current+1"])
      : `current-${random.below(6)}`;
  }

  #flag(field: string, permille = 300): Request {
    return this.#random.chance(permille) ? { [field]: true } : {};
  }
}

function approximateBytes(request: Request): number {
  const text = JSON.stringify(request);
  return text.matchAll(/\*(\d+)/g)
    .reduce((sum, [, bytes]) => sum + Number(bytes), text.length);
}

/** Whether a nested transaction may delete a key that an earlier one in the same list may put. */
function deletesNestedPuts(txn: Request): boolean {
  return ["success", "failure"].some((branch) => {
    const nested = operationsOf(txn, branch).flatMap(({ request_txn }) =>
      request_txn === undefined ? [] : [request_txn as Request]
    );
    const writes = nested.map((one) => ({
      puts: within(one, "request_put"),
      deletes: within(one, "request_delete_range"),
    }));
    return nested.some(deletesNestedPuts) ||
      writes.some(({ deletes }, at) =>
        writes.slice(0, at).some(({ puts }) =>
          puts.some((put) =>
            deletes.some(({ key, range_end }) =>
              covers(String(key), String(range_end ?? ""), String(put["key"]))
            )
          )
        )
      );
  });
}

/** All operations of one kind, in both branches and at any depth. */
function within(txn: Request, kind: string): Request[] {
  return ["success", "failure"].flatMap((branch) => operationsOf(txn, branch))
    .flatMap((operation) => {
      const nested = operation["request_txn"] as Request | undefined;
      if (nested !== undefined) return within(nested, kind);
      const found = operation[kind] as Request | undefined;
      return found === undefined ? [] : [found];
    });
}

function operationsOf(txn: Request, branch: string): Request[] {
  return (txn[branch] ?? []) as Request[];
}

function list<T>(length: number, make: () => T): T[] {
  return Array.from({ length }, make);
}

function signed(value: number): string {
  return value < 0 ? String(value) : `+${value}`;
}

/** The `range_end` for all keys with a prefix, as etcd's clients compute it. */
function prefixEnd(prefix: string): string {
  for (let at = prefix.length - 1; at >= 0; at--) {
    const code = prefix.charCodeAt(at);
    if (code < 0xff) {
      return prefix.slice(0, at) + String.fromCharCode(code + 1);
    }
  }
  return "\0";
}
