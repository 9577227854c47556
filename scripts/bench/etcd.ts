/**
 * Runs etcd for the benchmarks: three members with default settings, called through plain gRPC,
 * with one put per call or up to 64 puts per transaction.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { setImmediate } from "node:timers/promises";
import { startEtcd } from "../../tests/service/etcd/real_etcd.ts";
import { eventually } from "../../tests/harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { deploy, type System, versionOf } from "./system.ts";
import { type Dialect, unarySystem, type WireEntry } from "./unary.ts";

const TRANSACTION_PUTS_MAX = 64;
/**
 * 8 GiB, the largest quota that etcd accepts without a warning, so that large values don't exceed
 * it.
 */
const QUOTA = "--quota-backend-bytes=8589934592";

type Got = { kvs: WireEntry[] };
type Status = { header: { member_id: string }; leader: string };

export const ETCD_DIALECT: Dialect = {
  name: "etcd",
  methods: {
    put: "KV.Put",
    status: "Maintenance.Status",
    watch: "Watch.Watch",
  },
  get: async (to, get) => (await to.unary<Got>("KV.Range", get)).kvs[0],
  async replace(to, { key, value, mod_revision }) {
    type Done = { succeeded: boolean; responses: { response_range: Got }[] };
    const { succeeded, responses } = await to.unary<Done>("KV.Txn", {
      compare: [{ result: "EQUAL", target: "MOD", key, mod_revision }],
      success: [{ request_put: { key, value } }],
      failure: [{ request_range: { key } }],
    });
    return succeeded ? "replaced" : responses[0]?.response_range.kvs[0];
  },
  list: async (to, { start, end }) =>
    (await to.unary<Got>("KV.Range", { key: start, range_end: end })).kvs,
  watchRequest: ({ start, end }) => ({
    create_request: { key: start, range_end: end },
  }),
  changesOf: ({ events }: { events: { kv: WireEntry }[] }) =>
    events.map(({ kv }) => kv),
};

/**
 * Combines the puts of one iteration of the event loop into transactions. Their keys must differ.
 */
function transactionSystem(findLeader: () => Promise<GrpcClient>): System {
  let leader: GrpcClient;
  let open: { success: object[]; done: Promise<unknown> } | null = null;
  return {
    name: "etcd-txn",
    prepare: async () => leader = await findLeader(),
    put(key, value) {
      if (open === null || open.success.length === TRANSACTION_PUTS_MAX) {
        const success: object[] = [];
        const done = setImmediate().then(() => {
          if (open?.success === success) open = null;
          return leader.unary("KV.Txn", { success });
        });
        open = { success, done };
      }
      open.success.push({ request_put: { key: Buffer.from(key), value } });
      return open.done;
    },
  };
}

/** Returns null if etcd isn't installed. */
export async function deployEtcd(wrapper: readonly string[] = []) {
  const version = await versionOf("etcd");
  return version === null ? null : await deploy(async (stack) => {
    const { addresses, directory, processes, restart } = stack.use(
      await startEtcd({
        names: ["etcd1", "etcd2", "etcd3"],
        args: [QUOTA],
        wrapper,
      }),
    );
    const all: GrpcClient[] = [];
    for (const address of addresses) {
      all.push(stack.use(await GrpcClient.open(address, ETCD_API)));
    }
    const findLeader = () =>
      eventually("a leader that all members agree on", async () => {
        const states = await Promise.all(
          all.map((one) => one.unary<Status>(ETCD_DIALECT.methods.status, {})),
        );
        const at = states.findIndex(({ header }) =>
          states.every(({ leader }) => leader === header.member_id)
        );
        return at >= 0 && at;
      });
    const bulk = [transactionSystem(async () => all[await findLeader()]!)];
    const systems = [
      unarySystem(ETCD_DIALECT, { all, addresses, findLeader }),
      ...bulk,
    ];
    const pids = processes.map(({ pid }) => pid);
    return {
      version,
      systems,
      bulk,
      pids,
      processes,
      restart,
      addresses,
      directory,
      findLeader,
    };
  });
}
