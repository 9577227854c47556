/** The forwarding of aborts from one signal to others. */

import { getEventListeners } from "node:events";
import { assertEquals } from "@std/assert";
import { anySignal, forwardAbort } from "../../../client/calls/signals.ts";

Deno.test("signals: a combined signal has the reason of the first abort", () => {
  const [first, second] = [new AbortController(), new AbortController()];
  const either = anySignal([second.signal, first.signal]);
  assertEquals(either.aborted, false);
  first.abort("first");
  const late = anySignal([second.signal, first.signal]);
  second.abort("second");
  assertEquals([either.reason, late.reason], ["first", "first"]);
});

Deno.test("signals: calls share one listener, which goes with the last call", () => {
  const { signal } = new AbortController();
  const stops = [1, 2, 3].map(() =>
    forwardAbort(signal, new AbortController())
  );
  for (const stop of stops) {
    assertEquals(getEventListeners(signal, "abort").length, 1);
    stop();
  }
  assertEquals(getEventListeners(signal, "abort").length, 0);
});

Deno.test("signals: an abort reaches only the calls that haven't ended", () => {
  const program = new AbortController();
  const [ended, running] = [new AbortController(), new AbortController()];
  forwardAbort(program.signal, ended)();
  forwardAbort(program.signal, running);
  program.abort("stopped");
  assertEquals(
    [ended.signal.aborted, running.signal.reason],
    [false, "stopped"],
  );
});
