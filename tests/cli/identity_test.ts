/** How the command line gets the password to log in with. */

import { assertEquals, assertStringIncludes } from "@std/assert";
import { run } from "../harness/dkv.ts";
import { needs } from "../harness/needs.ts";

needs(
  ["run"],
  "identity: the input of a command is never taken for the password of --user",
  async () => {
    // Nothing listens there, and no command gets that far.
    const login = ["--user", "ann", "--endpoints", "127.0.0.1:1"];
    const commands = [
      ["put", "key", "-"],
      ["put", "key", "--file", "-"],
      ["txn", "-"],
      ["import", "-"],
      ["user", "add", "bob"],
      ["user", "password", "bob"],
      ["lock", "name", "--", "cat"],
      ["get", "key"],
    ];
    await Promise.all(commands.map(async (command) => {
      const [name = "", ...rest] = command;
      const { code, err } = await run([name, ...login, ...rest], {
        input: "then put key value\n",
      });
      assertEquals(code, 2, `${command.join(" ")}: ${err}`);
      assertStringIncludes(err, "Set DKV_PASSWORD to the password of ann");
    }));
  },
);

needs(
  ["run"],
  "identity: no message repeats a password in --user",
  async () => {
    const { code, err } = await run(["get", "key", "--user", "ann:hunter2"]);
    assertEquals([code, err.includes("hunter2")], [2, false], err);
  },
);
