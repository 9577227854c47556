/** `dkv` in a terminal: the examples of the help texts, Ctrl-C, colors, escaping, completion. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertStringIncludes,
} from "@std/assert";
import { COMMANDS } from "../../cli/commands/all.ts";
import { TestCluster } from "../harness/cluster.ts";
import {
  endpoints,
  inTerminal,
  run,
  runInShell,
  runOn,
  shellPrelude,
  shellWord,
  Terminal,
  terminalTest,
} from "../harness/dkv.ts";
import { tempDir } from "../harness/needs.ts";

/** Examples that run until Ctrl-C. `locks_integration_test.ts` tests such commands. */
const ENDLESS: readonly string[] = ["dkv elect team/lead worker-7"];

/** Examples that need several nodes. `status_e2e_test.ts` tests them. */
const SEVERAL_NODES: readonly string[] = ["dkv transfer-leader"];

/** Examples that delete what others need. */
const LAST = ["del", "compact", "reclaim"].flatMap((name) =>
  COMMANDS[name]!.examples!
);

/** Exit codes other than 0. */
const CODES: Readonly<Record<string, number>> = {
  "dkv elect team/lead --leader": 1,
};

/** The expected output of some examples. */
const OUTPUT: Readonly<Record<string, RegExp>> = {
  "dkv put greeting hello": /^revision \d+, version \d+\n$/,
  "dkv get greeting": /^hello\n$/,
  "dkv ttl code": /^\d{5} ms left\n$/,
  "dkv ttl greeting": /^does not expire\n$/,
  "dkv rename code pin": /^revision \d+, version 1\n$/,
  "dkv list --keys-only":
    /^(.*\n)*greeting\n(.*\n)*logo\n(.*\n)*temperature\n(.*\n)*today\n/,
  "dkv watch --prefix gre --revision 1 --limit 1":
    /^\d+\tput\tgreeting\thello\n$/,
  "dkv count gre --partial": /^1\n$/,
  "dkv incr visits": /^1\n$/,
  "dkv lease ttl $id --keys": /^\d+ ms of 60000 ms left\nworkers\/7\n$/,
  "dkv lock jobs/nightly -- dkv locks jobs/": /^jobs\/nightly\s+holds/,
  "dkv status":
    /^a single node, for development\nNODE +ADDRESS[^\n]*\nnode1 .*leader/,
  "dkv compact --yes": /^old versions before revision \d+ deleted\n$/,
  "dkv export > all.jsonl": /^[\d,]+ records? exported in [^\n]*\n/m,
  "dkv import all.jsonl": /[\d,]+ records? imported in [^\n]*\n$/m,
  "dkv bench --clients 8 --seconds 0.5":
    /^OPERATION [^\n]*\nput +[1-9][^\n]*\nget +[1-9]/,
  'eval "$(dkv completions bash)"': /^$/,
};

terminalTest(
  "cli: every example of the help texts works; the output suits a terminal",
  async () => {
    const kvConnect = {};
    await using cluster = await TestCluster.start({ nodes: 1, kvConnect });
    await runExamples(cluster);
    await checkFormatting(cluster);
  },
);

async function runExamples(cluster: TestCluster): Promise<void> {
  Deno.writeTextFileSync(cluster.path("README.md"), "logo");
  Deno.mkdirSync(cluster.path("config"));
  Deno.copyFileSync(cluster.configPath, cluster.path("config/nodes.json"));
  const skipped = [...ENDLESS, ...SEVERAL_NODES, ...LAST];
  const examples = Object.values(COMMANDS).flatMap(({ examples = [] }) =>
    examples.filter((line) => !skipped.includes(line))
  );
  const all = [...examples, ...LAST];
  for (const line of Object.keys(OUTPUT)) {
    assert(all.includes(line), `no example ${line}`);
  }
  await runOn(cluster, "put", "greeting", "hello");
  for (const { line, code, screen } of await runInShell(cluster, all)) {
    assertEquals(code, CODES[line] ?? 0, `${line}\n${screen}`);
    assertMatch(screen, OUTPUT[line] ?? /(?:)/, line);
    assert(!/^\s+at |Error/m.test(screen), `${line}\n${screen}`);
  }
}

for (const shell of ["bash", "zsh", "fish"]) {
  terminalTest(`cli: ${shell} accepts its completion script`, async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/completions`;
    const { out } = await run(["completions", shell], { inProcess: true });
    Deno.writeTextFileSync(path, out);
    const result = await inTerminal(`${shell} -n ${shellWord(path)}`);
    assertEquals(result, { code: 0, screen: "" });
  }, { program: shell });
}

terminalTest("cli: Ctrl-C in a terminal", async () => {
  await using cluster = await TestCluster.start({ nodes: 1 });
  await interruptElect(cluster);
  await interruptLock(cluster);
  await interruptNode(cluster);
});

/** Writes a script that can call `dkv`, and returns the command that runs it. */
function scriptOf(cluster: TestCluster, lines: string): string {
  const path = cluster.path(`${crypto.randomUUID()}.sh`);
  // NO_COLOR may be set for the tests themselves.
  Deno.writeTextFileSync(
    path,
    `unset NO_COLOR\n${shellPrelude(cluster)}${lines}\n`,
  );
  return `bash ${shellWord(path)}`;
}

/** Runs a shell command in an interactive terminal, with colors. */
function openTerminal(cluster: TestCluster, line: string): Terminal {
  const script = scriptOf(cluster, `exec ${line}`);
  return new Terminal(`exec ${script}`, endpoints(cluster));
}

/** `dkv elect` releases the leadership after Ctrl-C. */
async function interruptElect(cluster: TestCluster): Promise<void> {
  const terminal = openTerminal(cluster, "dkv elect team worker-7");
  await terminal.screen.until(/press Ctrl-C to resign\r\n/);
  const leader = await runOn(cluster, "elect", "team", "--leader");
  assertEquals([leader.code, leader.out], [0, "worker-7"]);
  await terminal.interrupt();
  const { code, screen } = await terminal.end();
  assertEquals(code, 0);
  assertMatch(
    screen,
    // deno-lint-ignore no-control-regex -- bold
    /^\x1b\[1mteam\x1b\[22m\ttoken \d+\nelected; press Ctrl-C to resign\n(\^C)?$/,
  );
  assertEquals((await runOn(cluster, "elect", "team", "--leader")).code, 1);
}

/**
 * `dkv lock` must forward SIGTERM to the command, but not a SIGINT that the terminal has already
 * sent to both. The command counts SIGINTs, and sends SIGTERM to `dkv` after the first one.
 */
async function interruptLock(cluster: TestCluster): Promise<void> {
  const command = `let interrupts = 0;
    Deno.addSignalListener("SIGINT", () => {
      if (++interrupts === 1) Deno.kill(Deno.ppid, "SIGTERM");
    });
    Deno.addSignalListener("SIGTERM", () => {
      console.log(\`interrupts: \${interrupts}\`);
      Deno.exit(7);
    });
    setTimeout(() => Deno.exit(8), 20_000);
    console.log("ready");`;
  const path = cluster.path("command.ts");
  Deno.writeTextFileSync(path, command);
  const runs = `deno run -q --no-config --no-lock --allow-run`;
  const line = `dkv lock jobs/b -- ${runs} ${shellWord(path)}`;
  const terminal = openTerminal(cluster, line);
  await terminal.screen.until(/ready/);
  await terminal.interrupt();
  const { code, screen } = await terminal.end();
  assertMatch(screen, /^ready\n(\^C)?interrupts: 1\n$/);
  assertEquals(code, 7);
  assertEquals((await runOn(cluster, "locks", "jobs/b", "--partial")).code, 1);
}

/** `dkv node` stops in order after Ctrl-C. */
async function interruptNode(cluster: TestCluster): Promise<void> {
  assertEquals((await cluster.stop("node1")).code, 0);
  const data = shellWord(cluster.dataDir("node1"));
  const config = shellWord(cluster.configPath);
  const line = `dkv node --id node1 --data ${data} --config ${config}`;
  const terminal = openTerminal(cluster, line);
  await terminal.screen.until(/listening on/);
  const put = await runOn(cluster, "put", "a", "b", "--timeout", "20s");
  assertEquals(put.code, 0, put.err);
  await terminal.interrupt();
  const { code, screen } = await terminal.end();
  assertEquals(code, 0, screen);
  assertMatch(screen, /stopped[^\n]*\n$/);
}

// deno-lint-ignore no-control-regex -- bold on and off
const BOLD_REGEXP = /\x1b\[(1|22)m/g;

/** Runs a command until it has cleared the screen twice. */
async function watchScreen(
  cluster: TestCluster,
  line: string,
): Promise<{ code: number; screen: string }> {
  const terminal = openTerminal(cluster, line);
  await terminal.screen.until(/\[H.\[J[^]*\[H.\[J/);
  await terminal.interrupt();
  return await terminal.end();
}

/** Colors, escaped control characters, a table that refreshes, a progress bar, completion. */
async function checkFormatting(cluster: TestCluster): Promise<void> {
  const env = { ...endpoints(cluster), TERM: "xterm" };
  const show = (line: string) => inTerminal(scriptOf(cluster, line), env);
  const put = `printf 'a\\033[2Jb\\377' | dkv put odd -`;
  assertEquals((await show(`${put} > /dev/null`)).screen, "");
  // Stored control characters must not reach the terminal.
  const { screen } = await show("dkv get odd");
  assertEquals(screen, "a\\x1b[2Jb\\xff\n");
  const long = "x".repeat(200);
  await runOn(cluster, "put", "long", long);
  const list = await show("stty cols 40; dkv list long");
  assertEquals(
    list.screen.replace(BOLD_REGEXP, ""),
    `long\t${"x".repeat(31)}…\n`,
  );
  assertEquals((await runOn(cluster, "list", "long")).out, `long\t${long}\n`);
  assertStringIncludes((await show("dkv status")).screen, "\x1b[32mnode1");
  for (const variable of ["NO_COLOR=1", "TERM=dumb"]) {
    const { code, screen } = await show(`export ${variable}; dkv status`);
    assert(!screen.includes("\x1b"), JSON.stringify(screen));
    assertEquals(code, 0);
  }
  // Each refresh clears the screen.
  const live = await watchScreen(
    cluster,
    "dkv status --watch --interval 100ms",
  );
  assert(live.screen.split("\x1b[H\x1b[J").length >= 3, live.screen);
  // A screen of `dkv top` fits the terminal, with the cursor in the last line.
  const top = await watchScreen(cluster, `sh -c 'stty rows 10; exec dkv top'`);
  const [, firstScreen = ""] = top.screen.split("\x1b[H\x1b[J");
  assertStringIncludes(firstScreen, "SLOWEST");
  assert(firstScreen.split("\n").length <= 10, firstScreen);
  assertEquals(top.code, 0, top.screen);

  // The progress bar is erased at the end.
  const records = Array.from(
    { length: 5000 },
    (_, at) => JSON.stringify({ key: `m/${at}`, value: "x" }),
  );
  Deno.writeTextFileSync(cluster.path("m.jsonl"), `${records.join("\n")}\n`);
  const progress = await show("dkv import m.jsonl");
  assertMatch(progress.screen, /importing \[[█─]{24}\] +\d+%/);
  assertMatch(progress.screen, /K5,000 records imported in [^\n]*\n$/);
  const script = `eval "$(dkv completions bash)"
    COMP_WORDS=(dkv lease gr) COMP_CWORD=2; _dkv; echo "\${COMPREPLY[*]}"
    COMP_WORDS=(dkv st) COMP_CWORD=1; _dkv; echo "\${COMPREPLY[*]}"
    COMP_WORDS=(dkv get --al) COMP_CWORD=2; _dkv; echo "\${COMPREPLY[*]}"`;
  assertEquals((await show(script)).screen, "grant\nstatus\n--allow-stale\n");
}
