/** The console's search without an index, on lists that a test controls. */

import { assert, assertEquals, assertLessOrEqual } from "@std/assert";
import { fromLatin1 } from "../../base/encoding/latin1.ts";
import { DkvError } from "../../base/errors.ts";
import { Entry } from "../../client/calls/result.ts";
import { MATCHES_BYTES_MAX, MATCHES_MAX, Scan } from "../../console/scan.ts";
import { FakeTime } from "../client/fake_time.ts";

const keyOf = (at: number) => String(at).padStart(6, "0");

/** A scan that keeps the values which begin with the byte 1. `before` runs before each key. */
function scanOf(
  keys: number,
  { valueOf, before }: {
    valueOf(at: number): Uint8Array;
    before?(at: number): void;
  },
): Scan {
  const revisions = {
    createRevision: 1,
    modRevision: 1,
    version: 1,
    lease: 0n,
  };
  return new Scan({
    async *list({ from, signal, onPassed }) {
      const first = from === null ? 0 : parseInt(from);
      for (let at = first; at < keys; at++) {
        before?.(at);
        signal.throwIfAborted();
        const value = valueOf(at), keyBytes = fromLatin1(keyOf(at));
        if (value[0] === 1) yield new Entry({ keyBytes, value, ...revisions });
        onPassed({ scanned: 1, cursor: keyOf(at + 1) });
      }
    },
    onProgress() {},
  });
}

Deno.test("scan: it sees each key once, through quotas, stops and failures within a page", async () => {
  using time = new FakeTime();
  const refuse = (code: "QUOTA_EXCEEDED" | "NO_LEADER") => () => {
    throw new DkvError(code, "Refused");
  };
  const surprises = new Map<number, () => void>([
    [0, refuse("QUOTA_EXCEEDED")],
    [700, refuse("QUOTA_EXCEEDED")],
    [1500, () => scan.stop()],
    [2200, refuse("NO_LEADER")],
  ]);
  const scan: Scan = scanOf(3000, {
    valueOf: (at) => Uint8Array.of(at % 2),
    before(at) {
      const surprise = surprises.get(at);
      surprises.delete(at);
      surprise?.();
    },
  });
  const progress = () => [scan.state, scan.scannedKeys, scan.error !== null];
  const running = scan.run();
  for (const scanned of [0, 700]) {
    await time.advanceWhile(() =>
      scan.state !== "throttled" || scan.scannedKeys < scanned
    );
    assertEquals(progress(), ["throttled", scanned, false]);
  }
  await time.advanceUntil(running);
  assertEquals(progress(), ["stopped", 1500, false]);
  await scan.run();
  assertEquals(progress(), ["failed", 2200, true]);
  await scan.run();
  assertEquals(progress(), ["done", 3000, false]);
  assertEquals(
    scan.found.map(({ key }) => key),
    Array.from({ length: 1500 }, (_, at) => keyOf(2 * at + 1)),
  );
});

Deno.test("scan: its matches are bounded in number and in bytes", async () => {
  const small = { valueOf: () => Uint8Array.of(1) };
  for (
    const [keys, state] of [
      [MATCHES_MAX, "done"],
      [MATCHES_MAX + 1, "full"],
    ] as const
  ) {
    const scan = scanOf(keys, small);
    await scan.run();
    assertEquals([scan.state, scan.found.length], [state, MATCHES_MAX]);
  }
  const response = new Uint8Array(MATCHES_BYTES_MAX / 4).fill(1);
  const scan = scanOf(100, {
    valueOf: () => response.subarray(response.length / 2),
  });
  await scan.run();
  assertEquals(scan.state, "full");
  const kept = scan.found.reduce(
    (sum, { value }) => sum + value.buffer.byteLength,
    0,
  );
  assert(kept > 0);
  assertLessOrEqual(kept, MATCHES_BYTES_MAX);
});
