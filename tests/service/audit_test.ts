import { assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { Logger } from "../../base/monitoring/log.ts";
import { Audit, describeChange } from "../../service/audit.ts";
import { ANONYMOUS } from "../../store/users/caller.ts";

function start() {
  const lines: string[] = [];
  const clock = { nowMs: 0 };
  const logger = new Logger({
    node: "n1",
    onEvent: ({ text }) => lines.push(text),
  });
  const audit = new Audit(
    (text, fields) => logger.info(text, fields),
    () => clock.nowMs,
  );
  return { audit, lines, clock };
}

const EVENT = {
  kind: "delete range",
  user: "ann",
  from: "10.0.0.1:1",
  result: "done",
} as const;

Deno.test("audit: the flood of one client hides no other client, and is counted", () => {
  const { audit, lines, clock } = start();
  for (let at = 0; at < 1000; at++) {
    audit.record({ ...EVENT, from: `10.0.0.1:${at}` });
  }
  assertEquals(lines.splice(0).length, 60);
  for (
    const other of [
      { user: "bob" },
      { from: "10.0.0.2:1" },
      { database: "shop" },
    ]
  ) audit.record({ ...EVENT, ...other });
  assertEquals(lines.splice(0).length, 3);
  audit.flush();
  audit.flush();
  assertEquals(lines.splice(0), [
    "audit: 940 more of: delete range user=ann from=10.0.0.1 result=done",
  ]);
  clock.nowMs += 2000;
  for (let at = 0; at < 10; at++) audit.record(EVENT);
  assertEquals(lines.length, 2);
});

Deno.test("audit: a flood from many addresses is bounded, and hides no other kind", () => {
  const { audit, lines, clock } = start();
  const failure = { ...EVENT, result: "PERMISSION_DENIED" };
  const flood = () => {
    for (let at = 0; at < 5000; at++) {
      audit.record({ ...failure, from: `10.0.0.${at % 250}:1` });
    }
    return lines.splice(0).length;
  };
  assertEquals(flood(), 300);
  clock.nowMs += 1000;
  assertEquals(flood(), 5);
  audit.record(EVENT);
  audit.record({ ...failure, kind: "log in" });
  assertEquals(lines.splice(0).length, 2);
  audit.flush();
  const counts = lines.map((line) => Number(line.split(" ")[1]));
  assertEquals(
    [counts.length, counts.reduce((a, b) => a + b)],
    [101, 10_000 - 305],
  );
});

Deno.test("audit: a name can forge neither a line nor a field", () => {
  const { audit, lines } = start();
  audit.record({ ...EVENT, action: "a\n user=root", user: 'b"\n' });
  assertEquals(lines, [
    String.raw`audit: a user\x3droot user="b\"\n" from=10.0.0.1:1 result=done`,
  ]);
});

Deno.test("audit: an unauthenticated client can't fill the log", async () => {
  const lines: string[] = [];
  let nowMs = 0;
  const audit = new Audit((text) => lines.push(text), () => nowMs);
  const refuse = () => Promise.reject(new DkvError("AUTH_REQUIRED", "no"));
  const attempt = () =>
    assertRejects(
      () => audit.run("do", { caller: ANONYMOUS }, refuse),
      DkvError,
      "no",
    );
  for (let at = 0; at < 200; at++) await attempt();
  assertEquals(lines.length, 60);
  await audit.run("succeed", { caller: ANONYMOUS }, () => Promise.resolve());
  assertEquals(lines.pop(), "audit: succeed");
  nowMs += 60_000;
  for (let at = 0; at < 10; at++) audit.tick();
  await attempt();
  assertEquals(lines.slice(60), [
    "audit: 140 more of: failed administer",
    "audit: do",
  ]);
  const access = {
    database: "main",
    isReadOnly: false,
    isInCatalogue: false,
    tokenDigest: "digest",
  };
  assertEquals(
    describeChange({ type: "addTokenUser", user: "web", access }),
    'addTokenUser user "web" database "main"',
  );
  const long = { type: "addRole", role: "r".repeat(1_000_000) } as const;
  assertEquals(describeChange(long), `addRole role "${"r".repeat(40)}"…`);
});

Deno.test("audit: small deletes can't hide a large delete", () => {
  const sizes: unknown[] = [];
  const audit = new Audit(
    (_, { changed, keys }) => sizes.push(keys ?? changed),
    () => 0,
  );
  const event = {
    kind: "delete range",
    user: "ann",
    from: "10.0.0.7:1",
    result: "done",
  } as const;
  for (let count = 0; count < 400; count++) {
    audit.record({ ...event, changed: 1000 });
  }
  audit.record({ ...event, changed: 250, keys: 1001, revision: 7 });
  assertEquals(sizes.slice(59), [1000, 1001]);
});
