/**
 * Calls the leader of dkv or etcd through etcd's API, for measurements of latency. Calls use the
 * HTTP/2 of dkv's client, because grpc-js takes about as long as the servers, and would hide their
 * difference.
 *
 * @module
 */

import { ServerLimits } from "../../client/transport/channel.ts";
import { SocketChannel } from "../../client/transport/socket_channel.ts";
import { ETCD_API, GrpcClient } from "../../tests/harness/grpc_client.ts";
import { deploy, type EtcdApi } from "./system.ts";

const TIMEOUT_MS = 10_000;

/** A connection to the node that was the leader when the connection was made. */
export interface EtcdLeader extends AsyncDisposable {
  /** Calls a method such as `KV.Put`, and ignores the response. */
  call(method: string, request: object): Promise<void>;
  /** The node's Raft term, which increases with each election. */
  term(): Promise<number>;
}

export function connectToLeader(store: EtcdApi): Promise<EtcdLeader> {
  return deploy(async (stack) => {
    const address = store.addresses[await store.findLeader()]!;
    const grpc = stack.use(await GrpcClient.open(address, ETCD_API));
    const channel = new SocketChannel(address, {
      connecting: { tls: null, token: "" },
      limits: new ServerLimits(),
      onClose: () => {},
      onLate: () => true,
    });
    stack.defer(() => channel.close());
    const call = (method: string, request: object) =>
      new Promise<void>((resolve, reject) => {
        const [path, encode] = grpc.method(method);
        const started = channel.call(
          { path },
          {
            onMessage: () => {},
            onEnd: (error) => error ? reject(error) : resolve(),
          },
          { database: "", timeoutMs: TIMEOUT_MS },
        );
        started.send(encode(request));
        started.end();
        channel.flush();
      });
    const term = async () => {
      type Status = { raftTerm: string };
      const status = await grpc.unary<Status>("Maintenance.Status", {});
      return Number(status.raftTerm);
    };
    return { call, term };
  });
}
