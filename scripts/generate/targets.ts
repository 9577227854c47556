/**
 * The modules in `proto/generated/`, and the fields that get another type than their `.proto` file
 * implies.
 *
 * @module
 */

import type { Scalar } from "./scalars.ts";

/** Regular expressions are matched against `Message.fieldName` and `Message.oneofName`. */
export interface Target {
  /** The module is `proto/generated/NAME.ts`. */
  readonly name: string;
  /**
   * Files in `proto/`. If two of them have messages of the same name, the later one gets its
   * package as a prefix.
   */
  readonly files: readonly string[];
  /** The module with the messages that these files import. */
  readonly imports?: Target;
  /** Which end of its services the module is for. */
  readonly side: "server" | "client";
  /** Other types for fields of a type of protobuf. The first rule that matches counts. */
  readonly scalars?: readonly (readonly [type: string, RegExp, Scalar])[];
  /** Fields that have the type `LeaseOrDeadline` (`proto/formats/deadline.ts`). */
  readonly leasesOrDeadlines?: RegExp;
  /** Messages and oneofs that are never null. An absent message is read like an empty message. */
  readonly required?: RegExp;
  /**
   * Oneofs of messages whose members stand next to the other fields:
   * `{ type, ...member, ...others }`.
   */
  readonly flat?: RegExp;
  /**
   * Messages and lists that are treated as if they were `optional`, so that code which doesn't need
   * them can omit them.
   */
  readonly optional?: RegExp;
  /**
   * Lets the handlers decide about what only a newer client sends: an unknown value of an enum is
   * its number, and a message with only a oneof keeps its outer object, so that the oneof can be
   * null.
   */
  readonly isOpen?: true;
}

/** The fields of dkv's API with the `lease` of a key, which is a deadline if the key has a TTL. */
const LEASES_OF_KEYS =
  /^(Entry|TreeNode|Compare|(Put|Modify)Request|TimeToLive(Request|Response))\.lease$/;

/**
 * The node keeps keys as latin1 strings, which sort like their bytes and can be keys of a `Map`.
 */
const KVSTORE: Target = {
  name: "kvstore",
  files: ["kvstore.proto"],
  side: "server",
  scalars: [
    ["bytes", /^WriteId\.client$/, "recurring"],
    ["bytes", /^(Range|Compare)\.end$/, "upperBound"],
    ["bytes", /\.(?!(value|operand|data|step|progress|result)$)/, "latin1"],
    [
      "string",
      /^(AddUser|AddTokenUser|RolePermission|LogInRequest|ListUsersRequest)\.(user|role)$/,
      "utf8",
    ],
    ["string", /^ChangeUsersRequest\.|^AtomicWriteRequest\.database$/, "utf8"],
    // They become parts of keys.
    [
      "string",
      /\.(id|orderingKey|started|traceParent)$|^(ScheduleRequest|QueueSchedule)\.name$/,
      "utf8",
    ],
    // The log has this message, and a replica must be able to read whatever a node has written
    // there.
    ["string", /^Membership\./, "latin1"],
    ["int64", /\.lease$/, "bigint"],
    ["int64", /\.(id|watchId)$/, "wide"],
    // An invalid revision must end only its own watch, not the stream.
    ["int64", /^CreateWatch\.fromRevision$/, "wide"],
    ["int64", /evision/, "revision"],
  ],
  leasesOrDeadlines: LEASES_OF_KEYS,
  required:
    /^(DropIndex|NoteCheck)Request\.index$|^(?!DeleteRequest|CreateWatch)\w+\.(range|quota)$|^ScheduleRequest\.message$|^SetCapacityRequest\.capacity$|^Index(Info|Range)\.index$/,
  optional:
    /\.(header|writeId|where|enqueues|cuts|requiredIndexes|failedTenants)$/,
};

const PEER: Target = {
  name: "peer",
  files: ["peer.proto"],
  side: "server",
  scalars: [["bytes", /^GroupLoad\.(hot|largest)ShardKey$/, "latin1"]],
  required: /\.(hello|message|meta|configuration|change)$/,
  optional: /^ConfigurationChange\.|^Configuration\.(learnersHeld|places)$/,
  flat: /^(Message|LogEntry)\./,
};

export const TARGETS: readonly Target[] = [
  KVSTORE,
  {
    name: "kvstore_client",
    files: ["kvstore.proto"],
    side: "client",
    scalars: [
      ["int64", /\.lease$/, "bigint"],
      ["bytes", /^Index(Violation)?\./, "latin1"],
      // Positions in an index, in the form of `proto/formats/index_entry.ts`.
      ["bytes", /^(Quer(yRequest|yResponse|iedRange)|Doubts)\./, "latin1"],
      ["bytes", /^Scan(Request|Response)\./, "latin1"],
      // Writing text directly saves an array for each key and value.
      ["bytes", /^(\w+Request|Compare)\./, "textOrBytes"],
      // Views of the response, which `Prefix.entry` copies for all readers that need it.
      ["bytes", /^Entry\./, "bytes"],
      // Copies, so that a result that a program keeps doesn't keep the whole response in memory.
      ["bytes", /./, "copy"],
    ],
    leasesOrDeadlines: LEASES_OF_KEYS,
    required:
      /^((Status|Watch|Pipeline)Response\.header|PipelineResult\.result|Event\.entry|Database\.quota|(Permission|ListRequest|QueryRequest|QueriedRange)\.range|GetQueueResponse\.status|Index(Info|Range)\.index)$/,
    optional:
      /\.(writeId|where|enqueues|cuts|requiredIndexes|failedTenants)$|^RevertRequest\.keys$/,
  },
  {
    name: "entry",
    files: ["entry.proto"],
    imports: KVSTORE,
    side: "server",
    scalars: [
      [
        "bytes",
        /\.(?!(value|operand|data|min|max|body|note|progress|result)$)/,
        "latin1",
      ],
      ["int64", /^EarlierKey\.lease$/, "bigint"],
    ],
    leasesOrDeadlines: /^EarlierKey\.lease$/,
    required:
      /\.capacity$|^(Command\.(caller|request)|\w+Mutation\.value|StoredResult\.result|Change\w+\.change|Restore\.step|\w*Database\.quota|RolePermission\.permission|TokenUser\.access|Listen\.request|StoredIndex\.index|MessageRow\.head|Revert\.transaction|Splitting\.split)$/,
    optional: /\.(enqueues|cuts)$/,
  },
  PEER,
  {
    name: "journal",
    files: ["journal.proto"],
    imports: PEER,
    side: "server",
    required: /\.entry$/,
    flat: /^JournalRecord\./,
  },
  {
    name: "kvconnect",
    files: ["kvconnect.proto"],
    side: "server",
    scalars: [["bytes", /\.(key|start|end|versionstamp)$/, "latin1"]],
    isOpen: true,
  },
  {
    name: "etcd_snapshot",
    files: ["etcd_snapshot.proto"],
    side: "server",
    scalars: [
      ["bytes", /\.(?!value$)/, "latin1"],
      ["int64", /\.lease$/, "bigint"],
    ],
  },
  { name: "reflection", files: ["reflection.proto"], side: "server" },
  {
    name: "descriptor_names",
    files: ["descriptor_names.proto"],
    side: "server",
  },
  { name: "health", files: ["health.proto"], side: "server" },
  {
    name: "etcd",
    files: ["rpc", "kv", "auth", "lock", "election"]
      .map((name) => `etcd/${name}.proto`),
    side: "server",
    scalars: [
      ["bytes", /\.(key|keys|rangeEnd|name)$/, "latin1"],
      ["int64", /\.(lease|ID)$/, "bigint"],
      ["int64", /\.watchId$/, "wide"],
      // etcd accepts any 64-bit number as a revision, and any bytes as a name or a password.
      ["int64", /./, "clamped"],
      ["string", /./, "lossyString"],
      ["uint64", /(ID|Id|\.leader)$/, "bigUint64"],
    ],
    leasesOrDeadlines:
      /^(KeyValue|PutRequest|Compare)\.lease$|^LeaseTimeToLive\w+\.ID$/,
    isOpen: true,
    optional: /\.header$/,
  },
];
