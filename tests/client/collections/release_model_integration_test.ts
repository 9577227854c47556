/**
 * A new release queries an index while an old release writes. A model that reads plain objects says
 * when the index is stale: exactly then the calls are refused, and otherwise they agree with reads.
 */

import { assertEquals, assertGreater } from "@std/assert";
import * as fc from "fast-check";
import { z } from "zod";
import { DkvError } from "../../../base/errors.ts";
import type { Client } from "../../../client/client.ts";
import "../../harness/seed.ts";
import { clientSteps } from "../helpers.ts";

type Fields = {
  f?: string | null | undefined;
  g?: string;
  on?: boolean | undefined;
  $v?: number;
};

/** How the new release differs from the old release, which has no schema. */
interface Release {
  /** The default of `f`; undefined for none. */
  readonly f: string | null | undefined;
  /** The default of `on`. */
  readonly on: boolean | undefined;
  readonly upgrades: readonly (keyof typeof UPGRADES)[];
  readonly isPartial: boolean;
  readonly ignoreCase: boolean;
  readonly isForTenants: boolean;
}

const UPGRADES = {
  rename: ({ g, ...old }: Fields): Fields => g ? { ...old, f: g } : old,
  lowerCase: (old: Fields): Fields =>
    old.f ? { ...old, f: old.f.toLowerCase() } : old,
  harmless: (old: Fields): Fields => ({ ...old, g: old.g ?? "" }),
};

const anyRelease: fc.Arbitrary<Release> = fc.record({
  f: fc.constantFrom(undefined, null, "a"),
  on: fc.constantFrom(undefined, false, true),
  upgrades: fc.subarray(["rename", "lowerCase", "harmless"] as const),
  isPartial: fc.boolean(),
  ignoreCase: fc.boolean(),
  isForTenants: fc.boolean(),
});

const anyValue = fc.constantFrom("a", "A", "b", null);
const anyStep = fc.record({
  call: fc.constantFrom(
    ...["oldPut", "oldPut", "oldPut", "put", "remove", "migrate"] as const,
    ...["restart", "count", "countPast", "countInTx", "delete"] as const,
  ),
  key: fc.constantFrom(..."pqr"),
  fields: fc.record(
    { f: anyValue, g: fc.constant("b"), on: fc.boolean() },
    { requiredKeys: [], noNullPrototype: true },
  ),
  equals: anyValue,
});
type Step = typeof anyStep extends fc.Arbitrary<infer Value> ? Value : never;

/** Each call makes a new schema, so the client knows nothing yet, as in a new process. */
function collectionOf(kv: Client, release: Release, prefix: string) {
  const f = z.string().nullable(), on = z.boolean();
  const schema: z.ZodType<Fields, Fields> = z.object({
    f: release.f === undefined ? f.exactOptional() : f.default(release.f),
    g: z.string().exactOptional(),
    on: release.on === undefined ? on.exactOptional() : on.default(release.on),
  });
  const { ignoreCase, isPartial } = release;
  const options = {
    upgrades: release.upgrades.map((name) => UPGRADES[name]),
    indexes: { f: { ignoreCase, ...isPartial && { where: { on: true } } } },
  } as const;
  return release.isForTenants
    ? kv.tenants.collection(prefix, schema, options).of("acme")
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
    const { f, on, upgrades } = this.#release;
    return {
      ...f !== undefined && { f },
      ...on !== undefined && { on },
      ...upgrades.slice($v).reduce((old, name) => UPGRADES[name](old), fields),
      $v: upgrades.length,
    };
  }

  /** Undefined for a record that isn't in the index. */
  #entryOf({ f = null, on }: Fields): string | null | undefined {
    const { isPartial, ignoreCase } = this.#release;
    if (isPartial && on !== true) return undefined;
    return f !== null && ignoreCase ? f.toLowerCase() : f;
  }

  /** The keys that a query must find; null if the index is stale. */
  matches(equals: string | null): string[] | null {
    const wanted = this.#entryOf({ f: equals, on: true });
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
  let collection = collectionOf(kv, release, prefix);
  await collection.by("f").count();
  const past: [number, Model][] = [], answers: (number | null)[] = [];
  for (const { call, key, fields, equals } of steps) {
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
      collection = collectionOf(kv, release, prefix);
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
      anyRelease,
      fc.array(anyStep, { minLength: 20, maxLength: 25 }),
      async (release, steps) => {
        const prefix = `story${stories++}/`;
        answers.push(...await run(kv, { release, steps, prefix }));
      },
    );
    await fc.assert(property, { numRuns: 40 });
    assertGreater(answers.filter((count) => count === null).length, 0);
    assertGreater(answers.filter(Boolean).length, 0);
  },
});
