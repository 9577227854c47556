/**
 * A new release queries an index while an old release writes. A model that reads plain objects says
 * when the index is stale: exactly then the calls are refused, and otherwise they agree with reads.
 * A flawed release, which the new release corrects, checks the index in between.
 */

import { assertEquals, assertGreater } from "@std/assert";
import * as fc from "fast-check";
import { z } from "zod";
import { DkvError } from "../../../base/errors.ts";
import type { Client, StandardSchema } from "../../../client/client.ts";
import "../../harness/seed.ts";
import { clientSteps } from "../helpers.ts";
import { tenantsBeside } from "../tenants/other_client.ts";

type Fields = {
  type: "guest" | "user";
  lines: { on?: boolean | undefined }[];
  f?: string | null | undefined;
  g?: string;
  on?: boolean | undefined;
  $v?: number;
};

/** How the new release differs from the old release, which has no schema. */
interface Release {
  /** The default of `f`; undefined for none. */
  readonly f: string | null | undefined;
  /** The default of `on`, also in `lines`. */
  readonly on: boolean | undefined;
  readonly upgrades: readonly (keyof typeof UPGRADES)[];
  /** Except with "object", only users get the default of `f`. */
  readonly shape: "object" | "union" | "transform" | "undescribed";
  /** The path of the index's condition. */
  readonly where: "on" | "lines.on" | undefined;
  readonly ignoreCase: boolean;
  readonly isForTenants: boolean;
}

/** How a release differs from the release that corrects it. */
type Flaw = "strict schema" | "throwing upgrade" | "no defaults";

const UPGRADES = {
  dropNull: ({ f, ...old }: Fields): Fields => f ? { ...old, f } : old,
  rename: ({ g, ...old }: Fields): Fields => g ? { ...old, f: g } : old,
  lowerCase: (old: Fields): Fields =>
    old.f ? { ...old, f: old.f.toLowerCase() } : old,
  harmless: (old: Fields): Fields => ({ ...old, g: old.g ?? "" }),
};

const anyRelease: fc.Arbitrary<Release> = fc.record({
  f: fc.constantFrom(undefined, null, "a"),
  on: fc.constantFrom(undefined, false, true),
  upgrades: fc.subarray(
    ["dropNull", "rename", "lowerCase", "harmless"] as const,
  ),
  shape: fc.constantFrom(
    "object",
    "object",
    "union",
    "transform",
    "undescribed",
  ),
  where: fc.constantFrom(undefined, "on", "lines.on"),
  ignoreCase: fc.boolean(),
  isForTenants: fc.boolean(),
});

/**
 * Among many changes, one nearly always makes the index stale, which would hide a missed change.
 */
const oneDefault: fc.Arbitrary<Release> = anyRelease.map((release) => ({
  ...release,
  upgrades: [],
  ...release.where === "lines.on"
    ? { f: undefined, on: true }
    : { f: "a", on: undefined, where: undefined },
}));

const anyValue = fc.constantFrom("a", "A", "b", null);
const anyStep = fc.record({
  call: fc.constantFrom(
    ...["oldPut", "oldPut", "oldPut", "put", "remove", "migrate"] as const,
    ...["restart", "count", "countPast", "countInTx", "delete"] as const,
    ...["flawed", "flawed"] as const,
  ),
  flaw: fc.constantFrom<Flaw>(
    "strict schema",
    "throwing upgrade",
    "no defaults",
  ),
  key: fc.constantFrom(..."pqr"),
  fields: fc.record(
    {
      type: fc.constantFrom("guest", "user"),
      lines: fc.constantFrom<Fields["lines"]>(
        [],
        [{}],
        [{}, { on: true }],
        [{ on: false }, {}],
      ),
      f: anyValue,
      g: fc.constant("b"),
      on: fc.boolean(),
    },
    { requiredKeys: ["type", "lines"], noNullPrototype: true },
  ),
  equals: anyValue,
});
type Step = typeof anyStep extends fc.Arbitrary<infer Value> ? Value : never;

function schemaOf(
  release: Pick<Release, "f" | "on" | "shape">,
): z.ZodType<Fields, Fields> {
  const f = z.string().nullable();
  const on = release.on === undefined
    ? z.boolean().exactOptional()
    : z.boolean().default(release.on);
  const plain = z.object({
    type: z.enum(["guest", "user"]),
    lines: z.array(z.object({ on })),
    f: f.exactOptional(),
    g: z.string().exactOptional(),
    on,
  });
  if (release.f === undefined) return plain;
  const filled = plain.extend({ f: f.default(release.f) });
  if (release.shape === "object") return filled;
  if (release.shape === "transform") {
    return plain.overwrite((old) =>
      old.type === "user" ? filled.parse(old) : old
    );
  }
  return z.union([filled.extend({ type: z.literal("user") }), plain]);
}

/** Each call makes a new schema, so the client knows nothing yet, as in a new process. */
function collectionOf(
  kv: Client,
  release: Release,
  { prefix, flaw }: { prefix: string; flaw?: Flaw },
) {
  const { ignoreCase, where, shape } = release;
  const noDefaults = flaw === "no defaults" && { f: undefined, on: undefined };
  const described = schemaOf({ ...release, ...noDefaults })
    .refine(({ type }) => flaw !== "strict schema" || type === "guest");
  const schema: StandardSchema<Fields> = shape === "undescribed"
    ? { "~standard": { validate: described["~standard"].validate } }
    : described;
  const upgrades = release.upgrades.map((name) => (old: Fields) => {
    if (flaw === "throwing upgrade" && old.f) throw new Error("a mistake");
    return UPGRADES[name](old);
  });
  const options = {
    upgrades,
    indexes: { f: { ignoreCase, ...where && { where: { [where]: true } } } },
  } as const;
  return release.isForTenants
    ? tenantsBeside(kv).collection(prefix, schema, options).of("acme")
    : kv.collection(`acme/${prefix}`, schema, options);
}

/** The stored records, and what the new release must answer for them. */
class Model {
  readonly #release: Release;
  readonly records: Map<string, Fields>;

  constructor(release: Release, records = new Map<string, Fields>()) {
    this.#release = release;
    this.records = records;
  }

  copy(): Model {
    return new Model(this.#release, new Map(this.records));
  }

  /** What the new release stores for a record that it has read. */
  current({ $v = 0, ...fields }: Fields): Fields {
    const { f, on, shape, upgrades } = this.#release;
    const hasDefault = shape === "object" || fields.type === "user";
    const defaults = on === undefined ? {} : { on };
    return {
      ...f !== undefined && hasDefault && { f },
      ...defaults,
      ...upgrades.slice($v).reduce((old, name) => UPGRADES[name](old), fields),
      lines: fields.lines.map((line) => ({ ...defaults, ...line })),
      $v: upgrades.length,
    };
  }

  /** Undefined for a record that isn't in the index. */
  #entryOf(
    { f = null, on, lines }: Omit<Fields, "type">,
  ): string | null | undefined {
    const { where, ignoreCase } = this.#release;
    const tested = where === "on" ? [{ on }] : lines;
    if (where && !tested.some(({ on }) => on)) return undefined;
    return f !== null && ignoreCase ? f.toLowerCase() : f;
  }

  /** The keys that a query must find; null if the index is stale. */
  matches(equals: string | null): string[] | null {
    const wanted = this.#entryOf({
      f: equals,
      on: true,
      lines: [{ on: true }],
    });
    const keys: string[] = [];
    for (const [key, stored] of this.records) {
      const entry = this.#entryOf(this.current(stored));
      if (entry !== this.#entryOf(stored)) return null;
      if (entry === wanted) keys.push(key);
    }
    return keys;
  }
}

function orStale(count: Promise<number>): Promise<number | null> {
  return count.catch((error) => {
    if (error instanceof DkvError && error.code === "INDEX_STALE") return null;
    throw error;
  });
}

/** Returns the answer of each query. */
async function run(
  kv: Client,
  { release, steps, prefix }: {
    release: Release;
    steps: Step[];
    prefix: string;
  },
): Promise<(number | null)[]> {
  const old = kv.collection(`acme/${prefix}`), model = new Model(release);
  let collection = collectionOf(kv, release, { prefix });
  await collection.by("f").count();
  const past: [number, Model][] = [], answers: (number | null)[] = [];
  for (const { call, key, fields, equals, flaw } of steps) {
    const { records } = model, index = collection.by("f");
    const expect = async (count: Promise<number>, state = model) => {
      answers.push(await orStale(count));
      assertEquals(answers.at(-1), state.matches(equals)?.length ?? null);
    };
    if (call === "oldPut") {
      const { revision } = await old.put(key, fields);
      records.set(key, fields);
      past.push([revision, model.copy()]);
    } else if (call === "put") {
      await collection.put(key, fields);
      records.set(key, model.current({ ...fields, $v: Infinity }));
    } else if (call === "remove") {
      await collection.delete(key);
      records.delete(key);
    } else if (call === "migrate") {
      await collection.migrate();
      for (const [key, stored] of records) {
        records.set(key, model.current(stored));
      }
    } else if (call === "restart") {
      collection = collectionOf(kv, release, { prefix });
    } else if (call === "flawed") {
      await orStale(
        collectionOf(kv, release, { prefix, flaw }).by("f").count(),
      );
      await expect(index.count({ equals }));
    } else if (call === "countPast" && past.length > 0) {
      const [revision, state] = past.shift()!;
      await expect(index.count({ equals, revision }), state);
    } else if (call === "countInTx") {
      await expect(
        kv.transaction((tx) => collection.in(tx).by("f").count({ equals })),
      );
    } else if (call === "delete") {
      await expect(index.delete({ equals }).then(({ deleted }) => deleted));
      for (const key of model.matches(equals) ?? []) records.delete(key);
    } else await expect(index.count({ equals }));
  }
  assertEquals(await old.count(), model.records.size);
  await (release.isForTenants ? kv.tenants.indexes : kv.indexes)
    .drop({
      prefix: release.isForTenants ? prefix : `acme/${prefix}`,
      name: "f",
    });
  return answers;
}

clientSteps("random releases of collections", {
  async "defaults, upgrades and an old release that writes"(kv) {
    const answers: (number | null)[] = [];
    let stories = 0;
    const property = fc.property(
      fc.oneof(anyRelease, oneDefault),
      fc.array(anyStep, { minLength: 20, maxLength: 25 }),
      async (release, steps) => {
        const prefix = `story${stories++}/`;
        answers.push(...await run(kv, { release, steps, prefix }));
      },
    );
    await fc.assert(property, { numRuns: 60 });
    assertGreater(answers.filter((count) => count === null).length, 0);
    assertGreater(answers.filter(Boolean).length, 0);
  },
});
