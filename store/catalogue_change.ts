/**
 * Changes of the catalogue, and their encoding (`proto/entry.proto`, message ChangeCatalogue).
 * `catalogue.ts` executes them.
 *
 * @module
 */

/** A replica of the group `default`, and so a node with a certain disk: `node1` or `node1/7f3a`. */
export type HostId = string;

/** What the clients of a database may use. 0 means unlimited. */
export interface Quota {
  readonly bytes: number;
  readonly keys: number;
  readonly requestsPerSecond: number;
}

export type CatalogueChange =
  | {
    /** The new groups are those of `catalogue.database(name)`. */
    readonly type: "createDatabase";
    readonly name: string;
    /** Otherwise, it has one shard. */
    readonly isSharded: boolean;
    /** How many replicas each group should have, once there are enough nodes. */
    readonly replicas: number;
    /** One list per shard: where its group gets replicas. */
    readonly hosts: readonly (readonly HostId[])[];
    readonly quota: Quota;
  }
  | { readonly type: "deleteDatabase"; readonly name: string }
  | {
    readonly type: "setQuota";
    readonly name: string;
    readonly quota: Quota;
  }
  | {
    /** Raises or disarms an alarm. */
    readonly type: "setAlarm";
    readonly name: string;
    readonly isRaised: boolean;
  }
  | {
    /** Moves a group. Replicas on hosts that stay keep their id. */
    readonly type: "placeGroup";
    readonly group: string;
    readonly hosts: readonly HostId[];
    /** The epoch of the catalogue that the decision was based on. */
    readonly epoch: number;
  }
  | {
    /** The leader of a group reports that a move is complete. */
    readonly type: "settleGroup";
    readonly group: string;
    /** All members of the group, in its committed configuration. All of them vote. */
    readonly members: readonly string[];
    /** The epoch of the catalogue that the leader compared them with. */
    readonly epoch: number;
  }
  | {
    /** Starts or ends to move all groups away from a node. */
    readonly type: "drainNode";
    readonly node: string;
    readonly isDraining: boolean;
  };

export interface ChangeCatalogueRequest {
  readonly type: "changeCatalogue";
  readonly change: CatalogueChange;
}

export const UNLIMITED: Quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };

/** Message ChangeCatalogue of `proto/entry.proto`, which has the fields of all changes. */
export interface CatalogueRecord {
  readonly type: CatalogueChange["type"];
  readonly name: string;
  readonly isSharded: boolean;
  readonly shards: readonly { readonly hosts: readonly HostId[] }[];
  readonly quota: Quota | null;
  readonly isRaised: boolean;
  readonly group: string;
  readonly places: readonly string[];
  readonly epoch: number;
  readonly node: string;
  readonly isDraining: boolean;
  readonly replicas: number;
}

export function toCatalogueRecord(
  change: CatalogueChange,
): Partial<CatalogueRecord> {
  switch (change.type) {
    case "createDatabase":
      return { ...change, shards: change.hosts.map((hosts) => ({ hosts })) };
    case "placeGroup":
      return { ...change, places: change.hosts };
    case "settleGroup":
      return { ...change, places: change.members };
    default:
      return change;
  }
}

export function toCatalogueChange(record: CatalogueRecord): CatalogueChange {
  const { type, name, isSharded, replicas, group, places, epoch } = record;
  const quota = record.quota ?? UNLIMITED;
  switch (type) {
    case "createDatabase": {
      const hosts = record.shards.map(({ hosts }) => hosts);
      return { type, name, isSharded, replicas, hosts, quota };
    }
    case "deleteDatabase":
      return { type, name };
    case "setQuota":
      return { type, name, quota };
    case "setAlarm":
      return { type, name, isRaised: record.isRaised };
    case "placeGroup":
      return { type, group, hosts: places, epoch };
    case "settleGroup":
      return { type, group, members: places, epoch };
    case "drainNode":
      return { type, node: record.node, isDraining: record.isDraining };
  }
}

/** A database that a restore creates. The node that proposes the step chooses the hosts in `shards`. */
export type RestoredDatabase = Pick<
  CatalogueRecord,
  "name" | "isSharded" | "replicas" | "quota" | "shards"
>;
