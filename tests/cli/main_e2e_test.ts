/** What all commands share: usage errors, exit codes, passwords, signals and permissions. */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { COMMANDS } from "../../cli/commands/all.ts";
import { ROOT, run } from "../harness/dkv.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";
import { CommandLine } from "./command_line.ts";

const UNREACHABLE = "--endpoints 127.0.0.1:1 --timeout 300ms";
const dkv = new CommandLine();

function test(name: string, fn: () => Promise<void>): void {
  needs(CLUSTER_NEEDS, `cli: ${name}`, fn, {
    sanitizeOps: false,
    sanitizeResources: false,
  });
}

const WRONG_USAGE: Readonly<Record<string, RegExp>> = {
  "": /^dkv: a distributed key-value store/,
  "gte a": /Unknown command gte; did you mean get\? See: dkv help\n$/,
  "satus": /did you mean status\?/,
  "transfer": /did you mean transfer-leader\?/,
  "scan": /did you mean list\?/,
  "x": /Unknown command x\. See: dkv help\n$/,
  "constructor": /Unknown command constructor\. See/,
  "list --limt 3": /--limt; did you mean --limit\? See: dkv list --help\n$/,
  "list --key": /did you mean --keys-only\?/,
  "put a -5": /Unknown option -5; write -- before a value/,
  "get a --limit 5": /get has no option --limit\. See/,
  "put key": /put takes KEY and VALUE/,
  "put '' x": /^dkv: KEY is empty\. See: dkv put --help\n$/,
  "get key --revision -1": /Unknown option -1/,
  "get key --revision=x": /--revision takes a whole number, not x/,
  "get key --timeout=5": /--timeout takes a time with a unit, .* not 5\. See/,
  "lease grant 60": /lease grant takes a time with a unit, .* not 60/,
  "incr n --by -3": /incr has no option --by; .* dkv incr KEY -- -3\. See/,
  "del key --prefix p/": /del takes KEY, --prefix/,
  "del --prefix ''": /--prefix takes a value/,
  "watch a b": /watch takes KEY/,
  "txn --then grab": /unknown operation grab; use put, get/,
  "lease renew 5": /lease takes grant TIME/,
  "lease": /lease takes grant TIME/,
  "member replace a b c:1 d":
    /replace takes ID and an optional HOST:PORT, or ID/,
  "member add a b": /has no port/,
  "queue drop mail": /queue drop takes NAME and ID/,
  "queue drop mail 1 --all": /queue drop takes NAME and ID/,
  "queue cancel mail --all":
    /all unfinished messages of the queue mail.*Add --yes/,
  "queue drop mail --all --all-tenants": /in all tenants.*Add --yes/,
  "compact": /the history.*Add --yes/,
  "reclaim --prefix logs/": /these keys and the history.*Add --yes/,
  "restore all.backup --jobs run": /--jobs .*keep, drop/,
  "queue list --all": /--all requires cancel/,
  "queue cancel mail --all --state delayed": /--state requires list/,
  "queue list --limit 1": /--limit requires list with a NAME/,
  "queue configure mail": /configure needs a setting/,
  "queue configure mail --rate 5": /--rate takes a rate such as 100\/5s, not 5/,
  "queue pause mail --keep 1h": /--keep requires configure/,
  "user del ''": /user del takes NAME/,
  "incr a 1 2": /incr takes KEY and an optional NUMBER/,
  "lock": /lock takes NAME/,
  "database quota a --shards 2": /--shards requires create/,
  "role add a --prefix p": /--prefix requires grant or revoke/,
  "restore --cancel --database a": /--database has no effect/,
  "backup --verify a --timeout 1s": /--timeout has no effect with --verify/,
  "import - --resume": /import - takes --skip-lines/,
  "bench --clients 0": /--clients takes a whole number from 1/,
  "completions tcsh": /bash, zsh, fish, not tcsh/,
  "get a --endpoints ,": /--endpoints: Expected .* not an empty text/,
  "get a --endpoints 127.0.0.1:99999": /not 127\.0\.0\.1:99999\. See/,
  "get a --endpoints 127.0.0.1:0": /not 127\.0\.0\.1:0\. See/,
  "status --endpoints a:1,b:port": /HOST:PORT, .* not b:port\. See/,
  "list --endpoints http://a:1": /Expected a URL such as dkvs:/,
  "watch key --endpoints ::1": /HOST:PORT, .* not ::1\. See/,
  // The message must not repeat the password.
  "get a --user ann:hunter2": /^dkv: --user takes only a name\.[^2]*$/,
  "node --data x": /node needs --id ID/,
  "node --id a --log-level loud": /--log-level takes debug, .* not loud/,
};

test("wrong usage exits with 2, an unreachable cluster with 3", async () => {
  for (const [line, message] of Object.entries(WRONG_USAGE)) {
    await dkv.exits(line, 2, message);
  }
  await dkv.with({ env: { DKV_ENDPOINTS: "127.0.0.1:70000" } })
    .exits("get key", 2, /DKV_ENDPOINTS: Expected endpoints as HOST:PORT/);
  const message =
    "dkv: No node responds at 127.0.0.1:1. Check the addresses, and that the nodes are running (UNREACHABLE)\n";
  for (const line of ["get key", "put key value", "list"]) {
    await dkv.exits(`${line} ${UNREACHABLE}`, 3, message);
  }
  assertEquals((await dkv.run(`status ${UNREACHABLE}`)).code, 3);
});

test("a directory is refused as an input file", async () => {
  for (const line of ["put key --file", "import", "txn --file"]) {
    await dkv.exits(`${line} '${ROOT}'`, 4, `dkv: ${ROOT} is a directory\n`);
  }
});

test("the input of a command is never taken for the password", async () => {
  const typing = dkv.with({ input: "then put key value\n" });
  const lines = [
    "put key -",
    "put key --file -",
    "txn -",
    "import -",
    "get key",
  ];
  lines.push("user add bob", "user password bob", "lock name -- cat");
  const message = /Set DKV_PASSWORD to the password of ann/;
  for (const line of lines) {
    await typing.exits(`--user ann ${UNREACHABLE} ${line}`, 2, message);
  }
});

test("a variable from a file with Windows line ends is refused", async () => {
  await dkv.with({ env: { DKV_DATABASE: "shop\r" } })
    .exits(
      `${UNREACHABLE} get a`,
      4,
      /DKV_DATABASE ends with a carriage return/,
    );
});

test("a node warns of a misspelled variable", async () => {
  const env = { DKV_DATA_DIR: "volume" };
  for (const permissions of ["dkv", "launch"]) {
    const { err } = await dkv.with({ env, permissions, inProcess: false })
      .run("node --id other --nodes a=127.0.0.1:1");
    assertMatch(err, / warn +other ignoring unknown .* names=DKV_DATA_DIR\n/);
  }
});

test("help and version", async () => {
  const help = await dkv.prints("help", /^One key +put {2}get /m);
  const lines = help.trimEnd().split("\n");
  assert(lines.length <= 23 && lines.every(({ length }) => length <= 80), help);
  for (const name of Object.keys(COMMANDS)) {
    assertMatch(help, new RegExp(` ${name}( {2}|$)`, "m"));
  }
  await dkv.prints("--help", help);
  await dkv.prints("help --all", /transfer-leader +make[^]*Exit codes/);
  const get = await dkv.prints("get --help", /Examples:\n +dkv get greeting\n/);
  await dkv.prints("help get", get);
  const [{ version, deno }] = await dkv.json("version");
  assertMatch(version, /^\d+\.\d+\.\d+$/);
  // `deno task dkv -- --version` passes on the two dashes.
  for (const line of ["version", "--version", "-- --version"]) {
    await dkv.prints(line, `dkv ${version}, Deno ${deno}\n`);
  }
});

test("a signal interrupts the wait for a connection", async () => {
  await using dir = await tempDir();
  const file = `${dir.path}/one.jsonl`;
  Deno.writeTextFileSync(file, '{"key":"a","value":"b"}\n');
  const interrupt = async (
    line: string,
    signal: Deno.Signal,
    isClosed = false,
  ) => {
    // The command prints nothing while it waits, but it connects to this server, which never
    // responds.
    using server = new DisposableStack();
    const listener = server.use(
      Deno.listen({ hostname: "127.0.0.1", port: 0 }),
    );
    const endpoint = `127.0.0.1:${listener.addr.port}`;
    const waiting = dkv.start(`--endpoints ${endpoint} --timeout 30s ${line}`);
    server.use(await listener.accept());
    if (isClosed) server.dispose();
    const startMs = performance.now();
    const code = signal === "SIGINT" ? 130 : 143;
    assertEquals(await waiting.end(signal), { code, out: "", err: "" }, line);
    assert(performance.now() - startMs < 15_000, `${line} kept waiting`);
  };
  await interrupt("watch x", "SIGTERM");
  await interrupt("watch x", "SIGINT", true);
  await interrupt("lease keep-alive 5", "SIGTERM");
  for (
    const line of ["lock x -- true", "elect x y", "bench", `import '${file}'`]
  ) await interrupt(line, "SIGINT");
});

/** Runs a program that has imported `main`, with the permissions of `deno task dkv`. */
async function withMain(program: string) {
  await using dir = await tempDir();
  const path = `${dir.path}/program.ts`;
  const url = import.meta.resolve("../../cli/main.ts");
  Deno.writeTextFileSync(path, `import { main } from "${url}";\n${program}`);
  return await outcomeOf(["run", "-q", "--no-prompt", "-P=dkv", path]);
}

test("an internal error is reported in one line", async () => {
  const { code, stdout, stderr } = await withMain(`
    Deno.permissions.revokeSync = () => { throw new TypeError("all is\\nlost"); };
    Deno.exit(await main(["version"]));`);
  assertEquals([code, stdout], [4, ""]);
  assertMatch(
    stderr,
    /^dkv: internal error, please report it: TypeError: all is lost at program\.ts:\d+:\d+\n$/,
  );
});

test("a command drops the permissions that it doesn't need", async () => {
  const statesAfter = async (...commands: string[]) => {
    const { stdout } = await withMain(`
      for (const command of ${JSON.stringify(commands)}) {
        await main([command]);
        console.log(["run", "write"].map((name) => Deno.permissions.querySync({ name }).state).join());
      }`);
    return stdout.trim().split("\n");
  };
  assertEquals(await statesAfter("lock", "get"), [
    "granted,prompt",
    "prompt,prompt",
  ]);
  assertEquals(await statesAfter("import"), ["prompt,granted"]);
});

test("a missing permission is named", async () => {
  const narrow = dkv.with({
    inProcess: false,
    permissions: "client",
    net: ["127.0.0.1:1"],
  });
  await narrow.exits(`export --file x ${UNREACHABLE}`, 3, /No node responds/);
  const message = /^dkv: missing permission: .*--allow-read.*\n$/;
  await narrow.exits("put a --file LICENSE", 4, message);
  await narrow.exits("node --id node1", 1, /^dkv: .*no permission.*\n$/);
});

test("errors repeat no key that was given in place of its file, and no login", async () => {
  const pem = "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----";
  const env = {
    DKV_CA: pem,
    DKV_TLS_CA: pem,
    DKV_TLS_CERT: pem,
    DKV_TLS_KEY: pem,
  };
  for (
    const line of ["get a", "node --id node1", "node --nodes ann:hunter2@db"]
  ) {
    const { code, err } = await run(line.split(" "), { env });
    assertEquals([code > 0, err.includes("hunter2")], [true, false], err);
  }
});

test("a node that cannot start prints the reason in one line", async () => {
  await using dir = await tempDir();
  const config = `${dir.path}/nodes.json`;
  Deno.writeTextFileSync(config, '{ "cluster": "x" }');
  const refuses = (options: string, reason: RegExp) =>
    dkv.exits(`node --id node1 ${options}`, 1, reason);
  await refuses(`--config '${config}'`, /^dkv: .*json: nodes: missing.*\n$/);
  await refuses(`--config '${config}x'`, /^dkv: .*jsonx: no such file.*\n$/);
  // Like a disk that is full or read-only, this error has no class of its own in Deno.
  const tooLong = `${dir.path}/${"x".repeat(300)}`;
  await dkv.with({ inProcess: false }).exits(
    `node --id node1 --data '${tooLong}'`,
    1,
    /^dkv: File name too long.*\n$/,
  );
});
