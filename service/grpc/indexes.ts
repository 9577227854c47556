/**
 * The handlers of the gRPC service `Indexes`, which manages and queries the secondary indexes of
 * records. `proto/kvstore.proto` describes each method. The handlers pass their requests on to the
 * database's `KeyValueService` (`../key_value_service.ts`).
 *
 * @module
 */

import type * as api from "../../proto/generated/kvstore.ts";
import { listIndexes } from "../../store/reads/index_list.ts";
import type { HandlersOf } from "../server/handler.ts";
import type { Context } from "../server/contexts.ts";
import { write } from "./key_value.ts";
import { checkRange } from "./requests.ts";

export const INDEXES: HandlersOf<typeof api.INDEXES_METHODS, Context> = {
  async CreateIndexes({ indexes }, { service }, options) {
    const request = { type: "createIndexes", indexes } as const;
    return { indexes: (await service.write(request, options)).indexes };
  },

  async DropIndex({ index }, { service }, options) {
    await service.write({ type: "dropIndex", index }, options);
    return {};
  },

  async NoteCheck(request, { service }, options) {
    await service.write({ type: "noteCheck", ...request }, options);
    return {};
  },

  ListIndexes: (request, { service }, options) =>
    service.reads.read(
      { type: "inspectData" },
      { ...options, allowStale: request.allowStale },
      (views) => listIndexes(request, { view: views.keys, permissions: views }),
    ),

  Query: (request, { service }, options) =>
    service.reads.queryIndex(request, options),

  Scan(request, { service }, options) {
    if (request.keys !== undefined) checkRange(request.keys);
    return service.reads.scan(request, options);
  },

  DeleteMatches: (request, { service }, options) =>
    write({ type: "deleteMatches", ...request }, service, options),
};
