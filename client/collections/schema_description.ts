/**
 * What the parts of a schema (`schema_parts.ts`) prove about a path, for filters and for the checks
 * of indexes. Whatever they don't prove makes the client read each record, which is slow but right.
 *
 * A path is a list of field names. As in indexes and filters, it passes through arrays.
 *
 * @module
 */

import { unchecked } from "./schema.ts";
import type { StandardSchema } from "./standard_schema.ts";
import { type LibraryPart, type Part, partOf, rootOf } from "./schema_parts.ts";

/**
 * What a schema does at one path. If the client must read the records itself, the values also name
 * the reason, for the report of a slow query.
 *
 * @internal
 */
export interface PathDescription {
  /**
   * - `"shown"`: the read of each valid record shows what the record stores there.
   * - `"absent"`: no output of the schema has the path.
   * - `"union"`: only some branches of a union show it.
   * - `"transform"`, `"untrusted"`: only a read can tell, because of a transform or of the library.
   */
  readonly visibility: "shown" | "absent" | "union" | "transform" | "untrusted";
  /**
   * What a read does with an object that lacks the path's last field:
   *
   * - `"optional"`: it accepts the object, and the field stays missing.
   * - `"required"`, `"refinement"`: it may refuse the record, but fills nothing.
   * - `"null"`: it may fill the field, but only with null.
   * - `"default"`, `"transform"`, `"untrusted"`: it may fill the field with any value.
   */
  readonly gap: typeof GAPS[number] | "optional" | "untrusted";
}

/**
 * What one branch of a schema does. `"converted"` is a transform that no missing field reaches, and
 * `"open"` is a field that takes any value.
 */
type Fact = typeof GAPS[number] | "shown" | "hidden" | "converted" | "open";

/** The worst comes first, and decides. */
const GAPS = [
  "transform",
  "default",
  "null",
  "required",
  "refinement",
] as const;
/** Ends the walk through a schema whose function makes new parts for ever. */
const NESTING_MAX = 100;
/** The libraries drop some of these names, unless an object declares them. */
const DROPPED = ["__proto__", "prototype", "constructor"];

const roots = new WeakMap<StandardSchema, LibraryPart | null>();

/**
 * Describes a path of a collection's records. Never throws.
 *
 * @internal
 */
export function describePath(
  schema: StandardSchema | undefined,
  path: readonly string[],
): PathDescription {
  if (schema === undefined || schema === unchecked()) {
    return { visibility: "shown", gap: "optional" };
  }
  try {
    // A converter that has thrown isn't asked again.
    if (!roots.has(schema)) roots.set(schema, null).set(schema, rootOf(schema));
    const root = roots.get(schema);
    if (root) return describe(factsOf(root, { path, above: [] }));
  } catch {
    // A schema that can't be read proves nothing.
  }
  return { visibility: "untrusted", gap: "untrusted" };
}

function describe(facts: readonly Fact[]): PathDescription {
  const has = (fact: Fact) => facts.includes(fact);
  const gap = GAPS.find(has) ?? "optional";
  if (has("transform") || has("converted")) {
    return { visibility: "transform", gap };
  }
  if (!has("shown")) return { visibility: "absent", gap };
  return { visibility: has("hidden") ? "union" : "shown", gap };
}

/** Follows a path through all branches. `above` has the parts that the same value has passed. */
function factsOf(
  source: LibraryPart,
  { path, above }: { path: readonly string[]; above: readonly LibraryPart[] },
): Fact[] {
  if (above.includes(source)) return [];
  if (above.length > NESTING_MAX) throw new RangeError("The schema has no end");
  const part = partOf(source), [name, ...below] = path;
  const branches = (part.inner ?? [])
    .map((inner) => factsOf(inner, { path, above: [...above, source] }));
  const isMerged = part.isIntersection &&
    branches.some((facts) => describe(facts).visibility === "shown");
  const facts = branches.flat().concat(part.effect ?? [])
    .filter((fact) => !isMerged || fact !== "hidden");
  if (name === undefined) {
    return facts.concat("shown", part.fill ?? [], part.isOpen ? "open" : []);
  }
  facts.push(...factsOfField(part, { name, below }));
  // If a refinement deletes a field with a type, a read refuses the record. But an open field then
  // looks like an unknown field, which a read hides (`findDropped` in `schema_reads.ts`).
  const mayHide = facts.includes("open") && (part.effect ||
    part.inner?.some((inner) => partOf(inner).effect));
  return mayHide ? facts.concat("converted") : facts;
}

function factsOfField(
  { fields, rest }: Part,
  { name, below }: { name: string; below: readonly string[] },
): Fact[] {
  if (fields === undefined) return [];
  const isDeclared = Object.hasOwn(fields, name);
  const field = isDeclared ? fields[name] : rest;
  if (field === undefined) return ["hidden"];
  const facts = factsOf(field, { path: below, above: [] });
  if (!isDeclared && DROPPED.includes(name)) facts.push("converted");
  if (below.length > 0) return facts;
  if (isDeclared && !partOf(field).isOptional) return facts.concat("required");
  // No missing field reaches these parts.
  return facts.map((fact) => fact === "transform" ? "converted" : fact)
    .filter((fact) => !GAPS.some((gap) => gap === fact));
}
