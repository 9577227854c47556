/** The interactive shell, in a real terminal. */

import { assert, assertEquals } from "@std/assert";
import { ONE_NODE, TestCluster } from "../harness/cluster.ts";
import {
  denoArgs,
  runOn,
  shellWord,
  Terminal,
  terminalTest,
} from "../harness/dkv.ts";

/** A pattern for the output of a command, and the prompt after it. */
function answer(output: string): RegExp {
  return new RegExp(`${output}[^]*\\d> `);
}

terminalTest("cli: the shell", async () => {
  await using cluster = await TestCluster.start(ONE_NODE);
  const history = cluster.path(".dkv_history");
  Deno.writeTextFileSync(history, "put old 1\n", { mode: 0o644 });
  const words = [
    Deno.execPath(),
    ...denoArgs(["--endpoints", `${cluster.addresses}`]),
  ];
  const shell = new Terminal(`exec ${words.map(shellWord).join(" ")}`, {
    DKV_HISTORY: history,
  });
  await shell.screen.until(/\d> /);
  await shell.type("\x1b[A\r", answer("version 1"));
  await checkWords(shell);
  await checkInterruptions(shell, cluster);
  await cluster.stop("node1");
  await shell.type("get old\r", answer("dkv: "));
  await cluster.restart("node1");
  await shell.type("get old\r", answer("\n1\r"));
  await shell.type("user add ann\r", /password of ann: /);
  const typed = await shell.type("hunter2\r", answer("no effect yet"));
  assert(!typed.includes("hunter2"), typed);
  await shell.type("user password ann hunter2\r", answer("takes NAME"));
  await shell.type("get a --endpoints dkv://a:hunter2@b\r", answer("can see"));
  await checkRecall(shell);
  await shell.type("\x04", /\n/);
  assertEquals((await shell.end()).code, 0);
  const saved = Deno.readTextFileSync(history);
  assert(saved.includes("\nwatch ") && !saved.includes("hunter2"), saved);
  assertEquals(Deno.statSync(history).mode! & 0o777, 0o600);
});

/** The arrow key recalls no line with a password, wherever the password was typed. */
async function checkRecall(shell: Terminal): Promise<void> {
  await shell.type("put last 1\r", answer("version 1"));
  // The pasted password looks like a command.
  await shell.type("user add bob\rget hunter2\r", answer("no effect yet"));
  await shell.type("user passwd bob\r", answer("dkv: "));
  await shell.type("hunter2\r", answer("Unknown command"));
  await shell.type("get a --token hunter2\r", answer("dkv: "));
  await shell.type("get https://a/?access_token=hunter2\r", answer("dkv: "));
  await shell.type("\x1b[A\r", answer("version 2"));
}

/** Quotes, errors, pasted lines and completion. */
async function checkWords(shell: Terminal): Promise<void> {
  await shell.type(`put "my key" 'a "b"'\r`, answer("version 1"));
  await shell.type(`dkv put json {"a":1}\rget json\r`, answer('\n{"a":1}'));
  await shell.type("ge\t", /get|t/);
  await shell.type(" my\t", /key"/);
  await shell.type("\r", answer('\na "b"'));
  await shell.type("put a 'b\r", answer("unclosed quote"));
  await shell.type("put a -\r", answer("standard input"));
  await shell.type("incr json\r", answer("dkv: "));
  // The second command reuses the connections of the first.
  for (const _ of [1, 2]) {
    await shell.type("restore --cancel\r", answer("No restore is unfinished"));
  }
  await shell.type("del old\x03count\r", answer("\n3\r"));
}

/** Ctrl-C ends commands that catch it, and commands that don't. */
async function checkInterruptions(
  shell: Terminal,
  cluster: TestCluster,
): Promise<void> {
  await shell.type("watch old --revision 1\r", /\t1\r/);
  await shell.type("\x03", answer(""));
  await shell.type("lock job\r", /press Ctrl-C/);
  await shell.type("\x03", answer(""));
  assertEquals((await runOn(cluster, "locks")).code, 1);
  using silent = Deno.listen({ hostname: "127.0.0.1", port: 0 });
  const flags = `--endpoints 127.0.0.1:${silent.addr.port} --timeout 1h`;
  await shell.type(`get a ${flags}\r`, /\n/);
  using _ = await silent.accept();
  await shell.type("\x03", answer(""));
  await shell.type("lock job -- sh -c 'echo $((6 * 7))'\r", answer("\n42"));
}
