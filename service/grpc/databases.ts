/**
 * dkv's `Databases` service (`proto/kvstore.proto`).
 *
 * @module
 */

import { DkvError } from "../../base/errors.ts";
import type { Quota } from "../../proto/generated/kvstore.ts";
import { toInteger, type WireInteger } from "./convert.ts";
import type { Context, Handlers } from "../server/handler.ts";

interface WireQuota {
  readonly bytes: WireInteger;
  readonly keys: WireInteger;
  readonly requestsPerSecond: WireInteger;
}

/** Exactly one member is set. */
interface WireChange {
  readonly create?: {
    readonly name: string;
    readonly shards: number;
    readonly replicas: number;
    readonly quota: WireQuota | null;
  };
  readonly delete?: string;
  readonly setQuota?: {
    readonly name: string;
    readonly quota: WireQuota | null;
  };
  readonly drain?: { readonly node: string; readonly isDraining: boolean };
}

/** The handlers of `kvstore.v1.Databases`. */
export const DATABASES: Handlers<Context> = {
  async ListDatabases(_wire, { admin }, options) {
    return { ...await admin.listDatabases(options) };
  },

  async ChangeDatabases(wire: WireChange, { admin }, options) {
    if (wire.create) {
      const { name, shards, replicas, quota } = wire.create;
      const layout = { shards: shards === 0 ? null : shards, replicas };
      await admin.createDatabase(
        name,
        { ...layout, quota: toQuota(quota) },
        options,
      );
    } else if (wire.setQuota) {
      const { name, quota } = wire.setQuota;
      await admin.setQuota(name, toQuota(quota), options);
    } else if (wire.drain) {
      const { node, isDraining } = wire.drain;
      await admin.drain(node, isDraining, options);
    } else if (wire.delete !== undefined) {
      await admin.deleteDatabase(wire.delete, options);
    } else throw new DkvError("MALFORMED", "The request changes nothing");
    return {};
  },
};

function toQuota(wire: WireQuota | null): Quota {
  return {
    bytes: toInteger(wire?.bytes ?? "0", "bytes"),
    keys: toInteger(wire?.keys ?? "0", "keys"),
    requestsPerSecond: toInteger(
      wire?.requestsPerSecond ?? "0",
      "requests_per_second",
    ),
  };
}
