/**
 * The handlers with which people look into a database: the tree of its keys, its locks, and the service
 * `History`.
 *
 * @module
 */

import type { Buffer } from "node:buffer";
import * as history from "../history_service.ts";
import { browse, findLocks, rangeBelow } from "../../store/browse.ts";
import { mayRevert } from "../../store/history.ts";
import {
  fromKey,
  fromLease,
  fromOptionalEntry,
  toInteger,
  toKey,
  toRange,
  type WireInteger,
  type WireList,
} from "./convert.ts";
import type { Context, Handlers } from "../server/handler.ts";

interface WireBrowse {
  readonly prefix: Buffer;
  readonly start: Buffer;
  readonly search: Buffer;
  readonly serializable: boolean;
}

interface WireDiff extends Pick<WireList, "range"> {
  readonly fromRevision: WireInteger;
  readonly toRevision: WireInteger;
  readonly countOnly: boolean;
}

/** A part of the handlers of `kvstore.v1.KeyValue`. */
export const BROWSING: Handlers<Context> = {
  async Browse(wire: WireBrowse, { service }, options) {
    const [prefix = "", start = "", search = ""] = [
      wire.prefix,
      wire.start,
      wire.search,
    ].map(toKey);
    const { nodes, next } = await service.inspect(
      { type: "read", range: rangeBelow(prefix) },
      { ...options, serializable: wire.serializable, bytesOf: () => 0 },
      (group) => browse(() => group.store, { prefix, start, search }),
    );
    return {
      nodes: nodes.map((one) => ({
        ...one,
        key: fromKey(one.key),
        lease: fromLease(one.lease),
      })),
      next: fromKey(next),
    };
  },

  async ListLocks(wire: { prefix: Buffer }, { service }, options) {
    const prefix = toKey(wire.prefix);
    const { locks, more } = await service.inspect(
      { type: "read", range: rangeBelow(prefix) },
      { ...options, bytesOf: () => 0 },
      (group) => findLocks(() => group.store, prefix),
    );
    return {
      locks: locks.map(({ name, candidates }) => ({
        name: fromKey(name),
        candidates: candidates.map((one) => ({
          ...one,
          lease: fromLease(one.lease),
        })),
      })),
      more,
    };
  },
};

/** The handlers of `kvstore.v1.History`. */
export const HISTORY: Handlers<Context> = {
  async Locate(wire: { timeMs: WireInteger }, { service }, options) {
    const timeMs = toInteger(wire.timeMs, "time_ms");
    return { ...await history.locate(service, timeMs, options) };
  },

  LastChange(wire: Pick<WireList, "range" | "revision">, { service }, options) {
    const query = {
      range: toRange(wire.range),
      revision: toInteger(wire.revision, "revision"),
    };
    return history.findLastChange(service, query, options);
  },

  async Versions(
    wire: { key: Buffer; revision: WireInteger },
    { service },
    options,
  ) {
    const query = {
      key: toKey(wire.key),
      revision: toInteger(wire.revision, "revision"),
    };
    const { versions, more } = await history.versions(service, query, options);
    return {
      versions: versions.map((one) => ({
        ...one,
        entry: fromOptionalEntry(one.entry),
      })),
      more,
    };
  },

  async Diff(wire: WireDiff, { service }, options) {
    const query = { ...toDiff(wire), countOnly: wire.countOnly };
    const page = await history.differences(service, query, options);
    return {
      ...page.counts,
      toRevision: page.toRevision,
      next: fromKey(page.next),
      differences: page.differences.map((one) => ({
        from: fromOptionalEntry(one.from),
        to: fromOptionalEntry(one.to),
        mayRevert: mayRevert(one, service.wallMs),
      })),
    };
  },

  async Revert(wire: WireDiff, { service }, options) {
    const page = await history.revert(service, toDiff(wire), options);
    return { ...page, next: fromKey(page.next) };
  },
};

function toDiff(wire: WireDiff) {
  return {
    range: toRange(wire.range),
    fromRevision: toInteger(wire.fromRevision, "from_revision"),
    toRevision: toInteger(wire.toRevision, "to_revision"),
  };
}
