/**
 * The gRPC and HTTP statuses of dkv's error codes. Only nodes need them, so they are kept out of
 * `errors.ts`, which the client library includes in its package.
 *
 * @module
 */

import type { ErrorCode } from "./errors.ts";

/**
 * The gRPC status and the HTTP status of every code. `docs/errors.md` says what the codes mean.
 *
 * gRPC status codes: https://grpc.io/docs/guides/status-codes/
 */
export const ERROR_TABLE = {
  KEY_EMPTY: { grpc: 3, http: 400 },
  KEY_NOT_FOUND: { grpc: 5, http: 404 },
  KEY_TOO_LARGE: { grpc: 3, http: 400 },
  VALUE_TOO_LARGE: { grpc: 3, http: 413 },
  VALUE_INVALID: { grpc: 9, http: 409 },
  REQUEST_TOO_LARGE: { grpc: 3, http: 413 },
  RANGE_INVERTED: { grpc: 3, http: 400 },
  REVISION_INVALID: { grpc: 3, http: 400 },
  REVISION_FUTURE: { grpc: 11, http: 400 },
  TIME_AMBIGUOUS: { grpc: 9, http: 409 },
  REVISION_COMPACTED: { grpc: 11, http: 410 },
  LEASE_NOT_FOUND: { grpc: 5, http: 404 },
  MESSAGE_NOT_HELD: { grpc: 9, http: 409 },
  LEASE_EXISTS: { grpc: 6, http: 409 },
  LEASE_INVALID: { grpc: 3, http: 400 },
  TOO_MANY_OPERATIONS: { grpc: 3, http: 400 },
  DUPLICATE_KEY: { grpc: 3, http: 400 },
  UNIQUE_VIOLATION: { grpc: 6, http: 409 },
  CROSS_SHARD: { grpc: 3, http: 400 },
  SEQUENCE_STALE: { grpc: 9, http: 409 },
  OUT_OF_ORDER: { grpc: 10, http: 409 },
  MALFORMED: { grpc: 3, http: 400 },
  CANCELLED: { grpc: 1, http: 499 },
  DEADLINE_EXCEEDED: { grpc: 4, http: 504 },
  OUTCOME_UNKNOWN: { grpc: 2, http: 504 },
  NO_LEADER: { grpc: 14, http: 503 },
  NOT_LEADER: { grpc: 14, http: 503 },
  SHUTTING_DOWN: { grpc: 14, http: 503 },
  UNREACHABLE: { grpc: 14, http: 503 },
  OVERLOADED: { grpc: 8, http: 429 },
  DISK_FULL: { grpc: 8, http: 507 },
  USER_NAME_EMPTY: { grpc: 3, http: 400 },
  USER_EXISTS: { grpc: 9, http: 409 },
  USER_NOT_FOUND: { grpc: 9, http: 404 },
  USER_LIMIT: { grpc: 8, http: 429 },
  ROLE_NAME_EMPTY: { grpc: 3, http: 400 },
  ROLE_EXISTS: { grpc: 9, http: 409 },
  ROLE_NOT_FOUND: { grpc: 9, http: 404 },
  ROLE_NOT_GRANTED: { grpc: 9, http: 409 },
  PERMISSION_NOT_GRANTED: { grpc: 9, http: 409 },
  ROOT_USER_MISSING: { grpc: 9, http: 409 },
  ROOT_ROLE_MISSING: { grpc: 9, http: 409 },
  ROOT_REQUIRED: { grpc: 9, http: 409 },
  AUTH_DISABLED: { grpc: 9, http: 409 },
  AUTH_REQUIRED: { grpc: 16, http: 401 },
  AUTH_FAILED: { grpc: 16, http: 401 },
  AUTH_TOKEN_INVALID: { grpc: 16, http: 401 },
  PERMISSION_DENIED: { grpc: 7, http: 403 },
  DATABASE_INVALID: { grpc: 3, http: 400 },
  DATABASE_EXISTS: { grpc: 6, http: 409 },
  DATABASE_NOT_FOUND: { grpc: 5, http: 404 },
  DATABASE_LIMIT: { grpc: 8, http: 429 },
  DATABASE_RESTORING: { grpc: 14, http: 503 },
  RESTORE_REFUSED: { grpc: 9, http: 409 },
  QUOTA_EXCEEDED: { grpc: 8, http: 429 },
  CONFIG_INVALID: { grpc: 9, http: 500 },
  IDENTITY_MISMATCH: { grpc: 9, http: 409 },
  WRONG_CLUSTER: { grpc: 9, http: 421 },
  MEMBERSHIP_REFUSED: { grpc: 9, http: 409 },
  DATA_CORRUPT: { grpc: 15, http: 500 },
  DISK_FAILED: { grpc: 14, http: 503 },
  FORMAT_UNSUPPORTED: { grpc: 9, http: 500 },
  UPGRADE_REQUIRED: { grpc: 9, http: 409 },
  RUNTIME_UNSUPPORTED: { grpc: 9, http: 500 },
  BACKUP_INVALID: { grpc: 3, http: 400 },
  BACKUP_INCOMPLETE: { grpc: 9, http: 503 },
  INTERNAL: { grpc: 13, http: 500 },
} as const satisfies Record<ErrorCode, { grpc: number; http: number }>;
