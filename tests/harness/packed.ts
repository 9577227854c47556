/**
 * Builds the npm packages and installs them into an empty project, as a user does.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { existsSync } from "node:fs";
import { ClusterTask, freeNodes } from "./cluster_task.ts";
import { blocksOf } from "./markdown.ts";
import { ROOT, type TempDir, tempDir } from "./needs.ts";
import { freeAddresses } from "./ports.ts";
import { cannotFetch, outcomeOf, outputOf } from "./outcome.ts";

/** The bundler's own packages; see `scripts/pack/bundle.ts`. */
export const BUNDLER = ["-q", "--config=scripts/pack/deno.json"] as const;

/**
 * Packs `@dkv/client` and `dkv` into a directory. Returns false, and adds an ignored step to the
 * test, if the packages of the bundler can't be downloaded.
 */
export async function packInto(
  path: string,
  t: Deno.TestContext,
): Promise<boolean> {
  const args = ["cache", ...BUNDLER, "--frozen", "scripts/pack/bundle.ts"];
  if (await cannotFetch(t, await outcomeOf(args))) return false;
  // Packing is slow, so the test files of one `deno task test:e2e` share one build.
  await using own = await tempDir();
  const shared = Deno.env.get("TESTS_SHARED_DIR") ?? own.path;
  using lock = await Deno.create(`${shared}/packed.lock`);
  await lock.lock(true);
  if (!existsSync(`${shared}/packed`)) {
    await outputOf(["task", "-q", "pack", "--out", `${shared}/packing`]);
    await Deno.rename(`${shared}/packing`, `${shared}/packed`);
  }
  await Deno.mkdir(path, { recursive: true });
  for await (const { name } of Deno.readDir(`${shared}/packed`)) {
    await Deno.copyFile(`${shared}/packed/${name}`, `${path}/${name}`);
  }
  return true;
}

/** A project in which the packages are installed, and the nodes that its programs use. */
export class PackedProject {
  readonly path: string;
  readonly nodes = freeNodes().map((node) => ({
    ...node,
    http: freeAddresses(1)[0]!,
  }));
  readonly endpoints = this.nodes.map(({ address }) => address).join(",");
  /** The environment of its commands. */
  env: Readonly<Record<string, string>> = { DKV_ENDPOINTS: this.endpoints };

  private constructor(path: string) {
    this.path = path;
    // Without this file, npm would install into the checkout, which is the nearest project above.
    this.write("package.json", "{}");
  }

  /**
   * Packs `@dkv/client` and `dkv` into an empty project. Returns null if {@linkcode packInto} can't
   * pack them.
   */
  static async create(
    t: Deno.TestContext,
    dir: TempDir,
  ): Promise<PackedProject | null> {
    const path = `${dir.path}/project`;
    return await packInto(path, t) ? new PackedProject(path) : null;
  }

  /** A project without the packed files, for installs from Git. */
  static empty(dir: TempDir): PackedProject {
    Deno.mkdirSync(`${dir.path}/project`);
    return new PackedProject(`${dir.path}/project`);
  }

  /** Runs a command in the project and returns its output. */
  run(command: string, ...args: readonly string[]): Promise<string> {
    const env = { ...this.env, NO_COLOR: "1" };
    return outputOf(args, { command, cwd: this.path, env });
  }

  /** The path of the installed command `dkv`. */
  get #bin(): string {
    const folder = Deno.realPathSync(`${this.path}/node_modules/dkv`);
    const { bin } = JSON.parse(Deno.readTextFileSync(`${folder}/package.json`));
    return `${folder}/${bin.dkv}`;
  }

  /** Writes the package's `config/nodes.json`, with the nodes of the project. */
  writeConfig(): void {
    const shipped = this.#bin.replace(/bin\/dkv.js$/, "config/nodes.json");
    const config = {
      ...JSON.parse(Deno.readTextFileSync(shipped)),
      nodes: this.nodes,
    };
    Deno.mkdirSync(`${this.path}/config`, { recursive: true });
    this.write("config/nodes.json", JSON.stringify(config));
  }

  /**
   * Does what `npx --no-install dkv cluster` does, with the nodes of the project. npx hides its
   * exit code after SIGTERM, so the test starts the command of the package itself.
   */
  startCluster(): ClusterTask {
    this.writeConfig();
    const args = [this.#bin, "cluster"];
    return new ClusterTask("node", { args, cwd: this.path });
  }

  write(name: string, text: string): void {
    Deno.writeTextFileSync(`${this.path}/${name}`, text);
  }

  /** Copies the files of a directory, without its subdirectories, into a folder of the project. */
  copy(source: string, folder = "."): void {
    Deno.mkdirSync(`${this.path}/${folder}`, { recursive: true });
    for (const { name, isFile } of Deno.readDirSync(source)) {
      if (!isFile) continue;
      Deno.copyFileSync(`${source}/${name}`, `${this.path}/${folder}/${name}`);
    }
  }

  /** Installs `@dkv/client`, and the dependencies in `package.json`. */
  async installClient(...flags: readonly string[]): Promise<void> {
    const client = Array.from(Deno.readDirSync(this.path))
      .find(({ name }) => name.startsWith("dkv-client"));
    await this.run("npm", "install", ...flags, `./${client!.name}`);
  }

  /** Compiles the project's `types.mts`, also as CommonJS. */
  async checkTypes(): Promise<void> {
    Deno.copyFileSync(`${this.path}/types.mts`, `${this.path}/types.cts`);
    await this.run(
      "npx",
      ...["--no-install", "tsc", "--ignoreConfig", "--strict", "--noEmit"],
      ...["--skipLibCheck", "--module", "nodenext", "types.mts", "types.cts"],
    );
  }

  /** Runs the test files whose names contain `name`. LangGraph's suite needs the globals. */
  async vitest(name: string): Promise<void> {
    const flags = ["--testTimeout=120000", "--root=.", "--globals"];
    await this.run("npx", "--no-install", "vitest", "run", name, ...flags);
  }

  /** Runs the `js` blocks of a page. A comment after `console.log(…);` is the expected output. */
  async runExamples(page: string, count: number): Promise<void> {
    const examples = blocksOf(Deno.readTextFileSync(ROOT + page), "js");
    assertEquals(examples.length, count);
    for (const example of examples) {
      this.write("example.js", `${example}await client.close();`);
      const expected = example.match(/(?<=\); \/\/ ).*\n/g) ?? [];
      assertEquals(await this.run("node", "example.js"), expected.join(""));
    }
  }
}
