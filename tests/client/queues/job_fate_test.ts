import { assertEquals } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import {
  GiveUpError,
  RetryAfterError,
} from "../../../client/queues/handler_errors.ts";
import {
  type FailedJob,
  type Fate,
  fateOf,
  REFUSAL_PAUSE_MS,
  TIMEOUTS_MAX,
} from "../../../client/queues/job_fate.ts";

/** How a case differs from the first run of a plain job, in an open session. */
type Facts = Partial<Omit<FailedJob, "run" | "error"> & FailedJob["run"]>;

const BUG = new TypeError("A bug of the handler");
const REFUSAL = new DkvError("QUOTA_EXCEEDED", "");
const TIMEOUT = new DkvError("DEADLINE_EXCEEDED", "");
const GIVE_UP = new GiveUpError("", { cause: REFUSAL });
const RETRY_AFTER = new RetryAfterError(7, { cause: REFUSAL });
const TIME_LIMIT = new DOMException("", "TimeoutError");

const FAIL: Fate = { type: "fail" };
const DROP: Fate = { type: "drop" };
const WAIT: Fate = { type: "wait", kind: "refusal" };
const WAIT_AFTER_TIMEOUT: Fate = { type: "wait", kind: "timeout" };
const WAIT_IN_STORE: Fate = { type: "retryAfter", delayMs: REFUSAL_PAUSE_MS };

// deno-fmt-ignore
const RULES: Record<string, [error: unknown, facts: Facts, fate: Fate][]> = {
  "a fault uses up a retry": [
    [BUG,         {},                                             FAIL],
    ["a string",  {},                                             FAIL],
    [BUG,         { isSessionOpen: false },                       FAIL],
    [BUG,         { hasRateLimit: true },                         FAIL],
    [BUG,         { mayHaveCompleted: true },                     FAIL],
    [TIME_LIMIT,  { timeout: TIME_LIMIT, isInterrupted: true },   FAIL],
  ],
  "a handler can choose, whatever the cause of its error": [
    [GIVE_UP,     {},                         { type: "giveUp" }],
    [GIVE_UP,     { isSessionOpen: false },   { type: "giveUp" }],
    [RETRY_AFTER, {},                         { type: "retryAfter", delayMs: 7 }],
    [RETRY_AFTER, { hasRateLimit: true },     { type: "retryAfter", delayMs: 7 }],
  ],
  "a refused job waits, however often it has run": [
    [REFUSAL,     {},                                             WAIT],
    [REFUSAL,     { attempt: 100, timeouts: TIMEOUTS_MAX },       WAIT],
    [REFUSAL,     { keepsKey: true },                             WAIT],
    [REFUSAL,     { mayHaveCompleted: true }, { type: "askThenWait", kind: "refusal" }],
  ],
  "the error of an interrupted handler doesn't count": [
    [BUG,         { isInterrupted: true },                        WAIT],
    [GIVE_UP,     { isInterrupted: true },                        WAIT],
    [RETRY_AFTER, { isInterrupted: true },                        WAIT],
  ],
  "some jobs wait in the store": [
    [REFUSAL,     { hasRateLimit: true, attempt: 100 },           WAIT_IN_STORE],
    [REFUSAL,     { isTenantsSuspect: true },                     WAIT_IN_STORE],
    [REFUSAL,     { keepsKey: true, mayHaveCompleted: true },     WAIT_IN_STORE],
  ],
  "a closed session drops an excused job": [
    [REFUSAL,     { isSessionOpen: false },                       DROP],
    [REFUSAL,     { isSessionOpen: false, hasRateLimit: true },   DROP],
    [TIMEOUT,     { isSessionOpen: false },                       DROP],
    [BUG,         { isSessionOpen: false, isInterrupted: true },  DROP],
  ],
  "only a few timeouts are excused": [
    [TIMEOUT,     { timeouts: TIMEOUTS_MAX - 1, attempt: 100 },       WAIT_AFTER_TIMEOUT],
    [TIMEOUT,     { timeouts: TIMEOUTS_MAX },                         FAIL],
    [TIMEOUT,     { timeouts: TIMEOUTS_MAX, isSessionOpen: false },   FAIL],
    [TIMEOUT,     { hasRateLimit: true, attempt: TIMEOUTS_MAX },      WAIT_IN_STORE],
    [TIMEOUT,     { hasRateLimit: true, attempt: TIMEOUTS_MAX + 1 },  FAIL],
    [TIMEOUT,     { mayHaveCompleted: true }, { type: "askThenWait", kind: "timeout" }],
  ],
};

function failedJob(error: unknown, facts: Facts): FailedJob {
  const {
    timeout = null,
    isInterrupted = false,
    mayHaveCompleted = false,
    keepsKey = false,
    ...others
  } = facts;
  return {
    error,
    run: { timeout, isInterrupted, mayHaveCompleted, keepsKey },
    attempt: 1,
    timeouts: 0,
    hasRateLimit: false,
    isTenantsSuspect: false,
    isSessionOpen: true,
    ...others,
  };
}

for (const [rule, cases] of Object.entries(RULES)) {
  Deno.test(`job fate: ${rule}`, () => {
    for (const [error, facts, fate] of cases) {
      const name = `${error} with ${JSON.stringify(facts)}`;
      assertEquals(fateOf(failedJob(error, facts)), fate, name);
    }
  });
}
