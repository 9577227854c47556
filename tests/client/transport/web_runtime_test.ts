import { AsyncLocalStorage } from "node:async_hooks";
import { assertEquals, assertThrows } from "@std/assert";
import {
  createAsyncContext,
  inPresentContext,
} from "../../../client/transport/web_runtime.ts";

Deno.test("web runtime: uses the AsyncLocalStorage of the runtime", () => {
  const user = createAsyncContext<string>()!;
  const whoIs = user.run("ann", () => inPresentContext(() => user.getStore()));
  assertEquals(user.run("bob", whoIs), "ann");
});

Deno.test("web runtime: calls a function once, also if it throws, or if its context is refused", () => {
  let calls = 0;
  const fail = () => {
    throw new RangeError(`call ${++calls}`);
  };
  assertThrows(inPresentContext(fail), RangeError, "call 1");
  class OfEndedRequest extends AsyncLocalStorage<unknown> {
    static override snapshot() {
      return () => {
        throw new Error("Cannot call this function outside of its request");
      };
    }
  }
  Object.assign(globalThis, { AsyncLocalStorage: OfEndedRequest });
  try {
    assertThrows(inPresentContext(fail), RangeError, "call 2");
  } finally {
    Reflect.deleteProperty(globalThis, "AsyncLocalStorage");
  }
});
