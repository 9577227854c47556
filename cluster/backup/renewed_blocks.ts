/**
 * Writes each renewed TTL of a backup into its version. A renewal is stored separately and refers
 * to its version by position. A restore gives the versions new positions, so the renewals would be
 * lost otherwise.
 *
 * @module
 */

import {
  leaseOfDeadline,
  renewedPosition,
} from "../../proto/formats/deadline.ts";
import type { LeaseRow } from "../../store/rows.ts";
import type { Block } from "../disk/version_block.ts";
import type { Chain, Stop } from "./chain.ts";

/** Unix times by the positions of versions. */
type Deadlines = Map<number, number>;

/**
 * Yields the blocks with the versions of a chain, up to the point `stop`. It reads the renewals of
 * the full section side by side with the versions, because both are sorted by position, and holds
 * only the later renewals in memory.
 */
export async function* renewedBlocks(
  chain: Chain,
  stop: Stop,
): AsyncGenerator<Block[]> {
  const later: Deadlines = new Map();
  for await (const page of chain.leases(stop)) addRenewals(later, page);
  await using scan = chain.scannedRenewals();
  const scanned: Deadlines = new Map();
  let scannedPosition = 0;
  const deadlineAt = (position: number) =>
    later.get(position) ?? scanned.get(position);
  for await (const page of chain.blocks(stop)) {
    const { last } = page.at(-1)!;
    while (scannedPosition < last) {
      const { done, value: rows } = await scan.next();
      scannedPosition = done ? Infinity : addRenewals(scanned, rows);
    }
    yield later.size + scanned.size === 0
      ? page
      : page.map((block) => renewed(block, deadlineAt));
    for (const position of scanned.keys()) {
      if (position > last) break;
      scanned.delete(position);
    }
  }
}

/**
 * Adds the renewals among some rows. A renewal is stored like a lease, with an id that encodes the
 * position of its version. Returns the position of the last renewal, or 0.
 */
function addRenewals(deadlines: Deadlines, rows: readonly LeaseRow[]): number {
  let last = 0;
  for (const { lease, deadlineMs } of rows) {
    const position = renewedPosition(lease);
    if (position === null) continue;
    deadlines.set(position, deadlineMs);
    last = position;
  }
  return last;
}

/** Decodes the block only if it has a renewed version. */
function renewed(
  block: Block,
  deadlineAt: (position: number) => number | undefined,
): Block {
  for (const cursor = block.cursor(); cursor.next();) {
    if (deadlineAt(cursor.position) === undefined) continue;
    return block.with(
      block.versions().map((row) => {
        const deadlineMs = deadlineAt(row.position);
        return deadlineMs === undefined
          ? row
          : { ...row, lease: leaseOfDeadline(deadlineMs) };
      }),
    );
  }
  return block;
}
