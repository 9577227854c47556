/**
 * The types that the public types extend or refer to. Programs can't import them, but use their
 * members: a client gets `put` from {@linkcode KeyValue}, and `get` from {@linkcode KeyReader}.
 * Only the API reference reads this module.
 *
 * @module
 */

export type { ERROR_TABLE } from "../base/error_table.ts";
export type { TemporalTime } from "../client/calls/time.ts";
export type { WriteResult } from "../client/collections/conditional_writes.ts";
export type {
  AmountAt,
  AmountsOf,
  ArrayPath,
  Combinable,
  Comparison,
  ElementTests,
  FieldAt,
  FieldFilter,
  GroupField,
  GroupFields,
  GroupOf,
  GroupsOf,
  MemberTests,
  ObjectsOf,
  ObjectTests,
  OneOrSeveral,
  PathOf,
  PathTo,
  SumPaths,
  TotalsOf,
  WhereOption,
} from "../client/collections/filter_types.ts";
export type {
  ArrayFields,
  CheckedField,
  CheckedIndex,
  CheckedIndexes,
  CheckedOptions,
  CheckedPath,
  CheckedText,
  ElementOf,
  Equals,
  EqualsOption,
  FieldPath,
  HasArray,
  IndexedAs,
  IndexEquals,
  IndexValues,
  LeadingValues,
  NativeValue,
  NextValues,
  NullAt,
  QueryValue,
  SearchOption,
  ValidIndexes,
  ValueAt,
  WithTemporal,
  WithWords,
} from "../client/collections/index_types.ts";
export type { CollectionReader } from "../client/collections/collection_reader.ts";
export type {
  IndexCountOptions,
  IndexNamed,
  NoReadOptions,
} from "../client/collections/read_types.ts";
export type { ReadRecord } from "../client/collections/results.ts";
export type { SchemaResult } from "../client/collections/standard_schema.ts";
export type { QueryDeleteProgress } from "../client/indexes/query_delete.ts";
export type {
  ExtremeOf,
  MeanOf,
  SumOf,
} from "../client/indexes/totals_result.ts";
export type { KeyReader } from "../client/key_reader.ts";
export type { KeyValue, NumberLike } from "../client/key_value.ts";
export type { ListingOptions } from "../client/operations/operation.ts";
export type {
  DeleteProgress,
  Increment,
} from "../client/operations/options.ts";
export type { KeyProperty, Relation } from "../client/operations/transact.ts";
export type {
  ENCODE,
  QUEUE_CLIENT,
  QUEUE_PATH,
  QueueTarget,
} from "../client/operations/queue_message.ts";
export type { BOUNDS } from "../client/operations/totals_options.ts";
export type {
  Bound,
  ELEMENT,
  MEMBER,
  NamesOf,
  OPTIONAL,
  PARTS,
  PATHS,
  VALUE,
} from "../client/operations/where_types.ts";
export type { OccurrenceOptions } from "../client/queues/queue.ts";
export type { ResultTypes } from "../client/queues/result_types.ts";
export type { Holding } from "../client/recipes/candidate.ts";
export type { PermissionOptions } from "../client/users.ts";
export type { LeaseOrDeadline } from "../proto/formats/deadline.ts";
export type {
  Copy,
  Header,
  IndexCounts,
  Shard,
  StatusResponse,
  ZoneLoss,
} from "../proto/generated/kvstore_client.ts";
