/**
 * The route (`queues/listener_route.ts`) by which a listener for all tenants gets the messages of
 * one shard. Each shard has its own copy of the queue's declaration. A split leaves the
 * declaration, its listeners and their leases in both halves, so the calls that stop a listener or
 * concern its lease go on in both. The call that sets a _capacity_, the number of jobs that the
 * shard may hand out to the listener, doesn't: each half's new session sets its own.
 *
 * @module
 */

import { type ClientMethod, NO_BYTES } from "../../base/encoding/protobuf.ts";
import { decodeUtf8 } from "../../base/encoding/text.ts";
import { queuePath } from "../../proto/formats/queue_path.ts";
import { EVERY_TENANT } from "../../proto/formats/tenant.ts";
import type * as api from "../../proto/generated/kvstore_client.ts";
import {
  KEY_VALUE_REVOKE,
  KEY_VALUE_TRANSACT,
} from "../../proto/generated/kvstore_client.ts";
import { ALL_KEYS, writeInEveryShard } from "../databases/every_shard.ts";
import { type Key, keyOf, nameOf } from "../calls/keys.ts";
import { Owner } from "../databases/shard_owner.ts";
import type { ListenerRoute, MessageSource } from "../queues/listener_route.ts";
import type { Requests } from "../keys/requests.ts";
import type { Shard } from "../databases/shards.ts";

/** The path of the declaration of the queues with this name. */
export function declaredPath(name: string): Key {
  return keyOf(EVERY_TENANT + nameOf(queuePath(name)));
}

export class ShardRoute implements ListenerRoute {
  readonly queue: Key;
  /** The queues of all tenants in the shard share this route. */
  readonly isShared = true;
  readonly streams: ListenerRoute["streams"];
  /** Sends the renewals of the listener's lease to the shard, or after a split, to its heirs. */
  readonly leaseOwner: Owner;
  /** These requests have no prefix. */
  readonly #requests: Requests;
  readonly #shard: Shard;
  /** The name of the queue. */
  readonly #name: string;

  constructor(
    requests: Requests,
    { shard, name }: { shard: Shard; name: string },
  ) {
    this.#requests = requests;
    this.#shard = shard;
    this.#name = name;
    this.queue = declaredPath(name);
    this.streams = shard.endpoints;
    // A listener that is stopping has no stream to tell it of a split, but still needs its leases.
    this.leaseOwner = new Owner({
      find: () => shard.endpoints,
      async follow(options, call) {
        const [result] = await requests.shards.across(
          [shard],
          { ...options, target: ALL_KEYS },
          ({ endpoints }, left) => call(endpoints, left),
        );
        // Each heir has a result, but a renewal returns nothing, so the first result is enough.
        // `across` throws if the renewal fails in any heir.
        return result!;
      },
    });
  }

  sourceOf(origin: api.MessageOrigin | undefined): MessageSource {
    const { prefix = NO_BYTES } = origin ?? {};
    const text = decodeUtf8(prefix);
    const requests = this.#requests.forTenant(text ?? prefix);
    const queue = requests.prefix.add(queuePath(this.#name));
    return { queue, requests, tenant: text?.slice(0, -1) };
  }

  covers(queue: Key): boolean {
    return this.#requests.shards.has(
      this.#shard,
      this.#requests.shardHashOf(queue),
    );
  }

  async successors(error: unknown, signal: AbortSignal): Promise<ShardRoute[]> {
    const { shards } = this.#requests;
    if (!shards.isSplit(error)) throw error;
    const limits = { timeoutMs: Infinity, signal };
    const halves = await shards.successors(this.#shard, ALL_KEYS, limits);
    return halves.map((shard) =>
      new ShardRoute(this.#requests, { shard, name: this.#name })
    );
  }

  setCapacity(
    request: api.SetCapacityRequest,
    signal: AbortSignal,
  ): Promise<unknown> {
    const then = [{ type: "setCapacity", ...request }] as const;
    return this.#shard.endpoints
      .write(
        KEY_VALUE_TRANSACT,
        { compares: [], then, else: [] },
        {
          signal,
          // The listener has begun earlier, so a client that is closing still sends this write.
          continuesCall: true,
        },
      );
  }

  stop(request: api.StopListeningRequest): Promise<unknown> {
    const then = [{ type: "stopListening", ...request }] as const;
    return this.#write(KEY_VALUE_TRANSACT, { compares: [], then, else: [] });
  }

  revoke(lease: bigint): Promise<unknown> {
    return this.#write(KEY_VALUE_REVOKE, { lease });
  }

  #write<Request, Response>(
    method: ClientMethod<Request, Response>,
    request: NoInfer<Request>,
  ): Promise<unknown> {
    return writeInEveryShard(
      this.#requests.shards,
      { among: [this.#shard] },
      ({ endpoints }, left) => endpoints.write(method, request, left),
    );
  }
}
