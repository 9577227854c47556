/**
 * Shows in the console how a key expires. A key's field `lease` is 0, the id of a lease, or the
 * deadline of its TTL (`proto/formats/deadline.ts`). The time that is left counts down, also on a
 * page that doesn't poll.
 *
 * @module
 */

import { useEffect, useState } from "preact/hooks";
import {
  deadlineOf,
  isDeadline,
  type LeaseOrDeadline,
} from "../proto/formats/deadline.ts";
import { durationText } from "./units.ts";

const TICK_MS = 1000;

/** `TTL 45 s`, `expired` or `lease`; nothing for a key that doesn't expire. */
export function Expiry({ lease }: { lease: LeaseOrDeadline }): string {
  const leftMs = useTimeLeftMs(lease);
  if (!isDeadline(lease)) return lease === 0n ? "" : "lease";
  return leftMs > 0 ? `TTL ${durationText(leftMs)}` : "expired";
}

/** The time until a TTL ends, which renders the component each second; Infinity without a TTL. */
export function useTimeLeftMs(lease: LeaseOrDeadline): number {
  const [, setTicks] = useState(0);
  useEffect(() => {
    if (!isDeadline(lease)) return;
    const timer = setInterval(() => setTicks((ticks) => ticks + 1), TICK_MS);
    return () => clearInterval(timer);
  }, [lease]);
  return deadlineOf(lease) - Date.now();
}
