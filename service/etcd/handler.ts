/**
 * The common parts of the handlers of the etcd v3 API: their context, etcd's ids of the cluster and
 * its members, and streaming at the pace of the client.
 *
 * @module
 */

import { createHash } from "node:crypto";
import type * as grpc from "@grpc/grpc-js";
import type { CallProxy } from "../server/proxy.ts";
import type { Wire } from "../server/call.ts";
import {
  type ApiOptions,
  contextsByService,
  type Handler,
  signalOf,
  type StreamCall,
  toError,
  type UnaryContext,
  unaryHandler,
} from "../server/handler.ts";
import type { Config } from "../../base/config.ts";
import { EtcdError, etcdStatus } from "./errors.ts";
import type { BackupService } from "../backup_service.ts";
import type { KeyValueService } from "../key_value_service.ts";
import { DEFAULT } from "../../store/catalogue.ts";

/** How many member ids are cached; clusters have fewer members. */
const MEMBER_IDS_MAX = 256;

/** What the handlers need from the node. */
export interface EtcdOptions extends ApiOptions {
  readonly backups: BackupService;
  readonly config: Config;
  readonly proxy: CallProxy;
  /** The node's database files. */
  readonly disk: {
    /** The size of a group's file, and of the data in it. */
    sizeOf(group: string): { bytes: number; usedBytes: number };
    /** Returns the free space in all files to the file system. */
    defragment(): Promise<void>;
    /** The reason why the node refuses writes at the moment; null if it accepts them. */
    writeRefusal(): string | null;
  };
}

/** A `ResponseHeader` message. 64-bit integers are decimal strings. */
export interface EtcdHeader {
  readonly cluster_id: string;
  readonly member_id: string;
  readonly revision: string;
  readonly raft_term: string;
}

/** The context of every handler of the etcd v3 API. */
export interface EtcdContext extends EtcdOptions, UnaryContext {
  /** Aborted with SHUTTING_DOWN when the node begins to stop. Its groups still take writes then. */
  readonly stopping: AbortSignal;
  /** The header of a response, by default with this node's current revision. */
  header(revision?: number): EtcdHeader;
  /**
   * etcd's id of a node: a hash of its name, or of its address if it was added by address. It does
   * not change when the node moves or rejoins with an empty data directory.
   */
  memberId(nodeId: string): string;
}

/** Handles one request. */
export type EtcdHandler = Handler<Wire, EtcdContext>;

/** Creates the context that all handlers of a node share. */
export function makeEtcdContext(
  options: EtcdOptions,
  stopping: AbortSignal,
): EtcdContext {
  const { admin, router, config, nodeId } = options;
  const main = router.serviceOf(DEFAULT);
  const clusterIds = new WeakMap<KeyValueService, string>();
  // Patroni rejects a response whose term is lower than an earlier one with the same cluster id. So each
  // group has its own id, and a cluster that is created again under the same name has new ones.
  const clusterId = (service: KeyValueService) => {
    const known = clusterIds.get(service);
    if (known !== undefined) return known;
    const { clusterId: random } = main.replica;
    const made = hashId([config.cluster, random, service.replica.group]);
    if (random !== "") clusterIds.set(service, made);
    return made;
  };
  const memberIds = new Map<string, string>();
  const memberId = (id: string) => {
    const name = admin.invitedAs(id);
    const known = memberIds.get(name);
    if (known !== undefined) return known;
    if (memberIds.size >= MEMBER_IDS_MAX) memberIds.clear();
    const made = hashId(["member", config.cluster, name]);
    memberIds.set(name, made);
    return made;
  };
  const make = (service: KeyValueService): EtcdContext => ({
    ...options,
    stopping,
    service,
    inDatabase,
    memberId,
    header: (revision = service.revision) => ({
      cluster_id: clusterId(service),
      member_id: memberId(nodeId),
      revision: String(revision),
      raft_term: String(service.term),
    }),
    toStatus: (error) => {
      const isEtcd = error instanceof EtcdError;
      return etcdStatus(isEtcd ? error : toError(error, options));
    },
  });
  const inDatabase = contextsByService(router, make);
  return inDatabase(DEFAULT);
}

/**
 * The context of handlers that every node serves, with or without a replica of the client's database.
 * Without one, headers have the cluster id and term of `default`, and no revision.
 *
 * @param revision replaces the current revision in all headers.
 */
export function memberContext(context: EtcdContext, revision?: number) {
  const inDatabase = (name: string): EtcdContext => {
    if (name !== DEFAULT && !context.router.hasReplica(name)) {
      return { ...context, header: () => context.header(0) };
    }
    const own = (context.inDatabase?.(name) ?? context) as EtcdContext;
    return { ...own, header: (given = revision) => own.header(given) };
  };
  return { ...inDatabase(DEFAULT), inDatabase };
}

/**
 * Like `unaryHandler`, for a handler that may wait for a long time and must stop when the client is
 * gone.
 */
export function cancellableHandler(
  context: EtcdContext,
  handler: (
    wire: Wire,
    context: EtcdContext,
    call: StreamCall,
  ) => Promise<Record<string, unknown>>,
) {
  return (
    call: grpc.ServerUnaryCall<Wire, unknown>,
    callback: grpc.sendUnaryData<unknown>,
  ): Promise<void> => {
    const signal = signalOf(call);
    const serve = unaryHandler<Wire, EtcdContext>(
      context,
      (wire, own, options) => handler(wire, own, { ...options, signal }),
    );
    return serve(call, callback);
  };
}

/** A 64-bit hash of some strings, never 0, as a decimal string. */
function hashId(texts: readonly string[]): string {
  const digest = createHash("sha256").update(JSON.stringify(texts)).digest();
  const number = digest.readBigUInt64BE(0);
  return String(number === 0n ? 1n : number);
}
