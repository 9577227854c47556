import process from "node:process";
import { test, vi } from "vitest";
import addScenarios from "./scenarios.cjs";

// As a setup file of the program would.
if (process.env.FAKE_BEFORE_IMPORT) vi.useFakeTimers();
const { connect } = await import("@dkv/client");

addScenarios({
  test,
  connect,
  timers: {
    enable: () => vi.useFakeTimers(),
    skip: (ms) => vi.advanceTimersByTimeAsync(ms),
    disable: () => vi.useRealTimers(),
  },
});
