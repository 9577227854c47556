/**
 * Checks the value of a write with its schema, and encodes it. A write stores the schema's output,
 * and is refused unless a read would return that output. `toStored` does these things in order:
 *
 * 1. `runSchema` runs the schema on a copy of the program's value.
 * 2. If the schema has changed nothing (`isLeftAlone`), the output is encoded, and that is all.
 * 3. Otherwise, `encodeOutput` encodes the output, and decodes it as a read would. A second run
 *    must leave the decoded value as it is (`checkReadable`), and the first run must have stripped
 *    no field, unless the format allows that.
 *
 * A schema can't turn an output back into an input. Storing the input instead would transform it
 * again at each update, and would show indexes other values than programs see.
 *
 * @module
 */

import { isPromise } from "../../base/realms.ts";
import { wallClockMs } from "../../base/time/timer.ts";
import type { Path } from "../../proto/formats/extended_json.ts";
import {
  copyRecordValue,
  differences,
  exactCopy,
  idOf,
  isEqual,
  partAt,
  typeOf,
} from "./difference.ts";
import { InvalidValueError, type ValuePlace } from "./invalid_value.ts";
import { snapshotOf } from "./snapshot.ts";
import {
  andThen,
  type SchemaResult,
  type StandardSchema,
  validate,
  validateSafely,
} from "./standard_schema.ts";
import { currentTimesIn, SteadyFields } from "./steady_fields.ts";
import { checkNotStripped } from "./stripped_fields.ts";
import { checkNoVersion } from "./upgrades.ts";
import { decodeCurrent, encode } from "./encoding.ts";
import { outputOf, type ValueFormat } from "./schema.ts";

/** The JSON that a write stores, and the value that a read of this JSON returns. @internal */
export interface Stored<Output> {
  readonly text: string;
  readonly output: Output;
}

/**
 * The fields that a schema has added or converted in a write, and has then left unchanged in a
 * second run. Later writes still make the second run for these fields, but without the wait for the
 * clock. Each path ends in the value's type, or the check of `null` would also count for a date in
 * the same field.
 */
const madeFields = new SteadyFields();
/** The fields that held the current time in a write, and that the schema has accepted later. */
const timeFields = new SteadyFields();

/**
 * Checks a value for a write, and encodes the schema's output.
 *
 * @throws {InvalidValueError} if the value doesn't match the schema, if it has a field that the
 *   schema strips, if the output wouldn't come back equal from JSON, or if the schema would refuse
 *   or change its own output. An update passes the stored value through the schema again, so each
 *   update would repeat such a change.
 * @internal
 */
export function toStored<Output>(
  { key, value }: { key: string; value: unknown },
  format: ValueFormat<Output>,
): Stored<Output> | Promise<Stored<Output>> {
  const { schema, prefix } = format, place = { key, prefix };
  if (schema === undefined) {
    return { text: encode(value, { place, format }), output: value as Output };
  }
  return andThen(runSchema(value, { place, format, schema }), (run) => {
    const output = outputOf(place, run.result);
    if (!isLeftAlone(run, output)) {
      return encodeOutput(output, { place, format, run });
    }
    return { text: encode(output, { place, format }), output };
  });
}

/** What a schema has said about the value of a write. @internal */
export interface SchemaRun<Output> {
  readonly schema: StandardSchema<unknown, Output>;
  /** The value as it was at the call, in a copy that neither the program nor the schema has. */
  readonly input: unknown;
  /** True if `input` is an {@linkcode exactCopy}. */
  readonly isExact: boolean;
  /** When the run began, as Unix time. */
  readonly startMs: number;
  readonly result: SchemaResult<Output>;
}

/**
 * Runs a schema on a copy of a program's value, so the program may change the value as soon as this
 * function has returned.
 *
 * @throws {InvalidValueError} if a record has the field `$v`. The schema might strip that field,
 *   and an old record would be stored as the newest version.
 * @internal
 */
export function runSchema<Output>(
  value: unknown,
  { place, format, schema }: {
    place: ValuePlace;
    format: ValueFormat<Output>;
    schema: StandardSchema<unknown, Output>;
  },
): SchemaRun<Output> | Promise<SchemaRun<Output>> {
  if (format.upgrades) checkNoVersion(value, place);
  const startMs = wallClockMs();
  const exact = exactCopy(value), isExact = exact !== undefined;
  const input = isExact ? exact : snapshotOf(value).value;
  const answer = isExact
    ? validate(copyRecordValue(exact), schema)
    : validateSnapshot(value, schema);
  return andThen(
    answer,
    (result) => ({ schema, input, isExact, startMs, result }),
  );
}

/**
 * Runs a schema on a copy of a value. The copy shares the program's instances of classes, because a
 * copy of an instance would lack its `#private` fields. But a schema that answers with a promise
 * may read its argument later, when the program has changed these instances. So such a schema runs
 * again on copies of the instances, and that answer counts, unless the copies make it throw.
 */
function validateSnapshot<Output>(
  value: unknown,
  schema: StandardSchema<unknown, Output>,
): SchemaResult<Output> | Promise<SchemaResult<Output>> {
  const snapshot = snapshotOf(value);
  const answer = validate(snapshot.value, schema);
  if (!isPromise(answer) || !snapshot.hasInstances) return answer;
  answer.catch(() => {}); // An unhandled rejection would end the program.
  const copy = snapshotOf(value, { copiesInstances: true }).value;
  return (async () => await validate(copy, schema))().catch(() => answer);
}

/**
 * True if the schema has returned a value as it was. It will then do so for the stored value, too,
 * and needs no second run. A field with the current time is the exception until it has passed a
 * check: the schema may have replaced it by a time in the same millisecond.
 *
 * @internal
 */
export function isLeftAlone(run: SchemaRun<unknown>, output: unknown): boolean {
  const { schema, input, isExact, startMs } = run;
  return isExact && isEqual(input, output) &&
    currentTimesIn(input, startMs).every((path) =>
      timeFields.isSteady(schema, path)
    );
}

/** Like {@linkcode toStored}, for the output of a schema's `run`. @internal */
export function encodeOutput<Output>(
  output: Output,
  { place, format, run }: {
    place: ValuePlace;
    format: ValueFormat<Output>;
    run: SchemaRun<Output>;
  },
): Stored<Output> | Promise<Stored<Output>> {
  const text = encode(output, { place, format });
  const stored = decodeCurrent(text, { place, format });
  const { schema, input } = run;
  const checked = andThen(
    checkReadable(stored, { place, run }),
    () =>
      format.mayStrip
        ? undefined
        : checkNotStripped(place, { schema, input, output }),
  );
  return andThen(checked, () => ({ text, output }));
}

/**
 * Refuses a write unless a second run of the schema returns the `stored` value as it is. The schema
 * may leave out the `unknown` fields, which an update has added to that value.
 *
 * @throws {InvalidValueError}
 * @internal
 */
export function checkReadable(
  stored: unknown,
  { place, run: { schema, input, startMs }, unknown = [] }: {
    place: ValuePlace;
    run: SchemaRun<unknown>;
    unknown?: readonly Path[];
  },
): void | Promise<void> {
  const made = differences(input, stored)
    .filter(({ kind }) => kind !== "removed")
    .map(({ path }) => [...path, typeOf(partAt(stored, path))]);
  const times = currentTimesIn(stored, startMs);
  madeFields.separateRuns(schema, made);
  timeFields.separateRuns(schema, times);
  return andThen(validateSafely(copyRecordValue(stored), schema), (again) => {
    checkUnchanged(place, { output: stored, again, unknown });
    for (const path of made) madeFields.note(schema, { path, isSteady: true });
    for (const path of times) timeFields.note(schema, { path, isSteady: true });
  });
}

/**
 * Refuses a write unless `again`, the schema's result for its own `output`, equals `output`. The
 * schema may leave out the `unknown` fields, which an update has added to `output`.
 */
function checkUnchanged(
  place: ValuePlace,
  { output, again, unknown }: {
    output: unknown;
    again: SchemaResult<unknown>;
    unknown: readonly Path[];
  },
): void {
  const message = "the field would change with each update";
  const unknownIds = new Set(unknown.map(idOf));
  const issues = again.issues ?? differences(output, again.value)
    .filter(({ path, kind }) =>
      kind !== "removed" || !unknownIds.has(idOf(path))
    )
    .map(({ path }) => ({ message, path }));
  if (again.issues === undefined && issues.length === 0) return;
  const verb = again.issues === undefined ? "changes" : "refuses";
  throw new InvalidValueError(place, {
    problem: `can't be stored, because the schema ${verb} its own output`,
    issues,
    advice:
      "convert the value before the write, and use a schema that describes the converted value; set a time or a random value in your own code, or as a default; and give each default a value that its field accepts unchanged",
  });
}
