/** Both ways of docs/operations/passwords.md, with programs that keep running. */

import { assertEquals } from "@std/assert";
import { connect, type ConnectOptions } from "../../../client/client.ts";
import { rejectsWith } from "../../client/helpers.ts";
import {
  ANN,
  COMMAND_MS_MAX,
  operationsTest,
} from "../../harness/operations.ts";

operationsTest("operations: passwords are rotated", {}, async (page) => {
  const { addresses, tls: { ca } } = page.cluster;
  const logIn = (login: ConnectOptions) =>
    connect(addresses, {
      ...login,
      tls: { ca },
      database: "orders",
      timeoutMs: COMMAND_MS_MAX,
    });
  const path = page.cluster.path("ann.password");
  Deno.writeTextFileSync(path, ANN.password);
  const password = async () => (await Deno.readTextFile(path)).trim();
  await using first = await logIn({ user: "ann", password });
  const watch = first.watch({ key: "flag" });
  await watch.started();

  const withFunction = page.section("Rotate a password with a function");
  await withFunction.next();
  await first.put("between", "");
  const starting = logIn({ user: "ann", password });
  await withFunction.rest();
  await using started = await starting;
  await rejectsWith("AUTH_FAILED", logIn(ANN));
  await started.put("flag", "on");
  assertEquals((await watch.next()).value?.key, "flag");

  const withUser = page.section("Rotate a password with a second user");
  await withUser.next();
  await using second = await logIn({
    user: "ann2",
    password: "another long password",
  });
  await first.put("flag", "both");
  await withUser.rest();
  assertEquals((await second.get("flag"))?.text(), "both");
  const deleted = logIn({ user: "ann", password: await password() });
  await rejectsWith("AUTH_FAILED", deleted);
});
