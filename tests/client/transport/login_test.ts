/** Attempts to log in, in fake time. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { performance } from "../../../base/time/timer.ts";
import { withCaller } from "../../../client/transport/caller.ts";
import { Login, type LogInCall } from "../../../client/transport/login.ts";
import { isOutage } from "../../../client/transport/retry.ts";
import { FakeTime } from "../fake_time.ts";

const node =
  (({ password }) =>
    password === "right"
      ? Promise.resolve({ token: "token" })
      : Promise.reject(new DkvError("AUTH_FAILED", "Wrong"))) as LogInCall;

/** Runs one attempt, and returns its token or its error. */
async function attempt(login: Login, time: FakeTime): Promise<unknown> {
  let outcome: unknown;
  login.attempt(node).catch((error) => error).then((end) => outcome = end);
  while (outcome === undefined) await time.advance(25);
  return outcome;
}

const FAULTS: Record<string, () => string | Promise<string>> = {
  "is wrong": () => "hunter2",
  throws() {
    throw new Error("hunter2");
  },
  rejects: () => Promise.reject(new DkvError("CANCELLED", "hunter2")),
  "returns no text": () => ["hunter2"] as never,
};

for (const [name, fault] of Object.entries(FAULTS)) {
  Deno.test(`login: a function that ${name} is called again, with pauses`, async () => {
    using time = new FakeTime();
    let read = fault;
    const login = new Login({ user: "app", password: () => read() });
    const startMs = performance.now();
    for (let count = 0; count < 30; count++) {
      const error = withCaller(await attempt(login, time));
      assert(error instanceof DkvError && isOutage(error));
      assertEquals(error.code, "AUTH_FAILED");
      assert(!error.message.includes("hunter2"));
    }
    // A node allows ten wrong passwords, and one more each second.
    assert(30 <= 10 + (performance.now() - startMs) / 1000);
    read = () => "right";
    assertEquals([await attempt(login, time), login.failure], ["token", null]);
  });
}

Deno.test("login: a refused text is sent once a second, and each attempt fails at once", async () => {
  using time = new FakeTime();
  const login = new Login({ user: "app", password: "wrong" });
  let requests = 0;
  const counting: LogInCall = (request) => (requests++, node(request));
  for (let count = 0; count < 30; count++) {
    const error = await assertRejects(() => login.attempt(counting), DkvError);
    assertEquals([error.code, isOutage(error)], ["AUTH_FAILED", false]);
    await time.advance(100);
  }
  assertEquals(requests, 3);
  const accepting: LogInCall = (request) =>
    node({ ...request, password: "right" });
  assertEquals(await login.attempt(accepting), "token");
});

Deno.test("login: a function that hangs is called again", async () => {
  using time = new FakeTime();
  let calls = 0;
  const password = () => ++calls > 1 ? "right" : new Promise<string>(() => {});
  const login = new Login({ user: "app", password });
  const first = attempt(login, time);
  assertEquals(login.failure?.code, "AUTH_FAILED");
  assert(isOutage(await first));
  assertEquals(await attempt(login, time), "token");
});

Deno.test("login: closing ends the wait for the function", async () => {
  const login = new Login({
    user: "app",
    password: () => new Promise(() => {}),
  });
  const waiting = login.attempt(node);
  login.close(new Error("closed"));
  await assertRejects(() => waiting, Error, "closed");
});

Deno.test("login: a refused password says if it ends with a line break", async () => {
  using time = new FakeTime();
  for (const password of ["right\n", "right\r\n", () => "right\n", "wrong"]) {
    const error = await attempt(new Login({ user: "app", password }), time);
    assert(error instanceof DkvError && error.code === "AUTH_FAILED");
    assertEquals(error.message.includes("line break"), password !== "wrong");
  }
});
