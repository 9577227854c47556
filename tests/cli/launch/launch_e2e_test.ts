/**
 * The launcher: the flags of a node, its output, and how it is stopped. A small program replaces
 * `cli/node_main.ts`; `deno`, its permissions and signals are real.
 *
 * @module
 */

import {
  assert,
  assertEquals,
  assertMatch,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { parseConfig } from "../../../base/config.ts";
import { DkvError } from "../../../base/errors.ts";
import { LISTENING } from "../../../base/monitoring/log.ts";
import {
  exitText,
  nodeArgs,
  nodeFlags,
  NodeProcess,
  READABLE_VARIABLES,
  Subprocess,
} from "../../../cli/launch/launcher.ts";
import {
  CLUSTER_NEEDS,
  type Need,
  needs,
  ROOT,
  tempDir,
} from "../../harness/needs.ts";
import { freeAddresses } from "../../harness/ports.ts";

const LAUNCH_NEEDS: readonly Need[] = ["read", "write", "run"];

const CONFIG = JSON.stringify({
  cluster: "dkv",
  nodes: [1, 2, 3].map((n) => ({
    id: `node${n}`,
    address: `127.0.0.${n < 3 ? 1 : 2}:${50050 + n}`,
  })),
});

/** Prints its permissions, then runs until SIGTERM. */
const WELL_BEHAVED = `
  Deno.addSignalListener("SIGTERM", () => { console.log("bye"); Deno.exit(0); });
  const at = (flag) => Deno.args[Deno.args.indexOf(flag) + 1];
  const data = at("--data");
  const may = (descriptor) => Deno.permissions.querySync(descriptor).state;
  console.log(JSON.stringify({
    args: Deno.args,
    own: may({ name: "net", host: "127.0.0.1:50051" }),
    peer: may({ name: "net", host: "127.0.0.2:50053" }),
    otherPort: may({ name: "net", host: "127.0.0.2:50050" }),
    otherHost: may({ name: "net", host: "10.0.0.3:50051" }),
    allNet: may({ name: "net" }),
    readData: may({ name: "read", path: data + "/x" }),
    writeData: may({ name: "write", path: data + "/x" }),
    readConfig: may({ name: "read", path: at("--config") }),
    writeConfig: may({ name: "write", path: at("--config") }),
    readAbove: may({ name: "read", path: data + "/.." }),
    readHome: may({ name: "read", path: "/etc/passwd" }),
    grpcVariable: may({ name: "env", variable: "GRPC_TRACE" }),
    otherVariable: may({ name: "env", variable: "HOME" }),
    run: may({ name: "run" }),
    sys: may({ name: "sys" }),
    ffi: may({ name: "ffi" }),
  }));
  console.error("listening on nothing");
  setInterval(() => {}, 1000);
`;

/** Runs `program` in place of a node. */
function launchTest(
  name: string,
  program: string,
  fn: (node: NodeProcess) => Promise<void>,
): void {
  needs(LAUNCH_NEEDS, `launch: ${name}`, async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/nodes.json`;
    Deno.writeTextFileSync(path, CONFIG);
    Deno.writeTextFileSync(`${dir.path}/stub.js`, program);
    await using node = new NodeProcess({
      config: parseConfig(CONFIG, path),
      id: "node1",
      dataDir: `${dir.path}/data of node1`,
      program: `${dir.path}/stub.js`,
    });
    await fn(node);
  });
}

needs(LAUNCH_NEEDS, "launch: permissions follow a symbolic link", async () => {
  await using dir = await tempDir();
  const real = await Deno.realPath(dir.path);
  // `Deno.symlink` needs permission for all files.
  const link = `fs.symlinkSync(${JSON.stringify(real)}, "${real}/link")`;
  await new Deno.Command("node", { args: ["-e", link] }).output();
  const config = parseConfig(CONFIG, "c.json");
  const flags = nodeFlags({ config, id: "node1", dataDir: `${real}/link/a/b` });
  assert(flags.includes(`--allow-write=${real}/a/b`), flags.join(" "));
});

needs(
  CLUSTER_NEEDS,
  "launch: a project's folder may have a comma",
  async () => {
    await using dir = await tempDir();
    const cwd = `${dir.path}/Acme, Inc`;
    Deno.mkdirSync(cwd);
    const [address] = freeAddresses(1);
    const start = (data: string) =>
      new Subprocess(Deno.execPath(), {
        args: [
          ...["run", "-q", "-P=launch", `--config=${ROOT}deno.json`],
          ...[`${ROOT}cli/launcher_main.ts`, "node", "--id", "node1"],
          ...["--nodes", `node1=${address}`, "--data", data],
        ],
        cwd,
      });
    await using refused = start("a,b");
    await refused.exited;
    assertStringIncludes(refused.output, "a,b, because of its comma");
    await using node = start("data");
    await node.waitForLine("node1 ready");
    await node.stop();
  },
);

needs(["run"], "launch: a node gets five permissions, each scoped", () => {
  const config = parseConfig(CONFIG, "c.json");
  const flags = nodeFlags({ config, id: "node1", dataDir: "a b" });
  assertEquals(flags.map((flag) => flag.split("=")[0]), [
    "--allow-net",
    "--allow-read",
    "--allow-write",
    "--allow-env",
    "--allow-sys",
  ]);
  assertMatch(flags[0] ?? "", /^--allow-net=(127\.[\d./]+:500\d\d,?)+$/);
  assertMatch(
    flags[1] ?? "",
    /^--allow-read=(\/.*)\/a b,\1\/certs\/node1,\1\/c\.json,/,
  );
  assertMatch(flags[2] ?? "", /^--allow-write=\/.*\/a b$/);
  assertEquals(
    flags[3],
    `--allow-env=${READABLE_VARIABLES.join(",")},DKV_PARENT_PID`,
  );
  assertEquals(flags[4], "--allow-sys=statfs,systemMemoryInfo");
  const args = nodeArgs({ config, id: "node1", dataDir: "d" });
  const granted = args.filter((arg) =>
    /^(-A|-[RWNES]\b|--allow|-P|--perm)/.test(arg)
  );
  assertEquals(granted, nodeFlags({ config, id: "node1", dataDir: "d" }));
});

needs(
  ["run"],
  "launch: a node may use exactly the addresses with ports of its configuration",
  () => {
    const config = parseConfig(
      JSON.stringify({
        cluster: "dkv",
        nodes: [
          { id: "node1", address: "one.example:1", http: "127.0.0.1:2" },
          { id: "node2", address: "two.example:3", http: "two.example:4" },
          { id: "node3", address: "[::1]:5", http: "[::1]:6" },
        ],
        allowedPeers: ["10.0.0.0/24:1", "four.example:1"],
      }),
      "c.json",
    );
    const addressesOf = (id: string) =>
      nodeFlags({ config, id, dataDir: "d" })[0]?.split("=")[1]?.split(",");
    const others = ["10.0.0.0/24:1", "four.example:1"];
    assertEquals(addressesOf("node1"), [
      "one.example:1",
      // Deno requires it for listening on a name.
      "0.0.0.0/0:1",
      "127.0.0.1:2",
      "two.example:3",
      "[::1]:5",
      ...others,
    ]);
    assertEquals(addressesOf("node3"), [
      "[::1]:5",
      "[::1]:6",
      "one.example:1",
      "two.example:3",
      ...others,
    ]);
  },
);

launchTest("a node has exactly its flags", WELL_BEHAVED, async (node) => {
  await node.waitForLine(LISTENING, 20_000);
  const line = await node.waitForLine("{", 1000);
  // Reading it requires all permissions.
  const read = `Deno.readTextFileSync("/proc/${node.pid}/environ")`;
  const { stdout } = await new Deno.Command(Deno.execPath(), {
    args: ["eval", `console.log(${read})`],
  }).output();
  const environment = new TextDecoder().decode(stdout);
  assertStringIncludes(environment, "MALLOC_ARENA_MAX=2\0");
  const { dataDir, config: { path } } = node.spec;
  assertEquals(JSON.parse(line), {
    args: ["node", "--id", "node1", "--config", path, "--data", dataDir],
    own: "granted",
    peer: "granted",
    otherPort: "prompt",
    otherHost: "prompt",
    allNet: "prompt",
    readData: "granted",
    writeData: "granted",
    readConfig: "granted",
    writeConfig: "prompt",
    readAbove: "prompt",
    readHome: "prompt",
    grpcVariable: "granted",
    otherVariable: "prompt",
    run: "prompt",
    sys: "prompt",
    ffi: "prompt",
  });
  assertEquals(await node.stop(), { code: 0, signal: null });
  assertEquals(node.lines.at(-1), "bye");
  node.kill("SIGTERM");
});

const FAILING = `console.error("no way"); Deno.exit(3);`;

launchTest("an early exit is reported with output", FAILING, async (node) => {
  let ended = 0;
  node.follow((line) => ended += line === null ? 1 : 0);
  const error = await assertRejects(
    () => node.waitForLine(LISTENING, 20_000),
    DkvError,
    `node1 did not print "listening on" before it ended with exit code 3`,
  );
  assertStringIncludes(error.message, "no way");
  assertEquals([node.exit, ended], [{ code: 3, signal: null }, 1]);
  await assertRejects(() => node.waitForLine("x", 20_000), DkvError, "code 3");
});

const DEAF = `
  Deno.addSignalListener("SIGTERM", () => console.log("no"));
  console.log("listening on"); setInterval(() => {}, 1000);`;

launchTest("a deaf node is killed, even if suspended", DEAF, async (node) => {
  await node.waitForLine(LISTENING, 20_000);
  await assertRejects(() => node.waitForLine("never", 50), DkvError, "50 ms");
  node.kill("SIGSTOP");
  assertEquals(exitText(await node.stop(300)), "SIGKILL");
  assert(node.lines.includes("no"));
});

const CHATTY = `
  console.log("é".repeat(100_000));
  for (let at = 0; at < 5000; at++) console.log("line " + at);
  Deno.stdout.writeSync(new TextEncoder().encode("last, unfinished"));`;

launchTest("the output that is kept is limited", CHATTY, async (node) => {
  const seen: string[] = [];
  node.follow((line) => line !== null && seen.push(line));
  await node.exited;
  assertEquals([seen.length, node.lines.length], [5002, 2000]);
  assertEquals(seen[0], "é".repeat(4000));
  assertEquals(seen.slice(-2), ["line 4999", "last, unfinished"]);
});
