/**
 * Runs the commands of docs/operations/ on real nodes with TLS, users and a sharded database, and
 * compares their output with the page. A test provides the faults, and the page provides the
 * commands:
 *
 *     operationsTest("operations: …", {}, async (page) => {
 *       const steps = page.section("A node is down");
 *       await page.cluster.kill("node3");
 *       await steps.next({ retry: true });
 *       await steps.rest();
 *     });
 *
 * The page describes machines that run config/deploy/dkv.service, and this module imitates them:
 *
 *     $ dkv …, $ etcdctl …           run in bash, as root, in the directory of the cluster
 *     10.0.0.3:50051                 the address of node3
 *     node3$ systemctl stop dkv      stops node3; also `start` and `restart`
 *     node3$ journalctl -u dkv       prints its log
 *     node3$ … /var/lib/dkv/data     its data directory
 *     node3$ … /etc/dkv/certs        the folder with its certificate
 *
 * `drills.ts` runs each command again: twice, after interruptions, and on full disks.
 *
 * @module
 */

import { dirname } from "node:path";
import { assert, assertEquals } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { connect } from "../../client/client.ts";
import { Users } from "../../client/users.ts";
import { eventually, TestCluster, type TestClusterOptions } from "./cluster.ts";
import { endpoints, shellPrelude, shellWord } from "./dkv.ts";
import { commandsOf, sectionsOf, type ShownCommand } from "./markdown.ts";
import { ROOT } from "./needs.ts";
import { type Program, programTest } from "./programs.ts";

/** A user who may read and write the database `orders`. */
export const ANN = { user: "ann", password: "correct horse battery staple" };

export const COMMAND_MS_MAX = 120_000;

/** All pages of the runbook as one text, in which their titles are sections, too. */
export function readOperationsPage(): string {
  const folder = `${ROOT}docs/operations`;
  const pages = Array.from(
    Deno.readDirSync(folder),
    ({ name }) => `${folder}/${name}`,
  );
  return [`${folder}.md`, ...pages.sort()].map((path) =>
    `#${Deno.readTextFileSync(path)}`
  ).join("\n");
}

/**
 * Registers a test with the cluster of {@linkcode fill}. It fails unless it runs all commands of
 * the sections that it opens.
 *
 * @param options `programs` are the programs that the commands need, besides dkv.
 */
export function operationsTest(
  name: string,
  options: TestClusterOptions & { readonly programs?: readonly Program[] },
  fn: (page: OperationsPage) => Promise<void>,
): void {
  programTest(["bash", ...options.programs ?? []], name, async () => {
    await using cluster = await TestCluster.start({ secure: true, ...options });
    try {
      await fill(cluster);
      const page = new OperationsPage(cluster);
      await fn(page);
      assertEquals(page.remaining, [], "These commands were not run");
    } catch (cause) {
      throw new Error(`The nodes' logs:\n${cluster.output()}`, { cause });
    }
  });
}

/** Adds {@linkcode ANN}, `orders`, `events` with two shards, and three keys to each database. */
export async function fill({ addresses, tls }: TestCluster): Promise<void> {
  const options = { tls, timeoutMs: COMMAND_MS_MAX };
  await using root = await connect(addresses, options);
  await root.databases.create("orders");
  await root.databases.create("events", { shards: 2 });
  const users = new Users(root);
  await users.addRole("orders");
  await users.grantPermission(
    "orders",
    "readWrite",
    { prefix: "" },
    { database: "orders" },
  );
  await users.add(ANN.user, ANN.password);
  await users.grantRole(ANN.user, "orders");
  for (const database of ["default", "orders", "events"]) {
    await using kv = await connect(addresses, { ...options, database });
    for (const name of ["ann", "bob", "eve"]) await kv.put(`${name}/1`, name);
  }
}

/**
 * True if a command has printed what the page shows. `…` stands for any text, a number with its
 * unit for any other, and `leader` and `follower` for each other. The amount of white space doesn't
 * count.
 */
export function matchesShown(output: string, shown: string): boolean {
  const masked = (text: string) =>
    text.replace(/\b[0-9a-f]{11,}\b/g, "0")
      .replace(/\b\d+([.,:T-]\d+)*( ([kKMGT]i?)?B\b| m?s\b)?/g, "0")
      .replace(/\bfollower\b/g, "leader").replace(/\s+/g, " ").trim();
  const parts = masked(shown).split(/ ?… ?/).map(RegExp.escape);
  return new RegExp(`^${parts.join(".*")}$`).test(masked(output));
}

/** The page, and the cluster that its commands run on. */
export class OperationsPage {
  /** Assign another cluster to continue with it. The working directory stays the same. */
  cluster: TestCluster;
  /** Texts on the page, and the texts that replace them in commands and output. */
  readonly replacements = new Map<string, string>();
  /** Additional environment variables of the commands. */
  readonly env: Record<string, string> = {};
  readonly #prelude: string;
  readonly #sections: Section[] = [];

  constructor(cluster: TestCluster) {
    this.cluster = cluster;
    this.#prelude = shellPrelude(cluster);
  }

  /** The commands of open sections that have not been run. */
  get remaining(): string[] {
    return this.#sections.flatMap((one) => one.commands).map((one) => one.line);
  }

  /** Pass a string literal: tests/docs/operations/page_test.ts looks for it. */
  section(heading: string): Section {
    const text = new Map(sectionsOf(readOperationsPage())).get(heading);
    assert(text !== undefined, `The page has no heading "${heading}"`);
    this.#sections.push(new Section(this, text));
    return this.#sections.at(-1)!;
  }

  /** A text of the page, with the addresses and paths of this test. */
  localized(text: string, machine = ""): string {
    const { cluster } = this;
    const pairs = [...this.replacements];
    for (const id of cluster.ids) {
      pairs.push([`10.0.0.${id.slice(4)}:50051`, cluster.address(id)]);
    }
    if (machine !== "") {
      pairs.push(["/var/lib/dkv/data", cluster.dataDir(machine)]);
      pairs.push([
        "/etc/dkv/certs",
        `${dirname(cluster.dataDir(machine))}/certs/${machine}`,
      ]);
    }
    return pairs.reduce((all, [from, to]) => all.replaceAll(from, to), text);
  }

  /** Starts a command line. Signals reach the command itself, unless it is a pipeline. */
  start(line: string, machine = ""): Subprocess {
    const { cluster } = this;
    const env = { NO_COLOR: "1", ...endpoints(cluster) };
    const admin = cluster.path("data/certs/admin");
    const identity = {
      DKV_CA: `${admin}/ca.crt`,
      DKV_CERT: `${admin}/client.crt`,
      DKV_KEY: `${admin}/client.key`,
      ETCDCTL_ENDPOINTS: `https://${cluster.addresses[0]}`,
      ETCDCTL_CACERT: `${admin}/ca.crt`,
      ETCDCTL_CERT: `${admin}/client.crt`,
      ETCDCTL_KEY: `${admin}/client.key`,
    };
    const local = this.localized(line, machine).replace(
      "journalctl -u dkv",
      () => {
        const path = cluster.path(`${machine}.log`);
        Deno.writeTextFileSync(path, cluster.node(machine).output);
        return `cat ${shellWord(path)}`;
      },
    );
    const script = `${this.#prelude}set -o pipefail\nexec 2>&1\n${local}`;
    return new Subprocess("bash", {
      id: line,
      args: ["-c", script],
      env: { ...env, ...cluster.authority && identity, ...this.env },
    });
  }
}

/** Options of {@linkcode Section.next}. */
export interface StepOptions {
  /** The expected exit code. Default: 0. */
  readonly code?: number;
  /** Repeat the command until its exit code and output match, as a waiting operator would. */
  readonly retry?: boolean;
}

/** The commands below one heading, which run in the order of the page. */
export class Section {
  readonly text: string;
  /** The commands that have not been run. */
  readonly commands: ShownCommand[];
  readonly #page: OperationsPage;

  constructor(page: OperationsPage, text: string) {
    this.#page = page;
    this.text = text;
    this.commands = commandsOf(text);
  }

  /** Runs the next command, checks it with {@linkcode matchesShown}, and returns its output. */
  async next({ code = 0, retry = false }: StepOptions = {}): Promise<string> {
    const command = this.#take();
    const shown = this.#page.localized(command.output, command.machine);
    let last = { code: NaN, output: "" };
    const isAsShown = async () => {
      last = await this.#run(command);
      return last.code === code && matchesShown(last.output, shown);
    };
    const difference = () =>
      `$ ${command.line}\n${last.output}(exit code ${last.code}), but expected:\n` +
      `${shown}(exit code ${code})`;
    if (retry) await eventually(difference, isAsShown);
    else assert(await isAsShown(), difference());
    return last.output;
  }

  /** Runs the commands before the next one that contains `text`. */
  async until(text: string): Promise<void> {
    while (!this.commands[0]?.line.includes(text)) await this.next();
  }

  /** Runs all remaining commands. */
  async rest(): Promise<void> {
    while (this.commands.length > 0) await this.next();
  }

  /**
   * Starts the next command, which keeps running. The caller checks its output, and disposes of it.
   */
  start(): Subprocess {
    const { line, machine } = this.#take();
    return this.#page.start(line, machine);
  }

  #take(): ShownCommand {
    const command = this.commands.shift();
    assert(command !== undefined, `No command is left in: ${this.text}`);
    return command;
  }

  async #run(
    { line, machine }: ShownCommand,
  ): Promise<{ code: number; output: string }> {
    const [, action] = line.match(/^systemctl (stop|start|restart) dkv$/) ?? [];
    if (action !== undefined) {
      if (action !== "start") await this.#page.cluster.stop(machine);
      if (action !== "stop") await this.#page.cluster.restart(machine);
      return { code: 0, output: "" };
    }
    const process = this.#page.start(line, machine);
    const timer = setTimeout(() => process.kill("SIGKILL"), COMMAND_MS_MAX);
    const { code } = await process.exited;
    clearTimeout(timer);
    return { code, output: process.output };
  }
}
