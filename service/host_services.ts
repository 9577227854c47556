/**
 * Creates the services of a node, and connects each to the parts of `cluster/host.ts` that it
 * needs. A _service_ carries out requests, whichever API has brought them. `node/apis.ts` calls
 * this module, and gives the services to the handlers of the APIs.
 *
 * @module
 */

import { type Config, isLocal, nodeOf } from "../base/config.ts";
import type { NodeResources } from "../base/resources/resources.ts";
import type { Scheduler } from "../base/resources/scheduler.ts";
import type { TimeZones } from "../base/time/time_zone.ts";
import { mayReach } from "../cluster/environment.ts";
import type { HostedReplica } from "../cluster/replicas/hosted_replica.ts";
import type { Replicas } from "../cluster/replicas/replicas.ts";
import {
  replicaStatus,
  type StatusFacts,
} from "../cluster/monitoring/status.ts";
import type { StatusResponse } from "../proto/generated/kvstore.ts";
import { AdminService, type AdminServiceOptions } from "./admin_service.ts";
import type { Audit } from "./audit.ts";
import { BackupService, type Relay } from "./backup_service.ts";
import { DatabaseRouter } from "./database_router.ts";
import { KeyValueService } from "./key_value_service.ts";
import { ReadQueue } from "./read_queue.ts";
import { ReplicaReader } from "./replica_reader.ts";
import { RequestBuckets } from "./request_buckets.ts";
import type { Space } from "./space.ts";
import type { RequestSampler } from "./top.ts";
import { DEFAULT } from "../store/catalogue/catalogue.ts";
import type { PeerAddresses } from "../cluster/membership/peer_addresses.ts";
import type { KnownUsers } from "../cluster/known_users.ts";
import type { NodeMemory } from "../cluster/resources/node_memory.ts";
import type { NodeHealth } from "../cluster/monitoring/health.ts";
import type { Redundancy } from "../cluster/placement/redundancy.ts";
import type { Balancing } from "../cluster/balancing.ts";
import type { DiskMaintenance } from "../cluster/resources/disk_maintenance.ts";
import type { ClusterVersion } from "../cluster/membership/cluster_version.ts";
import type { Verification } from "../cluster/verification/verification.ts";
import type { Splits } from "../cluster/split/splits.ts";

/** What the services need from `cluster/host.ts`. */
export interface HostParts {
  /** `main` is the replica of `default`, and `defaultGroup` what it knows about the cluster. */
  readonly replicas: Replicas;
  readonly addresses: Pick<
    PeerAddresses,
    "isUp" | "of" | "ofMember" | "confirm"
  >;
  readonly users: KnownUsers;
  readonly memory: NodeMemory;
  readonly health: Pick<NodeHealth, "readiness">;
  readonly redundancy: Pick<Redundancy, "healthOf">;
  readonly balancing: Balancing;
  readonly maintenance: Pick<
    DiskMaintenance,
    "hasHeadroom" | "writeRefusal" | "defragment"
  >;
  readonly version: Pick<ClusterVersion, "current" | "finalize">;
  readonly verification: Pick<Verification, "request">;
  readonly splitPauses: Pick<Splits["pauses"], "ended">;
  readonly statusFacts: StatusFacts;
}

export interface HostServicesOptions {
  readonly config: Config;
  /** The id of this node. */
  readonly id: string;
  readonly audit: Audit;
  readonly sampler: RequestSampler;
  readonly resources: NodeResources;
  readonly scheduler: Scheduler;
  readonly relay: Relay;
  readonly timeZones: () => TimeZones;
}

export interface HostServices {
  readonly admin: AdminService;
  /** Finds the key-value service of a database. */
  readonly router: DatabaseRouter;
  readonly requestBuckets: RequestBuckets;
  readonly backups: BackupService;
  readonly space: Space;
}

export function servicesOf(
  host: HostParts,
  options: HostServicesOptions,
): HostServices {
  const services = openServices(host, options);
  const backups = backupsOf(host, { ...options, ...services });
  return { ...services, backups, space: spaceOf(host) };
}

/** Creates the administration service, and a key-value service for each open replica. */
function openServices(
  host: HostParts,
  { config, id, audit, resources, sampler, timeZones }: HostServicesOptions,
): Pick<HostServices, "admin" | "router" | "requestBuckets"> {
  const catalogue = () => host.replicas.defaultGroup.catalogue;
  const shared = {
    settings: config.settings,
    // Without authentication, an exposed node serves only clients with root's certificate.
    isExposed: !config.isInsecure && !isLocal(nodeOf(config, id)),
    audit,
  };
  const admin = adminOf(host, shared);
  const readQueue = new ReadQueue(resources);
  const requestBuckets = new RequestBuckets({ nowMs: () => performance.now() });
  const router = new DatabaseRouter({
    nodeId: id,
    requestTimeoutMs: config.settings.requestTimeoutMs,
    catalogue,
    isConnected: (hostId) => host.addresses.isUp(hostId),
    addressOf: (nodeId) => host.addresses.of(nodeId),
    readiness: () => host.health.readiness,
  });
  const opened = (replica: HostedReplica) => {
    const { group, disk: storage, database } = replica;
    const service = new KeyValueService(group, {
      ...shared,
      catalogue,
      database,
      users: group.id === DEFAULT ? null : host.users,
      bytes: () => replica.quotaBytes,
      memory: host.memory,
      isDiskExhausted: () => storage.exhausted,
      readQueue,
      requestBuckets,
      sampler: sampler.of(database),
      timeZones,
    });
    router.add(group.id, service);
  };
  host.replicas.observe({
    opened,
    closed({ id }) {
      const database = router.remove(id);
      sampler.forget(database);
      const isDeleted = catalogue().database(database) === null;
      if (isDeleted) requestBuckets.forget(database);
    },
    readsOf: ({ id }) => router.readsOf(id),
    hotShardKeyOf({ database, group }) {
      const range = group.store.ownership.shard?.range;
      return range && sampler.hotShardKey(database, range);
    },
  });
  return { admin, router, requestBuckets };
}

/** Connects the administration service to the parts of a node. */
function adminOf(
  host: HostParts,
  options: Pick<
    AdminServiceOptions,
    "settings" | "isExposed" | "audit"
  >,
): AdminService {
  return new AdminService(host.replicas.main.group, {
    ...options,
    addresses: host.addresses,
    mayReach,
    healthOf: (group) => host.redundancy.healthOf(group),
    // A voting replica on this node is more up to date than the last report of its leader.
    contentsOf: (id) =>
      host.replicas.votesIn(id)
        ? host.replicas.get(id)!.counts.contents
        : host.balancing.contentsOf(id),
    quotaKeysOf: (id) =>
      host.replicas.votesIn(id)
        ? host.replicas.get(id)!.group.store.usage.quotaKeys
        : host.balancing.quotaKeysOf(id),
    historyOf: (id) =>
      host.replicas.votesIn(id)
        ? host.replicas.get(id)!.counts.history
        : host.balancing.historyOf(id),
    defaultBytes: () => host.replicas.main.quotaBytes,
    state: () => host.balancing.state,
    hasDiskHeadroom: () => host.maintenance.hasHeadroom(),
    splitAdviceOn: (id) => host.balancing.splitAdviceOn(id),
    finalize: () =>
      new Promise((resolve, reject) =>
        host.version.finalize((error) => error ? reject(error) : resolve())
      ),
    verify: () => host.verification.request(),
  });
}

/** Connects the service for backups to the parts of a node. */
function backupsOf(
  host: HostParts,
  { id: nodeId, admin, router, relay, scheduler }:
    & Pick<HostServices, "admin" | "router">
    & HostServicesOptions,
): BackupService {
  const { replicas } = host;
  const main = replicas.defaultGroup;
  return new BackupService({
    nodeId,
    cluster: {
      id: () => main.clusterId,
      catalogue: () => main.catalogue,
      version: () => host.version.current,
      wallMs: () => main.wallMs,
      isUp: (member) => host.addresses.isUp(member),
      unavailableIn: (group) => host.redundancy.healthOf(group).unavailable,
      addressOf: (nodeId) => host.addresses.of(nodeId),
    },
    admin,
    reader: new ReplicaReader({
      replicaOf(group) {
        const [service, hosted] = [router.find(group), replicas.get(group)];
        return service && hosted &&
          { gate: service.gate, hasLeader: service.leader !== "", hosted };
      },
      commandsApplied: () =>
        replicas.all.reduce(
          (sum, { group }) => sum + group.commandsApplied,
          0,
        ),
      scheduler,
    }),
    relay,
  });
}

/** Connects etcd's alarms and its `Maintenance` service to the parts of a node. */
function spaceOf(host: HostParts): Space {
  return {
    refusal: () =>
      host.maintenance.writeRefusal ?? host.memory.refusal?.text ?? null,
    nodesWithFullDisk: () => host.balancing.nodesWithFullDisk,
    raisedAlarms: () => host.replicas.defaultGroup.catalogue.alarms(),
    sizeOf: (group) => {
      const replica = host.replicas.get(group);
      return {
        bytes: replica?.disk.rows.file.bytes ?? 0,
        usedBytes: replica?.quotaBytes ?? 0,
      };
    },
    defragment: () => host.maintenance.defragment(),
  };
}

/**
 * The fields of the status that differ if a client uses another database than `default`. A client
 * `isConnecting` if it doesn't know the id of the database yet.
 */
export async function databaseStatus(
  name: string,
  { router, replicas, splitPauses, isConnecting }: {
    router: DatabaseRouter;
    replicas: Pick<Replicas, "get">;
    splitPauses: HostParts["splitPauses"];
    isConnecting: boolean;
  },
): Promise<Partial<Omit<StatusResponse, "header">>> {
  await router.learnOf(name, { isConnecting });
  // During a split, waits briefly for the new shard's leader, so that the client needn't poll.
  await splitPauses.ended(name);
  const shards = router.shardsOf(name), databaseId = router.idOf(name);
  // A sharded database has no single log or leader. The client asks about each shard separately.
  if (shards > 0) {
    return { shards, cuts: router.cutsOf(name), database: name, databaseId };
  }
  return {
    ...replicaStatus(replicas.get(router.groupOf(name))?.summary),
    ...router.leadership(name),
    database: name,
    databaseId,
  };
}
