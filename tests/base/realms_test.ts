/** The client takes the values of another realm, as Jest and edge runtimes make them. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { runInNewContext as foreign } from "node:vm";
import {
  isAbortSignal,
  isAggregateError,
  isBytes,
  isDate,
  isError,
  isPromise,
} from "../../base/realms.ts";
import { InvalidValueError } from "../../client/collections/invalid_value.ts";
import { parseJson } from "../../client/collections/schema_reads.ts";
import type { StandardSchema } from "../../client/collections/standard_schema.ts";
import { toBytes } from "../../client/calls/keys.ts";
import { encodeExtendedJson } from "../../proto/formats/extended_json.ts";

Deno.test("realms: each check takes its own type of any realm, and no other type", () => {
  const checks = {
    "new Date(5)": isDate,
    "Uint8Array.of(1)": isBytes,
    "new TypeError()": isError,
    "Promise.resolve()": isPromise,
  };
  const others = ["null", "undefined", "5", "({ then: 1 })", "Int8Array.of(1)"];
  for (const [own, check] of Object.entries(checks)) {
    for (const code of [...Object.keys(checks), ...others]) {
      assertEquals(check(foreign(code)), code === own, `${own}: ${code}`);
    }
  }
  assert(isAbortSignal(AbortSignal.abort()));
  assert(!isAbortSignal(new AbortController()));
  assert(isAggregateError(foreign("new AggregateError([])")));
  assert(!isAggregateError(foreign("new Error()")));
});

Deno.test("realms: a foreign record is stored like the same record of this realm", () => {
  assertEquals(
    encodeExtendedJson(foreign("({ at: [new Date(5)], b: Uint8Array.of(1) })")),
    encodeExtendedJson({ at: [new Date(5)], b: Uint8Array.of(1) }),
  );
});

Deno.test("realms: a schema may refuse a value in a foreign promise", async () => {
  const validate = foreign("async () => ({ issues: [{ message: 'no' }] })");
  const schema: StandardSchema = {
    "~standard": { validate },
  };
  const entry = { key: "a", value: toBytes("1") };
  await assertRejects(
    async () => await parseJson(entry, { schema }),
    InvalidValueError,
  );
});
