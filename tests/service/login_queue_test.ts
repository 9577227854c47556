import { assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { LIMITS } from "../../base/limits.ts";
import { LoginQueue } from "../../service/login_queue.ts";

/** A queue that counts its hashes and the time that it waits. A password is its own hash. */
function start() {
  const spent = { hashes: 0, ms: 0 };
  const queue = new LoginQueue({
    verify(password, hash) {
      spent.hashes++;
      return Promise.resolve(password === hash);
    },
  }, {
    nowMs: () => spent.ms,
    after(delayMs, run) {
      spent.ms += delayMs;
      run();
      return () => {};
    },
  });
  const logIn = (
    password: string,
    { name = "ann", address = "10.0.0.1", hash = "right", cancelled = false } =
      {},
  ) =>
    queue.verify({
      name,
      password,
      hash,
      reader: { cancelled, getPeer: () => `${address}:1` },
    });
  return { spent, logIn };
}

/** The different verdicts of concurrent logins. */
async function verdicts(
  length: number,
  logIn: (at: number) => Promise<boolean>,
) {
  return [
    ...new Set(await Promise.all(Array.from({ length }, (_, at) => logIn(at)))),
  ];
}

Deno.test("login_queue: programs with the same password cost one hash, and never wait", async () => {
  const { spent, logIn } = start();
  assertEquals(await verdicts(1000, () => logIn("outdated")), [false]);
  assertEquals(
    await verdicts(
      1000,
      (at) => logIn("right", { address: `10.0.0.${at % 9}` }),
    ),
    [true],
  );
  assertEquals(spent, { hashes: 2, ms: 0 });
  assertEquals(await logIn("right", { hash: "changed" }), false);
});

Deno.test("login_queue: after ten guesses, each takes a second, and the right password still works", async () => {
  for (const nameOf of [() => "ann", (at: number) => `user${at}`]) {
    const { spent, logIn } = start();
    await logIn("right", { address: "10.0.0.2" });
    await verdicts(30, (at) => logIn(`guess${at}`, { name: nameOf(at) }));
    assertEquals(spent.ms, 20_000);
    assertEquals([await logIn("right"), spent.ms], [true, 21_000]);
  }
});

Deno.test("login_queue: guesses from many addresses are slowed down, but not the user's usual address", async () => {
  const { spent, logIn } = start();
  await logIn("right");
  await verdicts(105, (at) => logIn(`guess${at}`, { address: `10.1.0.${at}` }));
  assertEquals([await logIn("right"), spent.ms], [true, 5000]);
});

Deno.test("login_queue: cancelled logins cost nothing, and one address can't fill the queue", async () => {
  const { spent, logIn } = start();
  await assertRejects(
    () => logIn("right", { cancelled: true }),
    DkvError,
    "cancelled",
  );
  assertEquals(spent.hashes, 0);
  const large = "x".repeat(LIMITS.loginBytesMax / 2);
  const outcomes = [
    logIn(large, { cancelled: true }),
    logIn("right"),
    logIn("right", { address: "10.0.0.2" }),
  ];
  assertEquals(
    await Promise.all(outcomes.map((one) => one.catch(({ code }) => code))),
    ["CANCELLED", "OVERLOADED", true],
  );
  assertEquals(await logIn("right"), true);
});
