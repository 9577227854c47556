/**
 * What the client returns: entries, the results of operations, changes and the status of nodes.
 *
 * @module
 */

import { Buffer } from "node:buffer";
import { deadlineOf, isDeadline } from "../proto/formats/deadline.ts";

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const strictDecoder = new TextDecoder("utf-8", {
  fatal: true,
  ignoreBOM: true,
});

/** `console.log` calls the method with this name, in Deno and Bun as well. */
const INSPECT: unique symbol = Symbol.for(
  "nodejs.util.inspect.custom",
) as never;

/** Formats a value for `console.log`. */
type Inspect = (value: unknown, options: object) => string;

/**
 * A key with its value, as it was at one revision.
 *
 * ```ts
 * import { connect } from "@dkv/dkv";
 *
 * await using kv = await connect("127.0.0.1:50051");
 * await kv.put("user/ann", JSON.stringify({ seats: 2 }));
 * const entry = await kv.get("user/ann");
 * const user = entry?.json<{ seats: number }>();
 * console.log(entry?.key, user?.seats, entry?.modRevision);
 * ```
 */
export class Entry {
  /** The key as bytes. */
  readonly keyBytes: Uint8Array;
  /** The value as bytes; empty in a list with `keysOnly`. */
  readonly value: Uint8Array;
  /** The revision that created the key. A key that is deleted and put again gets a new one. */
  readonly createRevision: number;
  /** The revision that last changed the key. */
  readonly modRevision: number;
  /** The number of writes since the key was created: 1 for a new key. */
  readonly version: number;
  /**
   * The id of the lease that the key is attached to; 0n if none. For a key with a TTL, it stands for the
   * deadline: a put with it gives a key the same one.
   */
  readonly lease: bigint;
  #key: string | undefined;

  /** Creates an entry from its fields. The client does this; programs receive entries. */
  constructor(fields: EntryFields) {
    this.keyBytes = fields.keyBytes;
    this.value = fields.value;
    this.createRevision = fields.createRevision;
    this.modRevision = fields.modRevision;
    this.version = fields.version;
    this.lease = fields.lease;
  }

  /** The key as text. Bytes that aren't valid UTF-8 become U+FFFD; `keyBytes` has them unchanged. */
  get key(): string {
    return this.#key ??= decoder.decode(this.keyBytes);
  }

  /**
   * When the TTL of the key ends, as Unix time in milliseconds by the clocks of the nodes; null without a
   * TTL. A lease has no such time: see `Client.ttl`.
   */
  get expiresAtMs(): number | null {
    return isDeadline(this.lease) ? deadlineOf(this.lease) : null;
  }

  /** Decodes the value as UTF-8. */
  text(): string {
    return decoder.decode(this.value);
  }

  /**
   * Parses the value as JSON. The type is what you expect it to be: nothing checks it.
   *
   * @throws {SyntaxError} if it isn't valid JSON.
   */
  json<Type = unknown>(): Type {
    return JSON.parse(this.text());
  }

  /**
   * The entry for `JSON.stringify` and `Response.json`. Keys and values that aren't UTF-8 text are
   * encoded as base64, in `keyBase64` and `valueBase64`. `lease` and `expiresAtMs` are absent if there is none.
   */
  toJSON(): Readonly<Record<string, string | number>> {
    const { createRevision, modRevision, version, lease } = this;
    return {
      ...bytesField("key", this.keyBytes),
      ...bytesField("value", this.value),
      createRevision,
      modRevision,
      version,
      ...this.#end(lease.toString()),
    };
  }

  /** @internal */
  [INSPECT](_depth: number, options: object, inspect: Inspect): string {
    const { createRevision, modRevision, version, lease } = this;
    const shown = {
      key: textOf(this.keyBytes) ?? this.keyBytes,
      value: textOf(this.value) ?? this.value,
      createRevision,
      modRevision,
      version,
      ...this.#end(lease),
    };
    return `Entry ${inspect(shown, options)}`;
  }

  /** The field that says what ends the key, if anything does. */
  #end<Id>(lease: Id): Record<string, Id | number> {
    const { expiresAtMs } = this;
    if (expiresAtMs !== null) return { expiresAtMs };
    return this.lease === 0n ? {} : { lease };
  }
}

/** Decodes UTF-8; null if the bytes are invalid. */
function textOf(bytes: Uint8Array): string | null {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Makes a JSON field: `{ value: "Ann" }`, or `{ valueBase64: "AAEC" }` for bytes that aren't UTF-8.
 *
 * @internal
 */
export function bytesField(
  name: string,
  bytes: Uint8Array,
): Readonly<Record<string, string>> {
  const text = textOf(bytes);
  if (text !== null) return { [name]: text };
  return { [`${name}Base64`]: Buffer.from(bytes).toString("base64") };
}

/** The fields of an {@linkcode Entry}, for its constructor. */
export type EntryFields = Pick<
  Entry,
  | "keyBytes"
  | "value"
  | "createRevision"
  | "modRevision"
  | "version"
  | "lease"
>;

/** The result of a put. */
export interface PutResult {
  /** The revision of this put. */
  readonly revision: number;
  /** The new version of the key: 1 if the put created it. */
  readonly version: number;
  /** With `returnPrevious`: the entry that was replaced; null if there was none. */
  readonly previous: Entry | null;
}

/** The result of a delete. */
export interface DeleteResult {
  /** The revision of this delete; the current revision if no key matched; 0 if it took several. */
  readonly revision: number;
  /** How many keys were deleted. */
  readonly deleted: number;
  /** With `returnPrevious`: the deleted entries. */
  readonly previous: readonly Entry[];
}

/** The result of computing a new value in the store, for example by `append`. */
export interface ModifyResult {
  /** The revision of this change. */
  readonly revision: number;
  /** The new version of the key. */
  readonly version: number;
  /** The new value: decimal numbers as text, `uint64le` numbers as 8 bytes. */
  readonly value: Uint8Array;
  /** With `returnPrevious`: the entry that was replaced; null if there was none. */
  readonly previous: Entry | null;
}

/** The result of one operation; `type` is that of the operation. */
export type OperationResult =
  | { readonly type: "put" } & PutResult
  | { readonly type: "get"; readonly entry: Entry | null }
  | { readonly type: "delete" } & DeleteResult
  | {
    readonly type: "list";
    readonly entries: readonly Entry[];
    /** True if there are more keys than `limit`. */
    readonly more: boolean;
  }
  | { readonly type: "modify" } & ModifyResult;

/** The result of a transaction. */
export interface TransactResult {
  /** The revision of the transaction; the current revision if it changed nothing. */
  readonly revision: number;
  /** True if all comparisons held, so that `then` ran; false if `else` ran. */
  readonly succeeded: boolean;
  /**
   * The result of each operation that ran, in order.
   *
   * This can be empty even though operations ran: if the first response was lost and the client
   * sent the transaction again, the store no longer has results larger than about 1 KiB.
   */
  readonly results: readonly OperationResult[];
}

/** A change of one key, as a watch delivers it. `type` tells whether there is an `entry`. */
export type Change =
  & {
    /** The key as text. Bytes that aren't valid UTF-8 become U+FFFD. */
    readonly key: string;
    /** The key as bytes. */
    readonly keyBytes: Uint8Array;
    /** The revision of the change. Changes of one transaction share it. */
    readonly revision: number;
    /** With `withPrevious`: the old entry; null if there was none or its history was compacted. */
    readonly previous: Entry | null;
    /** The change for `JSON.stringify` and `Response.json`, with a key as in `Entry.toJSON`. */
    toJSON(): Readonly<Record<string, unknown>>;
  }
  & (
    | {
      /** The key was created or changed. */
      readonly type: "put";
      /** The new entry. */
      readonly entry: Entry;
    }
    | {
      /** The key was deleted, perhaps because its lease ended. */
      readonly type: "delete";
      /** A deleted key has no entry. */
      readonly entry: null;
    }
  );

/** The fields that a {@linkcode Change} is made of. */
type ChangeFields = Pick<
  KeyChange,
  "type" | "keyBytes" | "revision" | "entry" | "previous"
>;

/** @internal */
export function changeOf(fields: ChangeFields): Change {
  return new KeyChange(fields) as Change;
}

class KeyChange {
  readonly type: Change["type"];
  readonly key: string;
  readonly keyBytes: Uint8Array;
  readonly revision: number;
  readonly entry: Entry | null;
  readonly previous: Entry | null;

  constructor({ type, keyBytes, revision, entry, previous }: ChangeFields) {
    this.type = type;
    this.key = entry?.key ?? decoder.decode(keyBytes);
    this.keyBytes = keyBytes;
    this.revision = revision;
    this.entry = entry;
    this.previous = previous;
  }

  toJSON(): Readonly<Record<string, unknown>> {
    const { type, revision, entry, previous } = this;
    const key = bytesField("key", this.keyBytes);
    return { type, ...key, revision, entry, previous };
  }

  [INSPECT](_depth: number, options: object, inspect: Inspect): string {
    const { type, revision, entry, previous } = this;
    const key = textOf(this.keyBytes) ?? this.keyBytes;
    const shown = { type, key, revision, entry, previous };
    return `Change ${inspect(shown, options)}`;
  }
}

/** The state of one node. */
export interface NodeStatus {
  /** The node's id in the configuration. */
  readonly nodeId: string;
  /** The name of the cluster. */
  readonly cluster: string;
  /** `leader`, `follower`, `candidate`, `pre-candidate` or `learner`. */
  readonly role: string;
  /** The id of the leader; empty if this node doesn't know of one. */
  readonly leader: string;
  /** The current Raft term. */
  readonly term: number;
  /** The revision of the node's data. On a follower it may be behind the leader's. */
  readonly revision: number;
  /** The oldest revision that can still be read and watched. */
  readonly compactRevision: number;
  /** The index of the last log entry that the node knows to be committed. */
  readonly commitIndex: number;
  /** The index of the last log entry that the node has applied. */
  readonly appliedIndex: number;
  /** The index of the first entry in the node's log. */
  readonly firstIndex: number;
  /** The index of the last entry in the node's log. */
  readonly lastIndex: number;
  /** A hash of the applied entries. Nodes with the same `appliedIndex` have the same hash. */
  readonly stateHash: string;
  /** The number of keys. */
  readonly keys: number;
  /** The size of the database file and its write-ahead log, in bytes. */
  readonly diskBytes: number;
  /** The version of dkv. */
  readonly version: string;
  /** Milliseconds since the node started. */
  readonly uptimeMs: number;
  /** Why the node currently refuses writes, such as a full disk; empty if it accepts them. */
  readonly writeRefusal: string;
  /**
   * Why the node isn't ready: it could not serve a linearizable read now, refuses writes or is far
   * behind. Empty if it is ready.
   */
  readonly notReady: string;
  /**
   * What an operator must correct although the node is ready, such as nodes with different data.
   * Usually empty.
   */
  readonly warning: string;
  /**
   * What an operator must do about the node's certificate: it expires within 30 days, or new files are
   * invalid. Usually empty.
   */
  readonly certificateWarning: string;
  /** The version of the formats and features that the cluster uses; 0 from dkv 0.1.0. */
  readonly clusterVersion: number;
  /** The newest cluster version that the node supports; 0 from dkv 0.1.0. */
  readonly clusterVersionMax: number;
  /**
   * The number of shards of the client's database, which have leaders and revisions of their own; 0 if
   * it isn't sharded.
   */
  readonly shards: number;
  /**
   * The database, or the shard such as `events#12`, that can lose the
   * fewest nodes. Empty if there is only `default`.
   */
  readonly weakestShard: string;
  /** How many nodes it can lose before it refuses writes; negative if it already does. */
  readonly spareReplicas: number;
  /** True if every database can lose a node, or has all the replicas that it can get. */
  readonly isReplicated: boolean;
  /** Says that the node's disk is slow, or has stalled recently. Usually empty. */
  readonly diskWarning: string;
  /** True if the node passes requests for the client's database on to another node. */
  readonly proxies: boolean;
  /** The name of the client's database; empty for `default`. */
  readonly database: string;
  /** All members of the cluster, including this node. */
  readonly members: readonly MemberStatus[];
}

/** One member of the cluster, as seen by the node that returned the status. */
export interface MemberStatus {
  /** The node's id, with a suffix if the node has rejoined with a new disk: `node2/7f3a…`. */
  readonly memberId: string;
  /** The id of the member's node in the configuration. */
  readonly nodeId: string;
  /** The address at which the other nodes reach it. */
  readonly address: string;
  /** `voter` or `learner`. */
  readonly suffrage: string;
  /** The index of the last log entry known to be on the member's disk; only the leader knows it. */
  readonly matchIndex: number;
  /** How the leader replicates to the member: `probe`, `replicate` or `snapshot`. */
  readonly progress: string;
  /** True if the node that returned the status is connected to the member, and gets responses. */
  readonly connected: boolean;
}
