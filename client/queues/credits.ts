/**
 * Divides the `concurrency` of a listener for all tenants among the shards, for `shared_pool.ts`. A
 * shard hands out a job only for a credit of its own, so no job waits in a busy listener while
 * another listener is idle. A job that waited in a listener would also be beyond the reach of a
 * pause.
 *
 * A credit stays in its shard until another shard has a backlog, so the next job of the same shard
 * needs no request. Shards with a backlog get equal parts, and take turns for the remainder.
 *
 * A listener's _capacity_ in a shard is the credits that it has given to that shard
 * (`store/queues/capacities.ts`). The price of this scheme: moving a credit takes a small write in
 * both shards, and a shard that needs over a second to send a job may lose its credits to other
 * shards.
 *
 * @module
 */

/** One shard's part of a listener. */
export interface Share {
  /** The shard hands out jobs while fewer than this many credits are used. */
  credits: number;
  /**
   * The credits that the shard's jobs take. This exceeds `credits` if some of them will go to other
   * shards when the jobs end.
   */
  readonly used: number;
  /** Up to how many credits the shard may collect from idle shards; 0 unless it has a backlog. */
  readonly wanted: number;
  /** True if a job has arrived since the last division. */
  readonly hasNewJob: boolean;
  /** Among equal shards with a backlog, the lowest turn gets the next credit. */
  readonly turn: number;
  /**
   * Like `turn`, for shards without a backlog. It is random, so that idle listeners cover all
   * shards.
   */
  readonly rank: number;
}

/** The credits of a share that no other share can have now. */
const claimOf = ({ credits, used }: Share) => Math.max(credits, used);
const spareOf = ({ credits, used }: Share) => Math.max(0, credits - used);
/** How many more credits a share with a backlog asks for. */
const lackOf = ({ credits, used, wanted }: Share) =>
  Math.max(credits, used + 1, wanted) - Math.max(credits, used);
const byNeed = (a: Share, b: Share) =>
  claimOf(a) - claimOf(b) || (a.wanted > 0 ? a.turn - b.turn : a.rank - b.rank);

/** Changes the `credits` of the shares, so that no new job raises their use above `total`. */
export function divideCredits(shares: readonly Share[], total: number): void {
  const busy = shares.filter(({ wanted }) => wanted > 0);
  const idle = shares.filter(({ wanted }) => wanted === 0);
  const free = () => total - sum(shares, claimOf);
  // What the busy shards lack comes from the free credits, and then from the idle shards.
  takeSpare(idle, sum(busy, lackOf) - free());
  // If the claims still exceed `total`, the busy shards lose their unused credits, too.
  takeSpare(busy, -free());
  if (busy.length === 0) return deal(idle, free());
  deal(busy, free());
  // If idle shards still have unused credits, the credits aren't scarce. Otherwise, the shards
  // with large claims must give up credits, or they would keep their lead for as long as they have
  // jobs.
  if (sum(idle, spareOf) > 0) return;
  level(shares, Math.min(...busy.map(claimOf)));
  deal(busy, free());
}

/** Takes up to `count` unused credits, first from the shares that have the most. */
function takeSpare(shares: Share[], count: number): void {
  if (count <= 0) return;
  for (const share of shares.sort((a, b) => spareOf(b) - spareOf(a))) {
    const taken = Math.min(spareOf(share), count);
    share.credits -= taken;
    count -= taken;
  }
}

/** Gives out `count` credits in equal parts. The neediest shares get the remainder. */
function deal(shares: Share[], count: number): void {
  if (count <= 0) return;
  for (const [at, share] of shares.sort(byNeed).entries()) {
    const part = Math.ceil(count / (shares.length - at));
    if (part > 0) share.credits = claimOf(share) + part;
    count -= part;
  }
}

/** Each share gives up half of its lead over the smallest claim, as its jobs end. */
function level(shares: readonly Share[], claimMin: number): void {
  for (const share of shares) {
    // A credit that moved on before its job arrived would never be used.
    if (spareOf(share) > 0 && !share.hasNewJob) continue;
    share.credits = Math.min(
      share.credits,
      Math.floor((claimOf(share) + claimMin) / 2),
    );
  }
}

export function sum<Item>(
  items: Iterable<Item>,
  countOf: (item: Item) => number,
): number {
  let total = 0;
  for (const item of items) total += countOf(item);
  return total;
}
