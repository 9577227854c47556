/**
 * A user who may use only the tenant `app` and one database of Deno KV, and who sends requests that
 * no client library would make.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { assert } from "@std/assert";
import { encode } from "../../base/encoding/protobuf.ts";
import { LIMITS } from "../../base/limits.ts";
import { type Client, connect } from "../../client/client.ts";
import { type Kv, openKv } from "../../client/denokv/kv.ts";
import { Users } from "../../client/users.ts";
import * as api from "../../proto/generated/kvstore.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../harness/grpc_client.ts";
import { transact } from "../store/requests.ts";

/** The stored keys of the user's database of Deno KV begin with this. */
export const DENO_KV = "denokv/default/";

const timeoutMs = 300_000;
const LOGIN = { user: "app", password: "secret", timeoutMs };
/** With this login, a client may do everything. */
export const ROOT = { ...LOGIN, user: "root" };

/** Names a message that a listener holds. */
export type Held = Pick<
  api.FinishRequest,
  "queue" | "lease" | "id" | "delivery"
>;

interface UserOptions {
  readonly addresses: readonly string[];
  /** Where a node serves the protocol of Deno KV, and the user's access token. */
  readonly kvConnect: { readonly url: string; readonly token: string };
  /** The share of their full size that the states get. */
  readonly scale: number;
}

/**
 * Creates the users, and enables authentication. The database gets a quota that is never reached,
 * so that the nodes predict the growth of each write.
 */
export async function addUser(
  cluster: TestCluster,
  scale: number,
): Promise<UserOptions> {
  await using kv = await connect(cluster.addresses, { timeoutMs });
  const users = new Users(kv);
  await kv.databases.setQuota("default", { bytes: 2 ** 40, keys: 2 ** 30 });
  for (const name of ["root", "app"]) {
    await users.add(name, LOGIN.password);
    await users.addRole(name);
    await users.grantRole(name, name);
  }
  for (const prefix of ["app/", DENO_KV]) {
    await users.grantPermission("app", "readWrite", { prefix });
  }
  const token = await users.addTokenUser("deno", { database: "default" });
  await users.enableAuth();
  const url = cluster.httpUrl(cluster.ids[0]!);
  return { addresses: cluster.addresses, kvConnect: { url, token }, scale };
}

interface Connections {
  readonly kv: Client;
  readonly root: Client;
  readonly denoKv: Kv;
  readonly own: GrpcClient;
  readonly etcd: GrpcClient;
  readonly metadata: { readonly token: string };
}

export class User implements AsyncDisposable {
  readonly kv: Client;
  readonly denoKv: Kv;
  /** For the parts of a state that only an administrator can make. */
  readonly root: Client;
  readonly #connections: Connections;
  readonly #options: UserOptions;
  /** Ends the streams of the current state. */
  #streams = new DisposableStack();

  static async connect(options: UserOptions): Promise<User> {
    const { addresses } = options;
    const own = await GrpcClient.open(addresses[0]!, { longs: Number });
    const { token } = await own.unary<{ token: string }>("Users.LogIn", LOGIN);
    return new User(options, {
      kv: await connect(addresses, LOGIN),
      root: await connect(addresses, { ...ROOT, reservedPrefixes: [] }),
      denoKv: await openKv(addresses, LOGIN),
      own,
      etcd: await GrpcClient.open(addresses[0]!, ETCD_API),
      metadata: { token },
    });
  }

  private constructor(options: UserOptions, connections: Connections) {
    this.#options = options;
    this.#connections = connections;
    this.kv = connections.kv;
    this.root = connections.root;
    this.denoKv = connections.denoKv;
  }

  /** The number of things in a state whose full size is `count`. */
  scaled(count: number): number {
    return Math.ceil(count * this.#options.scale);
  }

  /** Calls a method of dkv's API, such as `KeyValue.Count`. */
  call<Response>(method: string, request: object): Promise<Response> {
    const { own, metadata } = this.#connections;
    return own.unary(method, request, { metadata, timeoutMs });
  }

  callEtcd<Response>(method: string, request: object): Promise<Response> {
    const { etcd, metadata } = this.#connections;
    return etcd.unary(method, request, { metadata, timeoutMs });
  }

  /** Posts an encoded request of Deno KV's protocol, such as `snapshot_read`. */
  async callKvConnect(name: string, body: Uint8Array): Promise<void> {
    const { url, token } = this.#options.kvConnect;
    const login = { authorization: `Bearer ${token}` };
    const hello = JSON.stringify({ supportedVersions: [3] });
    const metadata = await fetch(url, {
      method: "POST",
      headers: login,
      body: hello,
    });
    const { databaseId } = await metadata.json();
    const headers = {
      ...login,
      "x-denokv-version": "3",
      "x-denokv-database-id": databaseId,
    };
    const response = await fetch(new URL(`/v2/${name}`, url), {
      method: "POST",
      headers,
      body: body.slice(),
    });
    assert(response.ok, response.ok ? "" : await response.text());
    await response.body!.pipeTo(new WritableStream());
  }

  /** Runs a transaction, whose comparisons must be true. */
  async transact(
    then: readonly api.Operation[],
    compares: readonly api.Compare[] = [],
  ): Promise<void> {
    const request = encode(api.writeTransactRequest, {
      ...transact(),
      then,
      compares,
    });
    const { succeeded } = await this.call<api.TransactResponse>(
      "KeyValue.Transact",
      Buffer.from(request),
    );
    assert(succeeded, "A comparison is false");
  }

  /** Runs the operations in transactions of the given size. */
  async fill(
    operations: readonly api.Operation[],
    size: number = LIMITS.transactionOperationsMax,
  ): Promise<void> {
    for (let at = 0; at < operations.length; at += size) {
      await this.transact(operations.slice(at, at + size));
    }
  }

  /** Opens a stream, which stays open until {@linkcode clear}, and waits for `isEnough`. */
  receive<Response>(
    method: string,
    { request, isEnough }: {
      request: object;
      isEnough: (response: Response) => boolean;
    },
  ): Promise<void> {
    const { own, metadata } = this.#connections;
    const stream = own.stream<Response>(method, request, metadata);
    this.#streams.defer(() => stream.cancel());
    return new Promise((resolve, reject) => {
      stream.on("error", reject).on(
        "data",
        (response) => isEnough(response) && resolve(),
      );
    });
  }

  /** Starts a listener with the most handlers, and waits until it holds `count` messages. */
  async listen(queue: string, count: number): Promise<Held[]> {
    const lease = await this.grant();
    const held: Held[] = [];
    await this.receive<api.ListenResponse>("Queues.Listen", {
      request: {
        queue: Buffer.from(queue),
        lease: `${lease}`,
        concurrency: LIMITS.listenerConcurrencyMax,
      },
      isEnough({ messages }) {
        for (const { id, delivery } of messages) {
          held.push({ queue, lease, id, delivery });
        }
        return held.length >= count;
      },
    });
    return held;
  }

  async grant(): Promise<bigint> {
    const { lease } = await this.call<{ lease: number }>("KeyValue.Grant", {
      ttlMs: timeoutMs,
    });
    return BigInt(lease);
  }

  async revision(): Promise<number> {
    return (await this.root.put("mark", "")).revision;
  }

  /** Removes the state, and its history. */
  async clear(): Promise<void> {
    this.#streams.dispose();
    this.#streams = new DisposableStack();
    const { leases } = await this.callEtcd<{ leases: object[] }>(
      "Lease.LeaseLeases",
      {},
    );
    for (const lease of leases) await this.callEtcd("Lease.LeaseRevoke", lease);
    for (const tenant of ["app", "denokv"]) {
      await this.root.tenants.erase(tenant);
      await this.root.tenants.reopen(tenant);
    }
    await this.compact();
  }

  /** Frees the memory of the history, as an operator of small nodes must. */
  async compact(): Promise<void> {
    const { etcd } = this.#connections;
    const metadata = await this.call<{ token: string }>("Users.LogIn", ROOT);
    const revision = (await this.root.status()).revision;
    await etcd.unary(
      "KV.Compact",
      { revision, physical: true },
      { metadata: { token: metadata.token }, timeoutMs },
    );
    await eventually("writes have room", () => this.revision());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const { kv, root, denoKv, own, etcd } = this.#connections;
    this.#streams.dispose();
    own[Symbol.dispose]();
    etcd[Symbol.dispose]();
    await Promise.all([kv.close(), root.close(), denoKv.close()]);
  }
}
