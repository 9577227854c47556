/**
 * The errors of etcd 3.5 and the mapping of dkv's errors to them. etcd's clients recognize an error
 * by its gRPC status and exact message, so both must stay as they are in etcd.
 *
 * @module
 */

import * as grpc from "@grpc/grpc-js";
import { ERROR_TABLE } from "../../base/error_table.ts";
import { DkvError, type ErrorCode } from "../../base/errors.ts";

const {
  CANCELLED,
  DATA_LOSS,
  FAILED_PRECONDITION,
  INVALID_ARGUMENT,
  NOT_FOUND,
  OUT_OF_RANGE,
  PERMISSION_DENIED,
  RESOURCE_EXHAUSTED,
  UNAUTHENTICATED,
  UNAVAILABLE,
  UNKNOWN,
} = grpc.status;

/** Each error with its gRPC status and its message, without the prefix `etcdserver: ` of most. */
const TABLE = {
  emptyKey: [INVALID_ARGUMENT, "key is not provided"],
  keyNotFound: [INVALID_ARGUMENT, "key not found"],
  valueProvided: [INVALID_ARGUMENT, "value is provided"],
  leaseProvided: [INVALID_ARGUMENT, "lease is provided"],
  tooManyOps: [INVALID_ARGUMENT, "too many operations in txn request"],
  duplicateKey: [INVALID_ARGUMENT, "duplicate key given in txn request"],
  invalidSortOption: [INVALID_ARGUMENT, "invalid sort option"],
  compacted: [OUT_OF_RANGE, "mvcc: required revision has been compacted"],
  futureRevision: [
    OUT_OF_RANGE,
    "mvcc: required revision is a future revision",
  ],
  noSpace: [RESOURCE_EXHAUSTED, "mvcc: database space exceeded"],

  leaseNotFound: [NOT_FOUND, "requested lease not found"],
  leaseExists: [FAILED_PRECONDITION, "lease already exists"],
  leaseTtlTooLarge: [OUT_OF_RANGE, "too large lease TTL"],
  watchCanceled: [CANCELLED, "watch canceled"],

  peerUrlExists: [FAILED_PRECONDITION, "Peer URLs already exists"],
  memberBadUrls: [INVALID_ARGUMENT, "given member URLs are invalid"],
  memberNotFound: [NOT_FOUND, "member not found"],
  memberNotLearner: [
    FAILED_PRECONDITION,
    "can only promote a learner member",
  ],
  learnerNotReady: [
    FAILED_PRECONDITION,
    "can only promote a learner member which is in sync with leader",
  ],

  requestTooLarge: [INVALID_ARGUMENT, "request is too large"],
  messageTooLarge: [
    RESOURCE_EXHAUSTED,
    "grpc: received message larger than max",
  ],
  tooManyRequests: [RESOURCE_EXHAUSTED, "too many requests"],

  rootUserNotExist: [FAILED_PRECONDITION, "root user does not exist"],
  rootRoleNotExist: [
    FAILED_PRECONDITION,
    "root user does not have root role",
  ],
  userExists: [FAILED_PRECONDITION, "user name already exists"],
  userEmpty: [INVALID_ARGUMENT, "user name is empty"],
  userNotFound: [FAILED_PRECONDITION, "user name not found"],
  roleExists: [FAILED_PRECONDITION, "role name already exists"],
  roleNotFound: [FAILED_PRECONDITION, "role name not found"],
  roleEmpty: [INVALID_ARGUMENT, "role name is empty"],
  authFailed: [
    INVALID_ARGUMENT,
    "authentication failed, invalid user ID or password",
  ],
  permissionNotGiven: [INVALID_ARGUMENT, "permission not given"],
  permissionDenied: [PERMISSION_DENIED, "permission denied"],
  roleNotGranted: [
    FAILED_PRECONDITION,
    "role is not granted to the user",
  ],
  permissionNotGranted: [
    FAILED_PRECONDITION,
    "permission is not granted to the role",
  ],
  authNotEnabled: [FAILED_PRECONDITION, "authentication is not enabled"],
  invalidAuthToken: [UNAUTHENTICATED, "invalid auth token"],
  // Only in dkv. After this status, etcd's client for Go logs in again and resumes its watches.
  loginEnded: [UNAVAILABLE, "invalid auth token"],
  invalidAuthManagement: [INVALID_ARGUMENT, "invalid auth management"],

  noLeader: [UNAVAILABLE, "no leader"],
  notLeader: [FAILED_PRECONDITION, "not leader"],
  leaderChanged: [UNAVAILABLE, "leader changed"],
  stopped: [UNAVAILABLE, "server stopped"],
  timeout: [UNAVAILABLE, "request timed out"],
  timeoutDueToLeaderFail: [
    UNAVAILABLE,
    "request timed out, possibly due to previous leader failure",
  ],
  timeoutDueToConnectionLost: [
    UNAVAILABLE,
    "request timed out, possibly due to connection lost",
  ],
  corrupt: [DATA_LOSS, "corrupt cluster"],
  badLeaderTransferee: [FAILED_PRECONDITION, "bad leader transferee"],

  wrongDowngradeVersionFormat: [
    INVALID_ARGUMENT,
    "wrong downgrade target version format",
  ],
  invalidDowngradeTargetVersion: [
    INVALID_ARGUMENT,
    "invalid downgrade target version",
  ],
  noInflightDowngrade: [FAILED_PRECONDITION, "no inflight downgrade job"],

  // From etcd's lock and election services.
  electionNotLeader: [UNKNOWN, "election: not leader"],
  electionNoLeader: [UNKNOWN, "election: no leader"],
  missingLeaderKey: [UNKNOWN, '"leader" field must be provided'],
  sessionExpired: [UNKNOWN, "mutex: session is expired"],
} as const satisfies Record<string, readonly [code: number, message: string]>;

/** The names of etcd's errors. */
export type EtcdErrorName = keyof typeof TABLE;

/** Messages without the prefix `etcdserver: `. */
const BARE_REGEXP = /^(election:|mutex:|grpc:|"leader") /;

/** An error of the etcd v3 API. */
export class EtcdError extends Error {
  override name = "EtcdError";
  readonly code: grpc.status;

  constructor(name: EtcdErrorName, suffix = "") {
    const [code, text] = TABLE[name];
    super(`${BARE_REGEXP.test(text) ? "" : "etcdserver: "}${text}${suffix}`);
    this.code = code;
  }
}

/** dkv's errors that have an equivalent in etcd. The others keep their own status and message. */
const NAMES: Readonly<Partial<Record<ErrorCode, EtcdErrorName>>> = {
  KEY_EMPTY: "emptyKey",
  KEY_NOT_FOUND: "keyNotFound",
  KEY_TOO_LARGE: "requestTooLarge",
  VALUE_TOO_LARGE: "requestTooLarge",
  REQUEST_TOO_LARGE: "requestTooLarge",
  REVISION_FUTURE: "futureRevision",
  REVISION_COMPACTED: "compacted",
  LEASE_NOT_FOUND: "leaseNotFound",
  LEASE_EXISTS: "leaseExists",
  TOO_MANY_OPERATIONS: "tooManyOps",
  DUPLICATE_KEY: "duplicateKey",
  DEADLINE_EXCEEDED: "timeout",
  OUTCOME_UNKNOWN: "timeoutDueToLeaderFail",
  NO_LEADER: "noLeader",
  // Not etcd's `notLeader`: its status, FAILED_PRECONDITION, would keep clients from retrying.
  NOT_LEADER: "leaderChanged",
  SHUTTING_DOWN: "stopped",
  UNREACHABLE: "timeoutDueToConnectionLost",
  OVERLOADED: "tooManyRequests",
  DISK_FULL: "noSpace",
  QUOTA_EXCEEDED: "noSpace",
  USER_NAME_EMPTY: "userEmpty",
  USER_EXISTS: "userExists",
  USER_NOT_FOUND: "userNotFound",
  ROLE_NAME_EMPTY: "roleEmpty",
  ROLE_EXISTS: "roleExists",
  ROLE_NOT_FOUND: "roleNotFound",
  ROLE_NOT_GRANTED: "roleNotGranted",
  PERMISSION_NOT_GRANTED: "permissionNotGranted",
  ROOT_USER_MISSING: "rootUserNotExist",
  ROOT_ROLE_MISSING: "rootRoleNotExist",
  ROOT_REQUIRED: "invalidAuthManagement",
  AUTH_DISABLED: "authNotEnabled",
  AUTH_REQUIRED: "userEmpty",
  AUTH_FAILED: "authFailed",
  AUTH_TOKEN_INVALID: "invalidAuthToken",
  PERMISSION_DENIED: "permissionDenied",
  DATA_CORRUPT: "corrupt",
};

/** The status and message that etcd has for one of dkv's errors. */
function toEtcdError(
  error: DkvError,
): { code: grpc.status; message: string } {
  if (error.cause instanceof EtcdError) return error.cause;
  const name = NAMES[error.code];
  if (name !== undefined) return new EtcdError(name);
  const { message } = error;
  return { code: ERROR_TABLE[error.code].grpc as grpc.status, message };
}

/** The gRPC status of an error. dkv's errors also have their own code in the trailer `dkv-code`. */
export function etcdStatus(
  error: DkvError | EtcdError,
): grpc.ServiceError {
  const metadata = new grpc.Metadata();
  const isDkvError = error instanceof DkvError;
  if (isDkvError) metadata.set("dkv-code", error.code);
  const { code, message } = isDkvError ? toEtcdError(error) : error;
  return Object.assign(new Error(message), {
    code,
    details: message,
    metadata,
  });
}

/**
 * etcd's lock and election services are clients of its other services, and pass their errors on with the
 * status UNKNOWN. dkv keeps the statuses after which clients retry or log in.
 */
export function asLockStatus(status: grpc.ServiceError): grpc.ServiceError {
  return status.code === NOT_FOUND
    ? Object.assign(status, { code: UNKNOWN })
    : status;
}
