/**
 * The commands in log entries, and their encoding (`proto/entry.proto`). A log entry holds a batch
 * of commands.
 *
 * @module
 */
import {
  type ChangeCatalogue,
  type ChangeUsers,
  readChangeCatalogue,
  readChangeUsers,
  readRestore,
  type Restore,
  writeChangeCatalogue,
  writeChangeUsers,
  writeRestore,
} from "../proto/generated/entry.ts";
import { RECORDS } from "./records.ts";
import { assert } from "../base/errors.ts";
import { CLUSTER_VERSION_MAX } from "../base/version.ts";
import { ANONYMOUS, type Caller, TRUSTED } from "./caller.ts";
import type { Key, KeyRange } from "./range.ts";
import {
  type DeleteOperation,
  type PutOperation,
  readDelete,
  readPut,
  readTransact,
  type TransactRequest,
  writeDelete,
  writePut,
  writeTransact,
} from "./transaction.ts";
import {
  type AtomicWriteRequest,
  readAtomicWriteRequest,
  writeAtomicWriteRequest,
} from "./denokv_atomic_write.ts";
import { encode, Reader, Writer } from "../base/protobuf.ts";

export type {
  AtomicOperation,
  Compare,
  CompareTarget,
  DeleteOperation,
  GetOperation,
  Key,
  KeyRange,
  ListOperation,
  Operation,
  PutOperation,
  RangeOperation,
  StoredEntry,
  TransactRequest,
} from "./transaction.ts";
export type { AtomicWriteRequest } from "./denokv_atomic_write.ts";

export type {
  CatalogueChange,
  Permission,
  UserChange,
} from "../proto/generated/entry.ts";

export interface LeaseRequest {
  readonly type: "revoke" | "keepAlive";
  readonly lease: bigint;
  /**
   * The keys that the user who revokes the lease may write; never empty. Only groups other than
   * `default` need it, since they don't have the users.
   */
  readonly writable?: readonly KeyRange[];
}

/** The change that a command makes. */
export type Request =
  | PutOperation
  | DeleteOperation
  | TransactRequest
  | AtomicWriteRequest
  | { readonly type: "changeUsers" } & ChangeUsers
  | { readonly type: "changeCatalogue" } & ChangeCatalogue
  | { readonly type: "restore" } & Restore
  | {
    readonly type: "grant";
    /** 0n lets the store choose an id. */
    readonly lease: bigint;
    readonly ttlMs: number;
  }
  | LeaseRequest
  | {
    /** Discards the history before `revision`: reads at older revisions fail from then on. */
    readonly type: "compact";
    readonly revision: number;
    /**
     * The store continues from this revision if it hasn't reached it. So revisions of another cluster
     * don't recur, whose data is imported.
     */
    readonly raise?: boolean;
  }
  | {
    /** Sets the id of the cluster. It can't change afterwards. */
    readonly type: "identify";
    readonly clusterId: string;
  }
  | {
    /** Ends the sessions of clients that don't write again. */
    readonly type: "endSessions";
    /** Their ids, as in {@linkcode WriteId}. */
    readonly clients: readonly string[];
  };

/** Identifies a write, so that a retry is not applied twice; see `sessions.ts`. */
export interface WriteId {
  /** The client's id as a latin1 string, one code unit per byte. */
  readonly client: string;
  /** Counts the writes of the client, from 1. */
  readonly sequence: number;
  /** The client has received the results of all writes with lower sequence numbers. */
  readonly doneBelow: number;
  /** The write must not take effect before the one with this sequence number. */
  readonly after?: number;
}

export interface Command {
  /** Identifies the process that proposed the command: one start of one node. Below 2^48. */
  readonly origin: number;
  /** Unique per origin. The origin uses it to find the client that is waiting for the result. */
  readonly id: number;
  /** Null if retries don't have to be recognized. */
  readonly writeId: WriteId | null;
  readonly caller: Caller;
  readonly request: Request;
}

/** The fields that a leader adds to its entries. */
export interface BatchStamp {
  /** The store applies this entry and all later ones under at least this version. */
  readonly clusterVersion?: number;
  /** The leader's clock, as Unix time in milliseconds. */
  readonly wallTimeMs?: number;
}

/** The commands of one log entry. */
export interface CommandBatch extends BatchStamp {
  /**
   * Log time in milliseconds: a clock that the leader advances and that never goes back. Leases and
   * sessions expire by it.
   */
  readonly timeMs: number;
  readonly commands: readonly Command[];
}

/** The tag and the length of a command in a batch, at most. */
const FIELD_BYTES = 5;

const writer = new Writer();

/** Encodes message Command of `proto/entry.proto`. */
export function encodeCommand(command: Command): Uint8Array {
  writer.reset();
  if (command.origin !== 0) writer.int64(1, command.origin);
  if (command.id !== 0) writer.int64(2, command.id);
  const { writeId } = command;
  if (writeId !== null) {
    writer.latin1(3, writeId.client);
    writer.int64(4, writeId.sequence);
    if (writeId.doneBelow !== 0) writer.int64(5, writeId.doneBelow);
    if (writeId.after) writer.int64(26, writeId.after);
  }
  writeRequest(command.request);
  writeCaller(command.caller);
  return writer.finish();
}

function writeCaller(caller: Caller): void {
  if (caller.type === "user") {
    writer.latin1(23, caller.name);
    if (caller.credential !== 0) writer.int64(24, caller.credential);
  } else if (caller.type === "trusted") writer.int64(25, 1);
}

function writeRequest(request: Request): void {
  switch (request.type) {
    case "put":
      return writePut(writer, 6, request);
    case "delete": {
      const start = writer.open(7);
      writeDelete(writer, request);
      return writer.close(start);
    }
    case "transact": {
      const start = writer.open(8);
      writeTransact(writer, request);
      return writer.close(start);
    }
    case "atomicWrite":
      return writeAtomicWriteRequest(writer, 20, request);
    case "changeCatalogue":
      return writer.bytes(16, encode(writeChangeCatalogue, request));
    case "restore":
      return writer.bytes(17, encode(writeRestore, request));
    case "changeUsers":
      return writer.bytes(21, encode(writeChangeUsers, request));
    default:
      return RECORDS.write(writer, "Command", { [request.type]: request });
  }
}

/**
 * Decodes message Command of `proto/entry.proto`. Values are views of `data`. Throws `DkvError`
 * MALFORMED if the bytes are invalid. Unknown fields are invalid, too: a replica that skipped them
 * would apply a different change than a newer one.
 */
export function decodeCommand(data: Uint8Array): Command {
  return readCommand(new Reader(data, "Command"));
}

/**
 * Consecutive commands are often from the same client: reusing its id and its user avoids new strings
 * and objects for each.
 */
let lastClient = "";
let lastUser: Caller & { type: "user" } = {
  type: "user",
  name: "",
  credential: 0,
};

function readCommand(reader: Reader): Command {
  let origin = 0;
  let id = 0;
  let client: string | null = null;
  let sequence = 0;
  let doneBelow = 0;
  let after = 0;
  let user: string | null = null;
  let credential = 0;
  let caller = ANONYMOUS;
  let request: Request | null = null;
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    switch (tag) {
      case 1 << 3:
        origin = reader.int64();
        break;
      case 2 << 3:
        id = reader.int64();
        break;
      case 3 << 3 | 2:
        client = lastClient = reader.latin1(lastClient);
        break;
      case 4 << 3:
        sequence = reader.int64();
        break;
      case 5 << 3:
        doneBelow = reader.int64();
        break;
      case 23 << 3 | 2:
        user = reader.latin1(lastUser.name);
        break;
      case 24 << 3:
        credential = reader.int64();
        break;
      case 25 << 3:
        if (reader.int64() !== 0) caller = TRUSTED;
        break;
      case 26 << 3:
        after = reader.int64();
        break;
      default:
        request = readRequest(reader, tag);
    }
  }
  if (request === null) throw reader.malformed("no request");
  const writeId = client === null
    ? null
    : after === 0
    ? { client, sequence, doneBelow }
    : { client, sequence, doneBelow, after };
  if (user !== null) caller = toUser(user, credential);
  return { origin, id, writeId, caller, request };
}

function toUser(name: string, credential: number): Caller {
  if (lastUser.name !== name || lastUser.credential !== credential) {
    lastUser = { type: "user", name, credential };
  }
  return lastUser;
}

function readRequest(reader: Reader, tag: number): Request {
  if ((tag & 7) !== 2) throw reader.unexpected(tag);
  const outer = reader.enter();
  const request = readRequestBody(reader, tag >> 3);
  reader.leave(outer);
  return request;
}

function readRequestBody(reader: Reader, field: number): Request {
  switch (field) {
    case 6:
      return readPut(reader);
    case 7:
      return readDelete(reader);
    case 8:
      return readTransact(reader);
    case 9:
      return readRecord(reader, "Grant", "grant");
    case 10:
    case 11:
      return readLeaseRequest(reader, field === 10 ? "revoke" : "keepAlive");
    case 12: {
      const { raise, ...request } = readRecord(reader, "Compact", "compact");
      return raise ? { ...request, raise } : request;
    }
    case 13:
      return readRecord(reader, "Identify", "identify");
    case 16:
      return {
        type: "changeCatalogue",
        ...readChangeCatalogue(reader.strict()),
      };
    case 17:
      return { type: "restore", ...readRestore(reader.strict()) };
    case 20:
      return readAtomicWriteRequest(reader);
    case 21:
      return { type: "changeUsers", ...readChangeUsers(reader.strict()) };
    case 22:
      return readRecord(reader, "EndSessions", "endSessions");
    default:
      throw reader.unexpected(field << 3 | 2);
  }
}

/** Reads a request whose properties are the fields of the message `name`. */
function readRecord<Type extends Request["type"]>(
  reader: Reader,
  name: string,
  type: Type,
): Request & { type: Type } {
  return Object.assign(RECORDS.read<Request>(reader, name), { type });
}

function readLeaseRequest(
  reader: Reader,
  type: LeaseRequest["type"],
): LeaseRequest {
  const { lease, writable: ranges = [] } = readRecord(reader, "Lease", type);
  const writable = ranges.map(({ start, end = null }) => ({ start, end }));
  return writable.length === 0 ? { type, lease } : { type, lease, writable };
}

/**
 * Encodes message CommandBatch of `proto/entry.proto`, the data of a log entry. The commands are
 * already encoded, because many of them were forwarded by other nodes.
 */
export function encodeCommandBatch(
  timeMs: number,
  commands: readonly Uint8Array[],
  { clusterVersion = 0, wallTimeMs = 0 }: BatchStamp = {},
): Uint8Array {
  assert(timeMs >= 0, () => `Log time is negative: ${timeMs}`);
  writer.reset(
    commands.reduce((sum, { length }) => sum + FIELD_BYTES + length, 0),
  );
  if (timeMs !== 0) writer.int64(1, timeMs);
  for (const command of commands) writer.bytes(2, command);
  writer.nonzero(3, clusterVersion);
  writer.nonzero(4, wallTimeMs);
  return writer.finish();
}

/**
 * Decodes message CommandBatch of `proto/entry.proto`. Values are views of `data`. Throws
 * `DkvError` MALFORMED if the bytes are invalid.
 */
export function decodeCommandBatch(data: Uint8Array): CommandBatch {
  const reader = new Reader(data, "Command");
  let timeMs = 0;
  let clusterVersion = 0;
  let wallTimeMs = 0;
  const commands: Command[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag === 1 << 3) timeMs = reader.int64();
    else if (tag === (2 << 3 | 2)) {
      const outer = reader.enter();
      commands.push(readCommand(reader));
      reader.leave(outer);
    } else if (tag === 3 << 3) clusterVersion = reader.int64();
    else if (tag === 4 << 3) wallTimeMs = reader.int64();
    else throw reader.unexpected(tag);
  }
  if (clusterVersion > CLUSTER_VERSION_MAX) {
    throw reader.malformed(
      `cluster version ${clusterVersion}, at most ${CLUSTER_VERSION_MAX}`,
    );
  }
  return clusterVersion > 0
    ? { timeMs, commands, clusterVersion, wallTimeMs }
    : { timeMs, commands };
}

/** Reads only the log time of an encoded batch. */
export function batchTimeMs(data: Uint8Array): number {
  const reader = new Reader(data, "Command");
  return reader.tag() === 1 << 3 ? reader.int64() : 0;
}

/** The keys of all puts outside of transactions. */
export function keysToPut(commands: readonly Command[]): Key[] {
  const keys: Key[] = [];
  for (const { request } of commands) {
    if (request.type === "put") keys.push(request.key);
  }
  return keys;
}
