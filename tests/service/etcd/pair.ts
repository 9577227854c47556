/**
 * Plays the same sequences of requests on two servers and compares the outcomes. A sequence with a
 * difference can be shrunk to a short one that still shows it.
 *
 * @module
 */

import { type Difference, differences, HeaderIds } from "./compare.ts";
import { EtcdClient } from "./client.ts";
import { Player } from "./play.ts";
import type { Request, Step, Value } from "./steps.ts";
import { bytes } from "../../harness/load.ts";

/** How many revisions the servers may be apart at first. Puts bring the lower one up. */
const PADDING_MAX = 100_000;
/** At least this many revisions precede the first sequence, so that there is history. */
const HISTORY_REVISIONS = 12;
/** How many of them are not compacted. */
const KEPT_REVISIONS = 5;

/** The limits of an attempt to shrink a sequence. */
export interface ShrinkOptions {
  /** How many sequences may be played. */
  readonly attempts: number;
  readonly milliseconds: number;
}

/** Two servers with the same contents. */
export class Pair implements Disposable {
  readonly #players: readonly [Player, Player];
  readonly #ids = [new HeaderIds(), new HeaderIds()] as const;

  private constructor(left: EtcdClient, right: EtcdClient) {
    this.#players = [new Player(left), new Player(right)];
  }

  /** Connects to two servers, each given as `host:port`. */
  static async open(left: string, right: string): Promise<Pair> {
    return new Pair(await EtcdClient.open(left), await EtcdClient.open(right));
  }

  /** Plays a sequence on both servers and returns the differences. */
  async play(steps: readonly Step[]): Promise<Difference[]> {
    const [left, right] = this.#players;
    const exchanges = await Promise.all([left.play(steps), right.play(steps)]);
    return differences(exchanges[0], exchanges[1], this.#ids);
  }

  /**
   * Deletes everything on both servers and brings them to the same revision and compaction. Needed
   * before the first sequence and after each difference.
   */
  async equalize(): Promise<void> {
    for (const player of this.#players) await clean(player);
    const revisions = () =>
      this.#players.map(({ revisions }) => revisions.current);
    const target = Math.max(...revisions()) + HISTORY_REVISIONS;
    if (target - Math.min(...revisions()) > PADDING_MAX) {
      throw new Error(`Revisions are too far apart: ${revisions().join(", ")}`);
    }
    for (const player of this.#players) {
      while (player.revisions.current < target - 1) {
        // The history that stays must not depend on the number of earlier puts.
        const left = target - player.revisions.current;
        if (left === KEPT_REVISIONS + 3) await clean(player);
        player.observe({ response: await player.client.call("KV.Put", PUT) });
      }
      await clean(player);
      await player.client.call("KV.Compact", {
        revision: target - KEPT_REVISIONS,
      });
      player.revisions.compacted = target - KEPT_REVISIONS;
    }
    const [left, right] = revisions();
    if (left !== right) {
      throw new Error(`Revisions still differ: ${left}, ${right}`);
    }
  }

  /**
   * Finds a shorter sequence with the same kind of difference. Returns null if not even the whole
   * sequence shows it again.
   */
  async shrink(
    steps: readonly Step[],
    { kind }: Difference,
    { attempts, milliseconds }: ShrinkOptions,
  ): Promise<{ steps: Step[]; differences: Difference[] } | null> {
    const endMs = performance.now() + milliseconds;
    let left = attempts;
    let best: { steps: Step[]; differences: Difference[] } | null = null;
    const differs = async (candidate: readonly Step[]): Promise<boolean> => {
      if (left-- <= 0 || performance.now() > endMs) return false;
      await this.equalize();
      const found = await this.play(candidate);
      if (found[0]?.kind !== kind) return false;
      best = { steps: [...candidate], differences: found };
      return true;
    };
    if (!await differs(steps)) return null;
    const fewer = await shrinkList(steps, differs);
    await shrinkRequests(fewer, differs);
    await this.equalize();
    return best;
  }

  [Symbol.dispose](): void {
    for (const player of this.#players) player[Symbol.dispose]();
  }
}

const PUT = { key: bytes("a"), value: bytes("a") };
const FIRST_KEY = new Uint8Array(1);

async function clean({ client, revisions }: Player): Promise<void> {
  const { alarms } = await client.call("Maintenance.Alarm");
  for (const alarm of alarms as object[]) {
    await client.call("Maintenance.Alarm", { ...alarm, action: "DEACTIVATE" });
  }
  // With a key to delete, the response below always has a new revision.
  await client.call("KV.Put", PUT);
  const { header } = await client.call("KV.DeleteRange", {
    key: FIRST_KEY,
    range_end: FIRST_KEY,
  });
  const { leases } = await client.call("Lease.LeaseLeases", {});
  for (const { ID } of leases as { ID: string }[]) {
    await client.call("Lease.LeaseRevoke", { ID });
  }
  const { users } = await client.call("Auth.UserList", {});
  for (const name of users as string[]) {
    await client.call("Auth.UserDelete", { name });
  }
  const { roles } = await client.call("Auth.RoleList", {});
  for (const role of roles as string[]) {
    await client.call("Auth.RoleDelete", { role });
  }
  revisions.current = Number((header as { revision: string }).revision);
}

/** Removes halves, quarters and so on from a list for as long as `holds` is true of the rest. */
async function shrinkList<T>(
  list: readonly T[],
  holds: (candidate: readonly T[]) => Promise<boolean>,
): Promise<T[]> {
  let rest = [...list];
  for (let size = rest.length >> 1; size >= 1; size >>= 1) {
    // From the end, because later items are less often needed.
    for (let at = rest.length - size; at > -size; at -= size) {
      const from = Math.max(0, at);
      const candidate = rest.toSpliced(from, at + size - from);
      if (candidate.length < rest.length && await holds(candidate)) {
        rest = candidate;
      }
    }
  }
  return rest;
}

/** Removes fields and list items from requests for as long as `holds` is true of the rest. */
async function shrinkRequests(
  steps: Step[],
  holds: (candidate: readonly Step[]) => Promise<boolean>,
): Promise<void> {
  for (let at = 0; at < steps.length; at++) {
    const step = steps[at]!;
    for (const request of smaller(step.request)) {
      const candidate = steps.with(at, { ...step, request });
      if (!await holds(candidate)) continue;
      steps = candidate;
      at--; // The same step may shrink further.
      break;
    }
  }
}

/** Every variant of a request with one field or list item less, at any depth. */
function* smaller(request: Request): Generator<Request> {
  for (const [name, value] of Object.entries(request)) {
    const { [name]: _, ...others } = request;
    if (name !== "key") yield others;
    for (const inner of smallerValues(value)) {
      yield { ...request, [name]: inner };
    }
  }
}

function* smallerValues(value: Value): Generator<Value> {
  if (Array.isArray(value)) {
    if (value.length > 8) yield value.slice(0, value.length >> 1);
    for (const [at, item] of value.entries()) {
      yield value.toSpliced(at, 1);
      for (const inner of smallerValues(item)) yield value.with(at, inner);
      if (at > 8) return;
    }
  } else if (typeof value === "object") {
    yield* smaller(value);
  }
}
