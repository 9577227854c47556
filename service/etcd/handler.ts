/**
 * The common parts of the handlers of the etcd v3 API: their context, and etcd's ids of the cluster
 * and its members.
 *
 * Each group of each cluster has a cluster id of its own, because groups have their own terms, and
 * Patroni, a client that manages PostgreSQL, rejects a term that goes back under the same id.
 *
 * @module
 */

import { createHash } from "node:crypto";
import type { ResponseHeader } from "../../proto/generated/etcd.ts";
import type { HandlersOf } from "../server/handler.ts";
import type { ApiOptions, UnaryContext } from "../server/contexts.ts";
import { contextsByService } from "../server/database_context.ts";
import { toError } from "../server/call_errors.ts";
import { EtcdError, etcdStatus } from "./errors.ts";
import type { BackupService } from "../backup_service.ts";
import type { KeyValueService } from "../key_value_service.ts";
import { DEFAULT } from "../../store/catalogue/catalogue.ts";
import type { Space } from "../space.ts";

/** How many member ids are cached; clusters have fewer members. */
const MEMBER_IDS_MAX = 256;

/** What the handlers need from the node. */
export interface EtcdOptions extends ApiOptions {
  readonly backups: BackupService;
  readonly space: Space;
}

/** The context of every handler of the etcd v3 API. */
export interface EtcdContext extends EtcdOptions, UnaryContext {
  readonly inDatabase: ((name: string) => EtcdContext) | null;
  /**
   * Aborted with SHUTTING_DOWN when the node begins to stop. The groups still take writes at that
   * moment, so a call that waits for a lock can delete its key.
   */
  readonly stopping: AbortSignal;
  /** The header of a response, by default with this node's current revision. */
  header(revision?: number): ResponseHeader;
  /**
   * etcd's id of a node: a hash of its name, or of its address if it was added by address. It does
   * not change when the node moves or rejoins with an empty data directory.
   */
  memberId(nodeId: string): bigint;
}

/** The handlers of the methods in a table of `proto/generated/etcd.ts`. */
export type EtcdHandlers<Methods> = HandlersOf<Methods, EtcdContext>;

/** Creates the context that all handlers of a node share. */
export function makeEtcdContext(
  options: EtcdOptions,
  stopping: AbortSignal,
): EtcdContext {
  const { admin, router, config, nodeId } = options;
  const clusterIds = new WeakMap<KeyValueService, bigint>();
  // Patroni rejects a response whose term is lower than an earlier term with the same cluster id.
  // So each group has its own id, and a cluster that is created again under the same name has new
  // ids.
  const clusterId = (service: KeyValueService) => {
    const known = clusterIds.get(service);
    if (known !== undefined) return known;
    const { clusterId: random } = admin;
    const made = hashId([config.cluster, random, service.replica.id]);
    // The random id is empty until the first leader has written it. Until then, keep no hash.
    if (random !== "") clusterIds.set(service, made);
    return made;
  };
  const memberIds = new Map<string, bigint>();
  const hashMember = (name: string) => hashId(["member", config.cluster, name]);
  const memberId = (id: string) => {
    const name = admin.membership.invitedAs(id);
    if (memberIds.size >= MEMBER_IDS_MAX) memberIds.clear();
    return memberIds.getOrInsertComputed(name, hashMember);
  };
  const make = (service: KeyValueService): EtcdContext => ({
    ...options,
    stopping,
    service,
    inDatabase,
    memberId,
    header: (revision = service.replica.store.revision) => ({
      clusterId: clusterId(service),
      memberId: memberId(nodeId),
      revision,
      raftTerm: service.replica.core.term,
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
 * The context for methods that a node serves itself even if it has no replica of the client's
 * database, such as `MemberList`. Without a replica, response headers have the cluster id and term
 * of the database `default`, and the revision 0.
 *
 * @param revision replaces the current revision in the headers.
 */
export function memberContext(
  context: EtcdContext,
  revision?: number,
): EtcdContext {
  const inDatabase = (name: string): EtcdContext => {
    if (name !== DEFAULT && !context.router.hasReplica(name)) {
      return { ...context, header: () => context.header(0) };
    }
    const own = context.inDatabase?.(name) ?? context;
    return { ...own, header: (given = revision) => own.header(given) };
  };
  return { ...inDatabase(DEFAULT), inDatabase };
}

/** A 64-bit hash of some strings, never 0. */
function hashId(texts: readonly string[]): bigint {
  const digest = createHash("sha256").update(JSON.stringify(texts)).digest();
  return digest.readBigUInt64BE(0) || 1n;
}
