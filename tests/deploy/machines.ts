/**
 * Imitates machines and containers, so that the files of `config/deploy/` run with their real
 * addresses, paths and users. Each machine has a network namespace and a root directory. Needs
 * root.
 *
 * ```text
 *   node1 (10.0.0.1) ─┐
 *   node2 (10.0.0.2) ─┼─ a bridge in the namespace of `admin`, which has no route to anywhere else
 *   node3 (10.0.0.3) ─┘
 * ```
 *
 * @module
 */

import { Subprocess } from "../../cli/launch/launcher.ts";
import { denoArgs, shellWord } from "../harness/dkv.ts";
import { ROOT, tempDir } from "../harness/needs.ts";
import {
  missingProgram,
  type Program,
  programTest,
} from "../harness/programs.ts";
import { outputOf } from "../harness/outcome.ts";

/** How to run a command on a machine. */
export interface Container {
  readonly command: readonly string[];
  /** `USER:GROUP`. Default: root. */
  readonly user?: string;
  readonly env?: Readonly<Record<string, string>>;
  /** `SOURCE:TARGET:ro` or `SOURCE:TARGET:rw`. */
  readonly mounts?: readonly string[];
  /** Everything except the mounts is read-only. */
  readonly isReadOnly?: boolean;
}

/** Registers a test that is ignored where programs are missing, or namespaces can't be created. */
export function machinesTest(
  programs: readonly Program[],
  name: string,
  fn: (machines: Machines) => Promise<void>,
): void {
  const probe =
    "command -v curl && unshare --mount --net ip link add type veth";
  const isPossible = missingProgram("bash") === null &&
    new Deno.Command("bash", { args: ["-c", probe] }).outputSync().success;
  if (!isPossible) {
    const reason =
      "needs bash, curl, ip, and root to create network namespaces";
    return Deno.test.ignore(`${name} (ignored: ${reason})`, () => {});
  }
  programTest(programs, name, async () => {
    await using dir = await tempDir();
    await using machines = new Machines(dir.path);
    await machines.create();
    await fn(machines).catch((cause) => {
      throw new Error(`The output:\n${machines.output}`, { cause });
    });
  });
}

export class Machines implements AsyncDisposable {
  /** The working directory of {@linkcode shell}. `bin/dkv` in it replaces the compiled binary. */
  readonly directory: string;
  readonly #prefix = `dkv-${crypto.randomUUID().slice(0, 8)}`;
  readonly #stack = new AsyncDisposableStack();
  /** By host name. A machine has the number N, the address 10.0.0.N and the namespace PREFIX-N. */
  readonly #numbers = new Map([["admin", 254]]);
  readonly #processes: Subprocess[] = [];
  #lastNumber = 0;
  /** The files that `bin/dkv` needs. */
  #runtime: string[] = [];

  constructor(directory: string) {
    this.directory = directory;
  }

  async create(): Promise<void> {
    const { denoDir } = JSON.parse(await this.shell("deno info --json"));
    const deno = (await this.shell("deno eval -p 'Deno.execPath()'")).trim();
    this.#runtime = [ROOT, denoDir].map((path) => `${path}:${path}:ro`);
    this.#runtime.push(`${deno}:/usr/local/bin/deno:ro`);
    // Like the binary, it runs a node in its own process.
    const args = denoArgs([]).toSpliced(
      1,
      0,
      "--deny-run",
    );
    Deno.mkdirSync(`${this.directory}/bin`);
    Deno.writeTextFileSync(
      `${this.directory}/bin/dkv`,
      `#!/bin/sh\nDENO_DIR=${shellWord(denoDir)} exec deno ${
        args.map(shellWord).join(" ")
      } "$@"\n`,
      { mode: 0o755 },
    );
    await this.#addNamespace("admin", "type bridge");
  }

  /**
   * Adds a machine with the next address, and publishes its name. An existing one gets a new
   * address.
   */
  async add(host: string): Promise<void> {
    this.#numbers.set(host, ++this.#lastNumber);
    const [peer, admin] = [`veth${this.#lastNumber}`, this.#namespace("admin")];
    await this.#addNamespace(
      host,
      `type veth peer name ${peer} netns ${admin}`,
    );
    await this.shell(`ip -n ${admin} link set ${peer} master eth0 up`);
  }

  addressOf(host: string): string {
    return `10.0.0.${this.#numbers.get(host)}`;
  }

  /** The root directory of a machine. */
  rootOf(host: string): string {
    return `${this.directory}/machines/${host}`;
  }

  /** Runs a script outside of the machines, and returns its output. It must succeed. */
  async shell(script: string): Promise<string> {
    const args = ["-ec", `PATH=$PWD/bin:$PATH\n${script}`];
    return await outputOf(args, { command: "bash", cwd: this.directory });
  }

  /** Starts a long-running command. */
  start(host: string, container: Container): Subprocess {
    this.#processes.push(this.#spawn(host, container));
    return this.#processes.at(-1)!;
  }

  /** Runs a command that must succeed, and returns its output. */
  async run(host: string, container: Container): Promise<string> {
    const process = this.#spawn(host, container);
    if ((await process.exited).code !== 0) throw new Error(process.output);
    return process.output;
  }

  /**
   * Fetches a URL from `admin` without verifying the certificate, like a kubelet. Returns the HTTP
   * status.
   */
  async probe(url: string): Promise<number> {
    const curl = "curl -sk --noproxy '*' -m 5 -o /dev/null -w '%{http_code}'";
    return Number(
      await this.shell(
        `ip netns exec ${this.#namespace("admin")} ${curl} ${url}`,
      ),
    );
  }

  /** The latest output of the long-running commands. */
  get output(): string {
    return this.#processes.flatMap((one) => one.lines.slice(-15)).join("\n");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
  }

  #namespace(host: string): string {
    return `${this.#prefix}-${this.#numbers.get(host)}`;
  }

  async #addNamespace(host: string, link: string): Promise<void> {
    const name = this.#namespace(host);
    await this.shell(`ip netns add ${name}`);
    this.#stack.defer(async () =>
      void await this.shell(`ip netns del ${name}`)
    );
    await this.shell(`
      ip -n ${name} link add name eth0 ${link}
      ip -n ${name} address add ${this.addressOf(host)}/24 dev eth0
      for link in lo eth0; do ip -n ${name} link set $link up; done
      install -D -t machines/${host}/local bin/dkv
      touch machines/${host}/local/deno`);
    const hosts = [...this.#numbers.keys()].map((one) =>
      `${this.addressOf(one)} ${one}\n`
    );
    Deno.writeTextFileSync(
      `${this.directory}/hosts`,
      `127.0.0.1 localhost\n${hosts.join("")}`,
    );
  }

  #spawn(host: string, container: Container): Subprocess {
    const { command, user = "0:0", env = {}, mounts = [], isReadOnly } =
      container;
    const args = [
      ...["-c", 'exec ip netns exec "$0" unshare --mount bash "$@"'],
      ...[this.#namespace(host), `${ROOT}tests/deploy/container.sh`],
      ...[this.rootOf(host), isReadOnly ? "ro" : "rw", user],
      ...[...this.#runtime, `${this.directory}/hosts:/etc/hosts:ro`, ...mounts],
      ...[
        "--",
        ...Object.entries(env).map((pair) => pair.join("=")),
        ...command,
      ],
    ];
    return this.#stack.use(new Subprocess("bash", { id: host, args }));
  }
}
