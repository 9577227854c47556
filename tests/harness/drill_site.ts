/**
 * The machines of one attempt at a drill (`drills.ts`): a new cluster with TLS, and the machine of
 * the operator. Each machine has a small disk. The operator has all certificates in
 * `./data/certs`, and each node has a copy of its own folder.
 *
 * @module
 */

import { assert, assertEquals, assertMatch } from "@std/assert";
import { dirname } from "node:path";
import { MIB } from "../../base/limits.ts";
import type { Subprocess } from "../../cli/launch/launcher.ts";
import { connect } from "../../client/client.ts";
import { eventually, PATIENT, TestCluster } from "./cluster.ts";
import { denoArgs, endpoints, runHere, shellWord } from "./dkv.ts";
import { wordsOf } from "./markdown.ts";
import { tempDir } from "./needs.ts";
import { COMMAND_MS_MAX, OperationsPage } from "./operations.ts";
import { Proxy } from "./proxy.ts";
import { SmallDisks } from "./small_disks.ts";

export type Disk = "node1" | "operator";
type Disks = Readonly<Record<Disk, SmallDisks>>;

export interface Command {
  /** A line for bash. `./` is the directory of the operator. */
  readonly line: string;
  /** For a command that keeps running: the output at which the operator stops it. */
  readonly until?: string;
}

export interface Ending {
  readonly code: number;
  readonly output: string;
}

const NODE_DISK_BYTES = 232 * MIB;
const OPERATOR_DISK_BYTES = 16 * MIB;
/** Such a line needs no shell, so it can run in the process of the test. */
const PLAIN_DKV = /^dkv [^|&<>$]*$/;

export class DrillSite {
  readonly cluster: TestCluster;
  readonly page: OperationsPage;
  /** Disposed of at the end of the attempt. */
  readonly stack: AsyncDisposableStack;
  readonly #disks: Disks;

  private constructor(
    cluster: TestCluster,
    { disks, stack }: { disks: Disks; stack: AsyncDisposableStack },
  ) {
    this.cluster = cluster;
    this.stack = stack;
    this.#disks = disks;
    this.page = new OperationsPage(cluster);
    this.page.replacements.set(" ./", ` ${this.path("")}`);
    Object.assign(this.page.env, {
      DKV_CA: this.path("data/certs/admin/ca.crt"),
      DKV_CERT: this.path("data/certs/admin/client.crt"),
      DKV_KEY: this.path("data/certs/admin/client.key"),
      ETCDCTL_DIAL_TIMEOUT: "30s",
      ETCDCTL_COMMAND_TIMEOUT: "30s",
    });
  }

  static async start(
    stack: AsyncDisposableStack,
    nodes: number,
  ): Promise<DrillSite> {
    const { path } = stack.use(await tempDir());
    const mount = (ids: string[], bytes: number) =>
      stack.use(new SmallDisks(path, { ids, bytes }));
    const ids = Array.from({ length: nodes }, (_, at) => `node${at + 1}`);
    const nodeDisks = mount(ids, NODE_DISK_BYTES);
    const disks = {
      node1: nodeDisks,
      operator: mount(["operator"], OPERATOR_DISK_BYTES),
    };
    const cluster = stack.use(
      await TestCluster.start({
        nodes,
        inProcess: true,
        secure: true,
        spares: 1,
        settings: { requestTimeoutMs: PATIENT.requestTimeoutMs },
        dataDir: (id) => nodeDisks.dataDir(id),
      }),
    );
    const site = new DrillSite(cluster, { disks, stack });
    for (const name of ["ca", "admin"]) {
      copyFolder(
        cluster.path(`data/certs/${name}`),
        site.path(`data/certs/${name}`),
      );
    }
    copyFolder(site.#certificatesOf("node1"), site.path("data/certs/node1"));
    return site;
  }

  /** A path on the disk of the operator. */
  path(name: string): string {
    return `${this.#disks.operator.dataDir("operator")}/${name}`;
  }

  /** Connects as root. */
  connect(database = "default") {
    const { addresses, tls } = this.cluster;
    return connect(addresses, { tls, database, timeoutMs: COMMAND_MS_MAX });
  }

  /** Starts a node with the certificate that the operator has for it. */
  async deploy(id: string): Promise<void> {
    copyFolder(this.path(`data/certs/${id}`), this.#certificatesOf(id));
    await this.cluster.restart(id);
  }

  async run({ line, until }: Command): Promise<Ending> {
    if (until !== undefined || !PLAIN_DKV.test(line)) {
      return await endingOf(this.page.start(line), until);
    }
    const env = { ...endpoints(this.cluster), ...this.page.env };
    const [, ...args] = wordsOf(this.page.localized(line));
    const { code, out, err } = await runHere(args, { env });
    return { code, output: err + out };
  }

  /** Runs a command that must succeed, and returns its output. */
  async succeeds(command: Command, expected = /(?:)/): Promise<string> {
    const { code, output } = await this.run(command);
    assertEquals(code, 0, `$ ${command.line}\n${output}`);
    assertMatch(output, expected);
    return output;
  }

  /** Ends a command abruptly after a step. Returns false if the command has fewer steps. */
  interrupt(command: Command, step: number): Promise<boolean> {
    return /(^|\| )dkv /.test(command.line)
      ? this.#interruptDkv(command, step)
      : this.#interruptClient(command, step);
  }

  async #interruptDkv(
    { line, until }: Command,
    step: number,
  ): Promise<boolean> {
    const program = `${import.meta.dirname}/interrupted_command.ts`;
    const args = denoArgs([]).with(-1, program).map(shellWord).join(" ");
    const dkv = `DKV_LAST_STEP=${step} deno ${args} `;
    const process = this.page.start(line.replace(/(?<=^|\| )dkv /, dkv));
    const { code, output } = await endingOf(process, until);
    const isInterrupted = output.includes("interrupted by the test");
    assert(isInterrupted || code === 0, output);
    return isInterrupted;
  }

  /** The steps of another program are the pieces of data that it gets from node1. */
  async #interruptClient({ line }: Command, step: number): Promise<boolean> {
    await using proxy = new Proxy(this.cluster.address("node1"));
    const proxied = line.replace("10.0.0.1:50051", proxy.address);
    const prefix = `ETCDCTL_ENDPOINTS=https://${proxy.address} exec`;
    const process = this.page.start(`${prefix} ${proxied}`);
    let steps = 0;
    proxy.before("back", () => {
      if (++steps >= step) process.kill("SIGKILL");
      return Promise.resolve();
    });
    const { code, output } = await endingOf(process);
    const isInterrupted = steps >= Math.max(step, 1);
    assert(isInterrupted || code === 0, output);
    return isInterrupted;
  }

  /** Leaves no free byte on a disk. */
  async fill(disk: Disk): Promise<void> {
    this.#disks[disk].addBallast(disk, 0);
    if (disk === "operator" || !this.cluster.running().includes(disk)) return;
    await eventually("node1 notices its full disk", async () => {
      this.#disks[disk].addBallast(disk, 0);
      return (await this.cluster.status(disk)).writeRefusal !== "";
    });
  }

  /** Undoes {@linkcode fill}. */
  free(disk: Disk): void {
    this.#disks[disk].dropBallast(disk);
  }

  #certificatesOf(id: string): string {
    return `${dirname(this.cluster.dataDir(id))}/certs/${id}`;
  }
}

async function endingOf(process: Subprocess, until?: string): Promise<Ending> {
  process.follow((line) => {
    if (until !== undefined && line?.includes(until)) process.kill("SIGTERM");
  });
  const timer = setTimeout(() => process.kill("SIGKILL"), COMMAND_MS_MAX);
  const { code } = await process.exited;
  clearTimeout(timer);
  return { code, output: process.output };
}

function copyFolder(from: string, to: string): void {
  Deno.mkdirSync(to, { recursive: true });
  for (const { name } of Deno.readDirSync(from)) {
    Deno.copyFileSync(`${from}/${name}`, `${to}/${name}`);
  }
}
