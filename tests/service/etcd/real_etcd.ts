/**
 * Runs the real etcd, which tests and benchmarks compare dkv with.
 *
 *     await using etcd = await startEtcd();
 *     await run("etcdctl", [`--endpoints=${etcd.address}`, "put", "a", "1"]);
 *
 * @module
 */

import { Subprocess } from "../../../cli/launch/launcher.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { eventually, ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { tempDir } from "../../harness/needs.ts";
import { programTest } from "../../harness/programs.ts";

/** A cluster of etcd. Disposing of it removes its data. */
export interface Etcd extends AsyncDisposable {
  /** `host:port` of the first member, for clients. */
  readonly address: string;
  /** The data of all members is below this directory. */
  readonly directory: string;
  readonly addresses: readonly string[];
  readonly processes: readonly Subprocess[];
  /** Kills the member with an index into `addresses`. */
  kill(at: number): Promise<unknown>;
  restart(at: number): Promise<unknown>;
}

/**
 * Starts a member for each name, from the file `snapshot` if there is one, and waits until the
 * cluster is healthy.
 */
export async function startEtcd(
  { names = ["default"], args = [], snapshot, wrapper = [], advertised }: {
    names?: string[];
    args?: string[];
    snapshot?: string;
    /** A command that runs each member in its own process. */
    wrapper?: readonly string[];
    /**
     * Returns the address at which the other members reach a member's port for peers. Default: that
     * port.
     */
    advertised?: (address: string) => string;
  } = {},
): Promise<Etcd> {
  await using stack = new AsyncDisposableStack();
  const dir = stack.use(await tempDir());
  const addresses = freeAddresses(2 * names.length);
  const ports = addresses.splice(names.length);
  const peers = ports.map((one) => `http://${advertised?.(one) ?? one}`);
  const identities = names.map((name, at) => [
    `--name=${name}`,
    `--data-dir=${dir.path}/${name}`,
    `--initial-advertise-peer-urls=${peers[at]}`,
    `--initial-cluster=${names.map((name, at) => `${name}=${peers[at]}`)}`,
  ]);
  if (snapshot !== undefined) {
    await Promise.all(identities.map(async (identity) => {
      const args = ["snapshot", "restore", snapshot, ...identity];
      const restore = stack.use(new Subprocess("etcdctl", { args }));
      if ((await restore.exited).code !== 0) throw new Error(restore.output);
    }));
  }
  const launch = (identity: string[], at: number) => {
    const own = [
      ...identity,
      `--listen-client-urls=http://${addresses[at]}`,
      `--advertise-client-urls=http://${addresses[at]}`,
      `--listen-peer-urls=http://${ports[at]}`,
      "--logger=zap",
      "--log-level=warn",
    ];
    const [command, ...rest] = [...wrapper, "etcd"];
    return new Subprocess(command, { args: [...rest, ...own, ...args] });
  };
  const processes = identities.map((one, at) => stack.use(launch(one, at)));
  const address = addresses[0]!;
  await eventually("etcd is healthy", async () => {
    const response = await fetch(`http://${address}/health`);
    return (await response.json()).health === "true";
  }).catch(({ message }) => {
    throw new Error(`${message}\n${processes[0]?.output}`);
  });
  const owned = stack.move();
  const dispose = () => owned.disposeAsync();
  return {
    address,
    addresses,
    directory: dir.path,
    processes,
    kill: (at) => processes[at]![Symbol.asyncDispose](),
    restart: (at) =>
      Promise.resolve(processes[at] = owned.use(launch(identities[at]!, at))),
    [Symbol.asyncDispose]: dispose,
  };
}

/** Registers a test that gets the addresses of a new etcd and of a new node of dkv. */
export function comparisonTest(
  name: string,
  fn: (addresses: [etcd: string, dkv: string]) => Promise<void>,
): void {
  programTest(["etcd"], name, async () => {
    await using etcd = await startEtcd({ args: ["--bcrypt-cost=4"] });
    await using dkv = await TestCluster.start(ONE_NODE);
    await fn([etcd.address, dkv.address("node1")]);
  });
}
