/**
 * The commands in log entries (`proto/entry.proto`). A log entry holds a batch of commands, and a
 * command holds a request, which a module in `operations/` defines.
 *
 * @see docs/decisions.md#the-log-holds-the-messages-of-the-api
 * @module
 */
import { Reader, Writer } from "../base/encoding/protobuf.ts";
import { assert } from "../base/errors.ts";
import { borrow } from "../base/resources/buffer_pool.ts";
import { CLUSTER_VERSION_MAX } from "../base/version.ts";
import {
  type Command,
  type CommandBatch,
  readCommand,
  readCommandBatch,
  writeCommand,
} from "../proto/generated/entry.ts";
import type { Operation } from "../proto/generated/kvstore.ts";

/** The change that a command makes. */
export type Request = Command["request"];

/**
 * A request that changes nothing, for a node that only needs a log entry. The log has no command of
 * its own for that, so this request ends the sessions of no clients.
 */
export const NO_OP: Request = { type: "endSessions", clients: [] };

export type DeleteOperation = Extract<Operation, { type: "delete" }>;
export type TransactRequest = Extract<Operation, { type: "transact" }>;
export type AtomicWriteRequest = Extract<Request, { type: "atomicWrite" }>;

/** The position of a command in the log. */
export interface LogPosition {
  readonly index: number;
  /** The index of the command within its log entry. */
  readonly offset: number;
  readonly timeMs: number;
}

/**
 * The fields that a leader adds to each log entry besides its commands and its log time. They tell
 * all replicas alike what the leader knows, such as that the disks are full, and which rules apply
 * to the entry. `CommandBatch` in `proto/entry.proto` explains each field.
 */
export type BatchStamp = Pick<
  CommandBatch,
  | "clusterVersion"
  | "wallTimeMs"
  | "clockStepMs"
  | "isFull"
  | "isExpiryPaused"
  | "deleteBytesMax"
  | "toleratesOldFaults"
  | "closesErasedTenants"
  | "keepsTenantsClosed"
  | "cancelsEveryState"
  | "limitsJsonParts"
>;

/** The most bytes that the protobuf tag and length before a command take in a batch. */
const FIELD_BYTES = 5;

const writer = new Writer();
const commandWriter = new Writer({ allocator: borrow });

/**
 * Encodes a command. The buffer of a large command is borrowed from
 * `base/resources/buffer_pool.ts`.
 */
export function encodeCommand(command: Command): Uint8Array {
  commandWriter.reset();
  writeCommand(commandWriter, command);
  return commandWriter.finish();
}

/**
 * Decodes a command. Its values are views of `data`, not copies. Unknown fields are invalid: a
 * replica that skipped them would apply a different change than a newer replica.
 *
 * @throws {DkvError} MALFORMED
 */
export function decodeCommand(data: Uint8Array): Command {
  return readCommand(new Reader(data, "Command").strict());
}

/**
 * Encodes the data of a log entry: the message CommandBatch. It takes the commands in encoded form,
 * because many arrive that way from other nodes, and needn't be encoded again.
 */
export function encodeCommandBatch(
  timeMs: number,
  commands: readonly Uint8Array[],
  {
    clusterVersion = 0,
    wallTimeMs = 0,
    clockStepMs = 0,
    isFull,
    isExpiryPaused,
    deleteBytesMax = 0,
    toleratesOldFaults,
    closesErasedTenants,
    keepsTenantsClosed,
    cancelsEveryState,
    limitsJsonParts,
  }: BatchStamp = {},
): Uint8Array {
  assert(timeMs >= 0, () => `Log time is negative: ${timeMs}`);
  writer.reset(
    commands.reduce((sum, { length }) => sum + FIELD_BYTES + length, 0),
  );
  writer.nonzero(1, timeMs);
  for (const command of commands) writer.bytes(2, command);
  writer.nonzero(3, clusterVersion);
  writer.nonzero(4, wallTimeMs);
  if (clockStepMs !== 0) writer.int64(5, clockStepMs);
  if (isFull) writer.nonzero(6, 1);
  if (isExpiryPaused) writer.nonzero(7, 1);
  writer.nonzero(8, deleteBytesMax);
  if (toleratesOldFaults) writer.nonzero(12, 1);
  if (closesErasedTenants) writer.nonzero(13, 1);
  if (keepsTenantsClosed) writer.nonzero(14, 1);
  if (cancelsEveryState) writer.nonzero(20, 1);
  if (limitsJsonParts) writer.nonzero(21, 1);
  return writer.finish();
}

/** Decodes the data of a log entry, like {@linkcode decodeCommand}. */
export function decodeCommandBatch(data: Uint8Array): CommandBatch {
  const reader = new Reader(data, "Command").strict();
  const batch = readCommandBatch(reader);
  const { clusterVersion = 0 } = batch;
  if (clusterVersion <= CLUSTER_VERSION_MAX) return batch;
  throw reader.malformed(
    `cluster version ${clusterVersion}, at most ${CLUSTER_VERSION_MAX}`,
  );
}

/** The encoded commands of an encoded batch, as views of `data`. */
export function batchCommands(data: Uint8Array): Uint8Array[] {
  const reader = new Reader(data, "Command");
  const commands: Uint8Array[] = [];
  for (let tag = reader.tag(); tag !== 0; tag = reader.tag()) {
    if (tag >> 3 === 2) commands.push(reader.bytes());
    else reader.skip(tag);
  }
  return commands;
}

/** Reads only the log time of an encoded batch. */
export function batchTimeMs(data: Uint8Array): number {
  const reader = new Reader(data, "Command");
  return reader.tag() === 1 << 3 ? reader.int64() : 0;
}
