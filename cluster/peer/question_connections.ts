/**
 * The connections for the _questions_ with which a node asks other nodes about the cluster
 * (`questions.ts`). A question has a short timeout, so that a dead node doesn't delay a start. The
 * look-up of a host name in DNS may take longer. So a connection to a name outlives its question,
 * and later questions use it instead of beginning another look-up.
 *
 * A look-up can't be cancelled, so the streams between nodes (`outbound.ts`) wait for it, too: they
 * get `LIMITS.lookupMsMax` on top of the timeout of their handshake. Resolving names separately
 * would need wider permissions. grpc-js doesn't tell when the look-up has ended, so the longer
 * timeout also applies to connecting. After a partition that drops packets, nodes that are listed
 * by name therefore reconnect only with TCP's next attempt, which can take some seconds.
 *
 * @module
 */

import * as grpc from "@grpc/grpc-js";
import { lookupMsOf } from "../../base/network/address.ts";
import { clientOf, closeLater } from "./rpc.ts";

/**
 * A connection is kept for the time of this many look-ups. Before the other node answers, it may
 * ask this node in return, and must look up this node's name for that.
 */
const KEPT_LOOKUPS = 2;

interface Connection {
  readonly client: grpc.Client;
  /** The questions in flight, plus one while the connection is kept. It closes at 0. */
  users: number;
  timer?: ReturnType<typeof setTimeout>;
}

export class QuestionConnections {
  /** By address. */
  readonly #kept = new Map<string, Connection>();
  #isClosed = false;

  /** Calls `ask` with the kept connection to an address, or else with a new one. */
  async use<Answer>(
    to: { address: string; credentials: grpc.ChannelCredentials },
    ask: (client: grpc.Client) => Promise<Answer>,
  ): Promise<Answer> {
    const connection = this.#kept.get(to.address) ??
      this.#open(to.address, to.credentials);
    connection.users++;
    try {
      return await ask(connection.client);
    } finally {
      release(connection);
    }
  }

  /** Closes each connection as soon as its questions have ended. */
  close(): void {
    this.#isClosed = true;
    for (const address of this.#kept.keys()) this.#forget(address);
  }

  #open(address: string, credentials: grpc.ChannelCredentials): Connection {
    const connection: Connection = {
      client: clientOf(address, credentials),
      users: 0,
    };
    const keptMs = KEPT_LOOKUPS * lookupMsOf(address);
    if (keptMs === 0 || this.#isClosed) return connection;
    connection.users++;
    connection.timer = setTimeout(() => this.#forget(address), keptMs);
    this.#kept.set(address, connection);
    this.#forgetOnFailure(address, connection);
    return connection;
  }

  /** After a failure, grpc-js would connect again and again without a pause. */
  #forgetOnFailure(address: string, connection: Connection): void {
    if (this.#kept.get(address) !== connection) return;
    const channel = connection.client.getChannel();
    const state = channel.getConnectivityState(false);
    if (state === grpc.connectivityState.TRANSIENT_FAILURE) {
      return this.#forget(address);
    }
    const check = () => this.#forgetOnFailure(address, connection);
    channel.watchConnectivityState(state, Infinity, check);
  }

  #forget(address: string): void {
    const connection = this.#kept.get(address)!;
    this.#kept.delete(address);
    clearTimeout(connection.timer);
    release(connection);
  }
}

function release(connection: Connection): void {
  if (--connection.users === 0) closeLater(connection.client);
}
