/**
 * Does what README.md tells a new user to do, in the same order, and compares what is printed. The
 * nodes listen on free ports instead of the default ones.
 */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { parseConfig, SETTINGS } from "../base/config.ts";
import { freeAddresses } from "./harness/ports.ts";
import { eventually } from "./harness/cluster.ts";
import { assertConsoleComplete } from "./harness/console.ts";
import { clusterTask, freeNodes } from "./harness/cluster_task.ts";
import {
  CLUSTER_NEEDS,
  needs,
  ROOT,
  type TempDir,
  tempDir,
} from "./harness/needs.ts";
import { outcomeOf } from "./harness/outcome.ts";
import { missingProgram, run } from "./harness/programs.ts";
import { PackedProject } from "./harness/packed.ts";
import { blocksOf, commandsOf } from "./harness/markdown.ts";

function read(path: string): string {
  return Deno.readTextFileSync(`${ROOT}${path}`);
}

/** Replaces what differs from run to run: which node leads, process numbers, ports, hashes, sizes. */
function comparable(text: string): string[] {
  return text.trimEnd().split("\n").map((line) =>
    line.replace(/\bnode\d\b/g, "NODE").replace(
      /\b(leader|follower)\b/g,
      "ROLE",
    )
      .replace(/127\.0\.0\.1:\d+/g, "ADDRESS").replace(/process \d+/, "PROCESS")
      .replace(/\b[0-9a-f]{10,14}\b/g, "HASH").replace(/in \S+\//, "in DATA/")
      .replace(/[\d.]+ kiB/, "SIZE").replace(/ +/g, " ").trimEnd()
  );
}

/** Compares a command's output with that in README.md, where `…` stands for any text in a line. */
function assertShown(printed: string, shown: string): void {
  const pattern = shown.split("…").map(RegExp.escape).join(".*");
  assert(
    new RegExp(`^${pattern}$`).test(printed),
    `README.md shows\n${shown}\nbut the command printed\n${printed}`,
  );
}

/** The nodes that README.md talks to, and how its commands are run. */
class Walkthrough {
  readonly #dir: TempDir;
  readonly #nodes = freeNodes();
  readonly #http = freeAddresses(3);
  readonly #text: string;

  constructor(dir: TempDir, text: string) {
    this.#dir = dir;
    this.#text = text;
  }

  async run(): Promise<void> {
    const others = this.#text.replace(projectSection(), "").replaceAll(
      "all.backup",
      `${this.#dir.path}/all.backup`,
    );
    const [start, ...commands] = commandsOf(others);
    assertEquals(start?.words, ["deno", "task", "-q", "cluster"]);
    await using task = clusterTask(
      this.#writeConfig(),
      `${this.#dir.path}/data`,
    );
    await task.printed(" is the leader");
    const printed = comparable(task.output);
    for (const line of comparable(start?.output ?? "")) {
      assert(line === "…" || printed.includes(line), `${line}\n${task.output}`);
    }
    const [, leader = ""] = task.output.match(/leader \(process (\d+)\)/) ?? [];
    for (const { words, output } of commands) {
      if (words[0] === "curl") {
        await this.#curl(words.slice(1), output);
        continue;
      }
      const compare = async () => {
        const lines = await this.#output(words, { leader });
        if (lines === null) return true;
        assertShown(
          comparable(lines).join("\n"),
          comparable(output).join("\n"),
        );
        return true;
      };
      // A follower may lag behind for a moment.
      await (words[1] === "status" ? eventually("status", compare) : compare());
    }
  }

  /** What a command prints; null if it prints nothing or cannot be run here. */
  async #output(
    [program, ...args]: readonly string[],
    { leader }: { leader: string },
  ): Promise<string | null> {
    switch (program) {
      case "export":
        return null;
      case "kill":
        assertEquals(args[0], "-9");
        await this.#deno("eval", `Deno.kill(${leader}, "SIGKILL")`);
        return null;
      case "dkv":
        return await this.#deno("task", "-q", "dkv", "--", ...args);
      case "deno":
        return await this.#openKv(args);
      case "etcdctl":
        return await this.#etcdctl(args);
      default:
        assert(
          false,
          `README.md runs ${program}, which this test does not know`,
        );
    }
  }

  async #deno(...args: readonly string[]): Promise<string> {
    const env = { DKV_ENDPOINTS: this.#endpoints(), NO_COLOR: "1" };
    const { code, stdout, stderr } = await outcomeOf(args, { env });
    assertEquals({ code, stderr }, { code: 0, stderr: "" }, args.join(" "));
    return stdout;
  }

  async #etcdctl(args: readonly string[]): Promise<string | null> {
    const command = new Deno.Command("etcdctl", {
      args: [...args],
      env: { ETCDCTL_API: "3", ETCDCTL_ENDPOINTS: this.#endpoints() },
    });
    try {
      const { stdout } = await command.output();
      return new TextDecoder().decode(stdout);
    } catch (error) {
      if (error instanceof Deno.errors.NotFound) return null;
      throw error;
    }
  }

  /** Runs curl on a node that hasn't been killed. */
  async #curl(args: readonly string[], output: string): Promise<void> {
    if (missingProgram("curl") !== null) return;
    const addresses = this.#nodes.map(({ address }) => address);
    const reachable = await Promise.all(addresses.map(isReachable));
    const address = addresses[reachable.indexOf(true)]!;
    const { stdout } = await run(
      "curl",
      args.map((arg) => arg.replace("127.0.0.1:50051", address)),
    );
    assertShown(new TextDecoder().decode(stdout), output);
  }

  /** Runs the program for Deno KV on a node that hasn't been killed. */
  async #openKv(args: readonly string[]): Promise<string> {
    const [, token = ""] =
      this.#text.match(/^\$ export DENO_KV_ACCESS_TOKEN=(\w+)$/m) ?? [];
    const reachable = await Promise.all(this.#http.map(isReachable));
    const address = this.#http[reachable.indexOf(true)];
    assert(address !== undefined, "no node serves HTTP");
    const program = this.#writeProgram(args.at(-1) ?? "", {
      "127.0.0.1:8051": address,
    });
    const env = { DENO_KV_ACCESS_TOKEN: token, NO_COLOR: "1" };
    const { stdout, stderr } = await outcomeOf(
      [...args.slice(0, -1), program],
      { env },
    );
    assertEquals(stderr, "");
    return stdout;
  }

  #endpoints(): string {
    return this.#nodes.map(({ address }) => address).join(",");
  }

  /** That of the checkout with other ports. */
  #writeConfig(): string {
    const path = `${this.#dir.path}/nodes.json`;
    const config = JSON.parse(read("config/nodes.json"));
    const nodes = this.#nodes.map((node, at) => ({
      ...node,
      http: this.#http[at],
    }));
    Deno.writeTextFileSync(path, JSON.stringify({ ...config, nodes }));
    return path;
  }

  /** Saves the program that README.md shows under this name, with some of its text replaced. */
  #writeProgram(
    name: string,
    replacements: Readonly<Record<string, string>>,
  ): string {
    const [, after = ""] = this.#text.split(`ave this as \`${name}\``);
    let [program = ""] = blocksOf(after, "ts");
    for (const [text, replacement] of Object.entries(replacements)) {
      assertStringIncludes(program, text);
      program = program.replace(text, replacement);
    }
    const path = `${this.#dir.path}/${name}`;
    Deno.writeTextFileSync(path, program);
    return path;
  }
}

async function isReachable(address: string): Promise<boolean> {
  const [hostname = "", port] = address.split(":");
  try {
    (await Deno.connect({ hostname, port: Number(port) })).close();
    return true;
  } catch {
    return false;
  }
}

needs(
  CLUSTER_NEEDS,
  "readme: everything that it shows works",
  async () => {
    await using dir = await tempDir();
    await new Walkthrough(dir, read("README.md")).run();
  },
  { sanitizeOps: false, sanitizeResources: false },
);

/** The section about a project of one's own, which has a test of its own. */
function projectSection(): string {
  const [section = ""] =
    read("README.md").match(/^## Use it in your project\n[\s\S]*?(?=^## )/m) ??
      [];
  return section;
}

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "readme: in an empty folder, three commands lead to a program that puts, gets and watches",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    const { endpoints } = project;
    const [install, start, ...runs] = commandsOf(projectSection());
    assertEquals(install?.words.slice(0, 2), ["npm", "install"]);
    await project.run("npm", ...install?.words.slice(1) ?? []);
    assertEquals(start?.words, ["npx", "--no-install", "dkv", "cluster"]);
    await using cluster = project.startCluster();
    await cluster.printed("in another terminal, try");
    await assertConsoleComplete(
      cluster.output.match(/console is at .*?(http:\/\/[\d.:]+\/)/)![1]!,
    );
    const [program = ""] = blocksOf(projectSection(), "js");
    assertStringIncludes(program, "await connect();");
    assertEquals(runs.map(({ words }) => words[0]), ["deno", "node"]);
    for (const { words: [command = "", ...args], output } of runs) {
      // With only the network permission, the program can't read DKV_ENDPOINTS.
      const connect = command === "deno"
        ? `connect("${endpoints}")`
        : "connect()";
      project.write("app.mjs", program.replace("connect()", connect));
      const printed = await project.run(command, ...args);
      assertEquals(printed, output);
    }
  },
  { sanitizeOps: false, sanitizeResources: false },
);

needs(["read"], "readme: CI runs its first two commands", () => {
  const [first = ""] = blocksOf(read("README.md"), "sh");
  const commands = first.trimEnd().replace(/ +#.*/g, "").split("\n");
  assertEquals(commands.length, 2);
  for (const one of commands) {
    assertStringIncludes(read(".ci/run"), ` ${one}\n`);
  }
});

needs(
  ["read"],
  "configuration: the example is valid and has a database of Deno KV",
  () => {
    const [json = ""] = blocksOf(read("docs/configuration.md"), "json");
    const { nodes, denoKv } = parseConfig(json, "nodes.json");
    assert(nodes.every(({ http }) => http !== null));
    assertEquals(denoKv.databases.length, 1);
  },
);

needs(
  ["read"],
  "configuration: the table of settings is that of the code",
  () => {
    const rows = Array.from(
      read("docs/configuration.md").matchAll(
        /^\| `(\w+)` +\| (\d+) +\| (\d+) +\| (\d+) +\|/gm,
      ),
      ([, name, ...numbers]) => [name, ...numbers.map(Number)],
    );
    const wanted = Object.entries(SETTINGS).map(([name, setting]) => [
      name,
      setting.default,
      setting.min,
      setting.max,
    ]);
    assertEquals(rows, wanted);
  },
);
