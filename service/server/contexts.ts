/**
 * The types of the _context_ that each handler of a gRPC method gets (`handler.ts`): the services
 * of the call's database, and the parts of the node.
 *
 * @module
 */

import type { Status } from "../../base/grpc.ts";
import type { Config } from "../../base/config.ts";
import type {
  ActivityResponse,
  Header,
  StatusResponse,
  WriteId,
} from "../../proto/generated/kvstore.ts";
import type { DkvError } from "../../base/errors.ts";
import type { Caller } from "../../store/users/caller.ts";
import type { KeyValueService } from "../key_value_service.ts";
import type { AdminService } from "../admin_service.ts";
import type { BackupService } from "../backup_service.ts";
import type { DatabaseRouter } from "../database_router.ts";
import type { OperationStatistics } from "./call_statistics.ts";
import type { RequestSampler } from "../top.ts";
import type { OperationCounts } from "./operation_counts.ts";
import type { CallProxy } from "./proxy.ts";
import type { ServerCall } from "./server_call.ts";

/** What the handlers of every API need from the node. */
export interface ApiOptions {
  readonly admin: AdminService;
  readonly router: DatabaseRouter;
  readonly nodeId: string;
  readonly config: Config;
  readonly proxy: CallProxy;
  /** The server counts each gRPC call. Handlers count the operations within their streams. */
  readonly counts: OperationCounts;
  /** Whether the nodes have certificates, and serve clients only over TLS. */
  readonly isSecure: boolean;
  /** Called after a failed assertion or if data is corrupt: see `toError` in `call_errors.ts`. */
  onFatalError(error: unknown): void;
  log(text: string, fields: Record<string, unknown>): void;
}

/** What the handlers of dkv's own API need. */
export interface GrpcOptions extends ApiOptions {
  readonly backups: BackupService;
  /**
   * With a database, `role` and `leader` refer to the database's group. A client `isConnecting`
   * while it doesn't know the id of its database.
   */
  status(
    database: string | undefined,
    client: { readonly isConnecting: boolean },
  ): Promise<Omit<StatusResponse, "header"> & { revision: number }>;
  activity(sinceMs: number): ActivityResponse;
  readonly sampler: RequestSampler;
}

/** The context of a handler of any API. Despite the name, handlers of streams get it, too. */
export interface UnaryContext extends ApiOptions {
  /** For the database of the call. */
  readonly service: KeyValueService;
  /** Returns the context for another database. Null if the handlers serve the whole cluster. */
  readonly inDatabase: ((name: string) => UnaryContext) | null;
  /**
   * True if the handlers run without a leader, even for a client of etcd that has asked for an
   * error in that case (`requiresLeader` in `handler.ts`).
   */
  readonly needsNoLeader?: boolean;
  /** Reads the write id of a call. Absent if the API has no write ids. */
  writeIdOf?(call: ServerCall, caller: Caller): WriteId | null;
  /** The header of a response, with the current revision. */
  header(revision?: number): object;
  /** Converts anything thrown to the status that the client gets. */
  toStatus(error: unknown): Status;
}

/** The context of the handlers of `proto/kvstore.proto`. */
export interface Context extends GrpcOptions, UnaryContext {
  readonly operations: OperationStatistics;
  header(): Header;
  /** Like `toStatus`, for errors that are sent as messages of a stream. */
  toError(error: unknown): DkvError;
}
