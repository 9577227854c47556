import { assertEquals } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import {
  Verification,
  type VerifiedFile,
} from "../../../cluster/verification/verification.ts";

const INTERVAL_MS = 60_000;
const START_MS = 1e9;
const DAMAGE = new DkvError("DATA_CORRUPT", "damaged");

class FakeFile implements VerifiedFile {
  readonly name: string;
  error: unknown = null;
  reads = 0;
  isGone = false;
  hasMajorityWithout = true;
  isSlow = false;
  /** Ends the running verification. */
  finish: (() => void) | null = null;

  constructor(name: string) {
    this.name = name;
  }

  verify(done: (error: unknown) => void) {
    this.reads++;
    this.finish = () => {
      this.finish = null;
      done(this.error);
    };
    return () => this.finish = null;
  }

  isObsolete = () => this.isGone;
  isDispensable = () => this.hasMajorityWithout;
  fail = () => this.isGone = true;
}

function scene({ openMs = 0 } = {}) {
  const [a, b] = [new FakeFile("a"), new FakeFile("b")];
  let nowMs = 0;
  const verification = new Verification({
    settings: { verifyIntervalMs: INTERVAL_MS },
    clock: { nowMs: () => nowMs, wallMs: () => START_MS + nowMs },
    files: () => [a, b],
    failedChecks: () => [],
    isOpening: () => nowMs < openMs,
    hasRepairTurn: () => true,
    logger: { info() {}, warn() {}, error() {} },
  });
  const runFor = (ms: number) => {
    for (const endMs = nowMs + ms; nowMs < endMs; nowMs += 100) {
      verification.tick();
      for (const file of [a, b]) if (!file.isSlow) file.finish?.();
    }
  };
  return { a, b, verification, runFor };
}

Deno.test("verification: the start is the first pass, and one follows in each interval", () => {
  const { a, b, verification, runFor } = scene({ openMs: 1000 });
  runFor(1000);
  assertEquals(verification.state.verifiedAtMs, 0);
  runFor(1000);
  assertEquals([verification.state.verifiedAtMs, a.reads], [START_MS, 0]);
  runFor(3 * INTERVAL_MS);
  assertEquals([a.reads, b.reads], [3, 3]);
  const verifiedAtMs = START_MS + 3 * INTERVAL_MS;
  assertEquals(verification.state, {
    verifiedAtMs,
    isOverdue: false,
    damaged: [],
  });
});

Deno.test("verification: it reads one file at a time, and leaves a file that is replaced", () => {
  const { a, b, verification, runFor } = scene();
  a.isSlow = true;
  for (let requests = 0; requests < 3; requests++) {
    verification.request();
    runFor(1000);
  }
  assertEquals([a.reads, b.reads], [1, 0]);
  a.isGone = true;
  runFor(5000);
  assertEquals([a.finish, a.reads, b.reads], [null, 1, 2]);
});

Deno.test("verification: a worker that fails stops nothing, but the pass becomes overdue", () => {
  const { a, b, verification, runFor } = scene();
  a.error = new DkvError("INTERNAL", "no thread");
  runFor(2 * INTERVAL_MS + 1000);
  assertEquals(
    [a.isGone, b.reads, verification.state.isOverdue],
    [false, 2, true],
  );
  a.error = null;
  runFor(INTERVAL_MS);
  assertEquals(verification.state.isOverdue, false);
});

Deno.test("verification: a repair waits for a majority, and happens only if damage is left", () => {
  const { a, b, verification, runFor } = scene();
  a.error = b.error = DAMAGE;
  a.hasMajorityWithout = b.hasMajorityWithout = false;
  runFor(INTERVAL_MS + 20_000);
  assertEquals([verification.state.damaged, a.reads], [["a", "b"], 1]);
  a.error = null;
  a.hasMajorityWithout = b.hasMajorityWithout = true;
  runFor(10_000);
  assertEquals(
    [verification.state.damaged, a.isGone, b.isGone],
    [[], false, true],
  );
});
