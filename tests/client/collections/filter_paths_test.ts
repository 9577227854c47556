import { assertEquals, assertThrows } from "@std/assert";
import { z } from "zod";
import { CLIENT_LIMITS } from "../../../base/client_limits.ts";
import { DkvError } from "../../../base/errors.ts";
import { is } from "../../../client/client.ts";
import { optionalPathsOf } from "../../../client/collections/filter_paths.ts";
import { totalsOf } from "../../../client/operations/totals_options.ts";
import { conditionsOf } from "../../../client/operations/where.ts";
import { GroupTotals } from "../../../proto/formats/group_totals.ts";
import { RecordFilter } from "../../../proto/formats/record_filter.ts";

const number = z.number();
const Fields = z.object({
  optional: number.optional(),
  required: number,
  filled: number.nullable().default(null),
});
const Invoice = Fields.extend({
  inner: Fields.optional(),
  lines: z.array(Fields).optional(),
  items: z.array(Fields),
  refined: Fields.refine(() => true).optional(),
});

/** Who decides these totals for a stored record. */
function deciderOf(options: object, record: object): string {
  const asked = {
    conditions: conditionsOf(options),
    totals: totalsOf(options),
  };
  const optionalPaths = optionalPathsOf(asked, Invoice);
  const form = { upgrades: 0, hasDefaults: true, optionalPaths };
  const filter = new RecordFilter({ ...asked, form });
  const isDecided = new GroupTotals(filter).addStored(filter.fieldsOf(record)!);
  return isDecided ? "node" : "client";
}

Deno.test("the node decides for a missing field only if that very field is optional", () => {
  const record = { inner: {}, lines: [{}], refined: {} };
  for (const name of ["optional", "required", "filled"]) {
    const questions = [name, `inner.${name}`, `lines.${name}`].flatMap((
      path,
    ) => [
      { where: { [path]: null } },
      { of: path },
      { groupBy: path },
    ]);
    const inArrays = [
      { where: { lines: is({ some: { [name]: null } }) } },
      { each: "lines", of: `lines.${name}` },
      { each: `inner.${name}` },
    ];
    for (const options of [...questions, ...inArrays]) {
      const decider = name === "optional" ? "node" : "client";
      assertEquals(
        deciderOf(options, record),
        decider,
        JSON.stringify(options),
      );
    }
    assertEquals(deciderOf({ of: `refined.${name}` }, record), "client");
    for (const above of ["inner", "lines", "refined"]) {
      assertEquals(deciderOf({ of: `${above}.${name}` }, {}), "node");
    }
    assertEquals(deciderOf({ of: `items.${name}` }, {}), "client");
  }
  assertEquals(deciderOf({ each: "lines" }, {}), "node");
  assertEquals(deciderOf({ each: "items" }, {}), "client");
});

Deno.test("a node refuses more optional paths than a filter can have", () => {
  const optionalPaths = Array(CLIENT_LIMITS.filterBytesMax + 1)
    .fill({ names: [], depths: [] });
  const form = { upgrades: 0, hasDefaults: true, optionalPaths };
  assertThrows(
    () => new RecordFilter({ conditions: [], form }),
    DkvError,
    "filterBytesMax",
  );
});
