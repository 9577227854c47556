/**
 * Measures puts, gets and the catch-up of a follower with each node in a region of its own, next to
 * etcd. A client shares the region of one node, and proxies delay everything that leaves a region.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { closedLoop } from "../../cli/load.ts";
import { connect } from "../../client/client.ts";
import { startEtcd } from "../../tests/service/etcd/real_etcd.ts";
import { eventually, TestCluster } from "../../tests/harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { Proxy } from "../../tests/harness/proxy.ts";
import { rotated } from "./compare.ts";
import { timeoutMs } from "./dkv.ts";
import type { Benchmark } from "./options.ts";
import * as report from "./report.ts";
import { deploy, type System, versionOf } from "./system.ts";
import { VALUE, valueOf } from "./workloads.ts";

const ROUND_TRIPS_MS = [30, 80];
const LARGE = valueOf(50_000);
const MISSED = { count: 2000, value: valueOf(10_000) };
/** Enough for a client to measure the round trips to all nodes. */
const WARM_UP_MS = 2000;
const CALLS = 5;

type Caller = Required<Pick<System, "put" | "get">>;

/** Three nodes, far from each other. They are named by their indexes in `addresses`. */
interface Regions {
  readonly addresses: readonly string[];
  /** A client in the region of a node. */
  clientNear(at: number): Promise<Caller>;
  kill(at: number): Promise<unknown>;
  restart(at: number): Promise<unknown>;
}

/** Each task returns its time in milliseconds. */
type Tasks = Record<string, () => Promise<number>>;

export const distance: Benchmark = {
  usage:
    `puts, gets and a catch-up between distant regions, next to etcd (about 5 minutes)
  --rounds N       number of rounds (9)`,
  async run(options, cleanup) {
    if (await versionOf("etcd") === null) {
      return console.log("etcd is not installed");
    }
    const tables: Record<string, report.Cells[]> = {};
    for (const roundTripMs of ROUND_TRIPS_MS) {
      await cleanup.within(async (inner) => {
        const both: Tasks[] = [];
        for (const start of [dkv, etcd]) {
          const { tasks } = await inner.own(() =>
            deploy(async (stack) => ({
              tasks: await tasksOf(await start(stack, roundTripMs)),
            }))
          );
          both.push(tasks);
        }
        tables[`Milliseconds, with round trips of ${roundTripMs} ms`] =
          await compare(both, options.number("rounds", 9));
      });
    }
    report.printTables(tables);
  },
};

async function compare(both: readonly Tasks[], rounds: number) {
  const rows: report.Cells[] = [];
  for (const name of Object.keys(both[0]!)) {
    const pair = both.map((tasks) => ({ tasks, timesMs: [] as number[] }));
    for (let round = 0; round < rounds; round++) {
      for (const { tasks, timesMs } of rotated(pair, round)) {
        timesMs.push(await tasks[name]!());
      }
    }
    const [own, other] = pair.map(({ timesMs }) => timesMs);
    const ratios = report.pairRatios(own!, other);
    rows.push({
      "Task": name,
      "dkv": report.median(own!),
      "etcd": report.median(other!),
      "ratio": report.spreadText(ratios),
    });
  }
  return rows;
}

async function tasksOf(regions: Regions): Promise<Tasks> {
  const leader = await leaderOf(regions);
  const follower = (leader + 1) % regions.addresses.length;
  const tasks: Tasks = {};
  for (const [role, at] of Object.entries({ leader, follower })) {
    const client = await regions.clientNear(at);
    const calls = {
      "put": () => client.put("small", VALUE),
      "put of 50 KB": () => client.put("large", LARGE),
      "get": () => client.get("small"),
    };
    const warmUp = () => calls.put().then(calls.get);
    await closedLoop(warmUp, { inFlight: 1, forMs: WARM_UP_MS });
    for (const [name, call] of Object.entries(calls)) {
      tasks[`${name}, near the ${role}`] = async () =>
        (await closedLoop(call, { inFlight: 1, count: CALLS })).p50Ms;
    }
  }
  const writer = await regions.clientNear(leader);
  tasks["catch-up of 20 MB"] = () => catchUpMs(regions, { writer, follower });
  return tasks;
}

/**
 * From when a restarted follower opens its port until it has the last of the writes that it has
 * missed. The measurement can't begin at the first response, because a member of etcd responds only
 * after it has caught up.
 */
async function catchUpMs(
  regions: Regions,
  { writer, follower }: { writer: Caller; follower: number },
): Promise<number> {
  await regions.kill(follower);
  const { count, value } = MISSED;
  await closedLoop((n) => writer.put(`${n}`, value), { count, inFlight: 200 });
  const last = crypto.randomUUID();
  await writer.put(last, VALUE);
  // Not awaited yet, because the node may catch up before it reports that it has started.
  const started = regions.restart(follower);
  const [timeMs] = await Promise.all([
    untilReadMs(regions.addresses[follower]!, last),
    started,
  ]);
  return timeMs;
}

async function untilReadMs(address: string, key: string): Promise<number> {
  const { hostname, port } = new URL(`tcp://${address}`);
  (await eventually(address, () => Deno.connect({ hostname, port: +port })))
    .close();
  const startMs = performance.now();
  using node = await GrpcClient.open(address, ETCD_API);
  const request = { key: Buffer.from(key), serializable: true };
  const read = () => node.unary<{ kvs: unknown[] }>("KV.Range", request);
  await eventually("the last write", async () => (await read()).kvs.length > 0);
  return performance.now() - startMs;
}

function leaderOf({ addresses }: Regions): Promise<number> {
  type Status = { header: { member_id: string }; leader: string };
  return eventually("a leader", async () => {
    for (const [at, address] of addresses.entries()) {
      using node = await GrpcClient.open(address, ETCD_API);
      const status = await node.unary<Status>("Maintenance.Status", {});
      if (status.header.member_id === status.leader) return at;
    }
  });
}

/** Returns a function that makes a distant address for a local address. */
function distantAddresses(stack: AsyncDisposableStack, roundTripMs: number) {
  return (address: string) =>
    Object.assign(stack.use(new Proxy(address)), { roundTripMs }).address;
}

/** The client library gets the addresses of all nodes. */
async function dkv(
  stack: AsyncDisposableStack,
  roundTripMs: number,
): Promise<Regions> {
  const distant = distantAddresses(stack, roundTripMs);
  const cluster = stack.use(await TestCluster.start({ proxied: true }));
  const { ids, addresses } = cluster;
  for (const from of ids) {
    for (const to of ids) {
      if (from !== to) cluster.proxy(from, to).roundTripMs = roundTripMs;
    }
  }
  return {
    addresses,
    async clientNear(near) {
      const all = addresses.map((one, at) => at === near ? one : distant(one));
      return stack.use(await connect(all, { timeoutMs }));
    },
    kill: (at) => cluster.kill(ids[at]!),
    restart: (at) => cluster.restart(ids[at]!),
  };
}

/** The client calls the member in its region, which is the best choice. */
async function etcd(
  stack: AsyncDisposableStack,
  roundTripMs: number,
): Promise<Regions> {
  const advertised = distantAddresses(stack, roundTripMs);
  const names = ["etcd1", "etcd2", "etcd3"];
  const members = stack.use(await startEtcd({ names, advertised }));
  return {
    ...members,
    async clientNear(at) {
      const address = members.addresses[at]!;
      const member = stack.use(await GrpcClient.open(address, ETCD_API));
      return {
        put: (key, value) =>
          member.unary("KV.Put", { key: Buffer.from(key), value }),
        get: (key) => member.unary("KV.Range", { key: Buffer.from(key) }),
      };
    },
  };
}
