import { assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { Audit, describeChange } from "../../service/audit.ts";
import { ANONYMOUS } from "../../store/caller.ts";

Deno.test("audit: an unauthenticated client can't fill the log", async () => {
  const lines: string[] = [];
  let nowMs = 0;
  const audit = new Audit((text) => lines.push(text), () => nowMs);
  const refuse = () => Promise.reject(new DkvError("AUTH_REQUIRED", "no"));
  const attempt = () =>
    assertRejects(() => audit.run("do", { caller: ANONYMOUS }, refuse));
  for (let at = 0; at < 200; at++) await attempt();
  assertEquals(lines.length, 60);
  await audit.run("succeed", { caller: ANONYMOUS }, () => Promise.resolve());
  assertEquals(lines.pop(), "audit: succeed");
  nowMs += 60_000;
  await attempt();
  assertEquals(lines.slice(60), [
    "audit: 140 more actions failed",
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
