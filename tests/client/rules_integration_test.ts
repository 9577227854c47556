/** The safety rules have no exceptions: they hold for each method in `rules_table.ts`. */

import {
  assertEquals,
  assertMatch,
  assertRejects,
  assertThrows,
} from "@std/assert";
import { DkvRateLimitStore } from "../../client/adapters/express_rate_limit.ts";
import { KeyvDkv } from "../../client/adapters/keyv.ts";
import { dkvDriver } from "../../client/adapters/unstorage.ts";
import {
  type Client,
  ifDefined,
  is,
  or,
  type Tx,
} from "../../client/client.ts";
import { CLIENT_ENTRIES } from "../../scripts/client_entries.ts";
import { needs } from "../harness/needs.ts";
import { clientSteps, passedMoment, rejectsWith } from "./helpers.ts";
import {
  accountsOf,
  EXEMPT,
  NOW,
  type Row,
  type Rows,
  TABLE,
} from "./rules_table.ts";
import { exportedBy } from "./surface.ts";

type Method = Row & Pick<Rows, "of"> & {
  readonly owner: string;
  readonly name: string;
  readonly title: string;
};

const firstWord = (text: string) => /^\w+/.exec(text)![0];

const METHODS: Method[] = Object.entries(TABLE).flatMap((
  [owner, { of, rows }],
) =>
  Object.entries(rows).map(([name, row]) => (
    {
      ...row,
      of,
      owner: firstWord(owner),
      name: firstWord(name),
      title: `${owner}: ${name}`,
    }
  ))
);

class Getters {
  get lt() {
    return "b";
  }
}

/** Objects without a field that a check could find unknown. */
const UNREADABLE = [
  is({ lt: "b" }),
  ifDefined({ lt: "b" }),
  { timeoutMs: 1000, ...is({ lt: "b" }) },
  Promise.resolve({ lt: "b" }),
  new Map([["lt", "b"]]),
  new URLSearchParams("lt=b"),
  new Date(),
  [],
  new Getters(),
  Object.create({ timeoutMs: 1000 }),
  Object.defineProperty({}, "lt", { value: "b" }),
];

const NO_RANGES = [
  ...UNREADABLE,
  { gte: "a", ...is({ lt: "b" }) },
  or({ lt: "b" }),
  new class {}(),
  null,
];

/** Ends what a call has opened. */
async function close(opened: unknown): Promise<void> {
  const resource = Object(opened);
  await (resource[Symbol.asyncDispose] ?? resource[Symbol.dispose])?.call(
    resource,
  );
}

/** Calls a method, takes the first item if it iterates over a list, and ends what it has opened. */
async function call(
  kv: Client,
  method: Method,
  { options = method.options, args = method.args, tx }: {
    options?: unknown;
    args?: readonly unknown[];
    tx?: Tx;
  } = {},
): Promise<void> {
  if (method.tx === "part" && tx === undefined) {
    return await kv.transaction((tx) =>
      call(kv, method, { options, args, tx })
    );
  }
  const subject = await method.of(kv, tx!);
  try {
    const given = args[0] === NOW ? [await passedMoment(kv)] : args;
    const last = options === undefined
      ? []
      : [method.wrap?.(options) ?? options];
    const result = await Object(subject)[method.name](...given, ...last);
    if (method.name !== "watch") await result?.next?.();
    await close(result);
  } finally {
    if (subject !== kv) await close(subject);
  }
}

/** Runs a check for the methods, and lists all that fail it. */
async function checkEach(
  methods: readonly Method[],
  check: (method: Method) => Promise<unknown>,
): Promise<void> {
  const failures: string[] = [];
  for (const method of methods) {
    await check(method).catch((error) =>
      failures.push(`${method.title}: ${error}`)
    );
  }
  assertEquals(failures, []);
}

/** The options of a method with another selection. */
function selected({ options }: Method, selection: object): object {
  const { prefix: _, ...others } = Object(options);
  return { ...others, ...selection };
}

async function prepare(kv: Client): Promise<void> {
  await accountsOf(kv).put("k", { owner: "ann" });
  await kv.put("k", "1");
  await kv.put("acme/account/k", '{"owner":"ann"}');
}

needs(["read"], "rules: each public method has a row, or a reason", () => {
  const members = [...Object.values(CLIENT_ENTRIES), "client/users.ts"]
    .flatMap(exportedBy)
    .filter(({ name }) => !name.endsWith("Options"))
    .flatMap(({ members }) => members)
    .filter(({ name, isMethod }) => isMethod && name !== "constructor");
  const actual = new Set(members.map(({ owner, name }) => `${owner}.${name}`));
  const exempt = Object.values(EXEMPT).flatMap((classes) =>
    Object.entries(classes)
  )
    .flatMap(([owner, names]) =>
      names === "*"
        ? [...actual].filter((name) => name.startsWith(`${owner}.`))
        : names.split(" ").map((name) => `${owner}.${name}`)
    );
  const rows = METHODS.filter(({ title }) => !/^KeyValue of/.test(title));
  const known = new Set([
    ...exempt,
    ...rows.map(({ owner, name }) => `${owner}.${name}`),
  ]);
  const unchecked = members.filter(({ owner, name, parameters }) =>
    parameters.includes("options") &&
    rows.some((row) => row.owner === owner && row.name === name && !row.options)
  );
  assertEquals(
    {
      missing: [...actual.difference(known)],
      stale: [...known.difference(actual)],
      unchecked,
    },
    { missing: [], stale: [], unchecked: [] },
  );
});

clientSteps("rules", {
  async "a read without tx is answered, and fails the function"(kv) {
    await prepare(kv);
    await checkEach(
      METHODS.filter(({ tx }) => tx === "read"),
      async (method) => {
        let isAnswered = false;
        await rejectsWith(
          "MALFORMED",
          kv.transaction(async () => {
            await call(kv, method);
            isAnswered = true;
          }),
        );
        assertEquals(isAnswered, true);
      },
    );
  },

  async "a write without tx is refused, and fails a function that catches the error"(
    kv,
  ) {
    await prepare(kv);
    const { revision } = await kv.status();
    await checkEach(
      METHODS.filter(({ tx }) => tx === "write"),
      async (method) => {
        let refusal: unknown;
        const error = await rejectsWith(
          "MALFORMED",
          kv.transaction(async (tx) => {
            await call(kv, method).catch((error) => refusal = error);
            tx.put("committed", "");
          }),
        );
        assertEquals(refusal, error);
        assertMatch(error.advice, /outsideTransaction/);
      },
    );
    assertEquals((await kv.status()).revision, revision);
  },

  async "the other calls work in a function"(kv) {
    await checkEach(
      METHODS.filter(({ tx }) => tx === "free" || tx === "part"),
      async (method) => {
        await prepare(kv);
        await kv.transaction((tx) => call(kv, method, { tx }));
      },
    );
    const keyv = new KeyvDkv({ client: kv });
    const limits = new DkvRateLimitStore({ client: kv });
    limits.init({ windowMs: 60_000 });
    await kv.transaction(async () => {
      await keyv.set("a", "1");
      assertEquals(
        [await keyv.get("a"), (await limits.increment("eve")).totalHits],
        ["1", 1],
      );
    });
  },

  async "options that can't be read don't count as empty"(kv) {
    await checkEach(
      METHODS.filter(({ options }) => options),
      async (method) => {
        for (const options of UNREADABLE) {
          await assertRejects(() => call(kv, method, { options }), TypeError);
        }
      },
    );
  },

  async "neither does an option that takes an object"(kv) {
    const index = { prefix: "ann/", name: "owner" }, mails = kv.queue("mails");
    const calls: ((given: never) => unknown)[] = [
      (indexes) => kv.collection("ann/", undefined, { indexes }),
      (indexes) => kv.tenants.collection("ann/", undefined, { indexes }),
      (owner) => kv.collection("ann/", undefined, { indexes: { owner } }),
      (where) =>
        kv.collection("ann/", undefined, { indexes: { owner: { where } } }),
      (where) => kv.indexes.create({ ...index, where }),
      (where) => accountsOf(kv).count({ where }),
      (quota) => kv.databases.create("shop", { quota }),
      (defaults) => mails.configure({ defaults }),
      (keep) => mails.configure({ keep }),
      (rateLimit) => mails.configure({ rateLimit }),
    ];
    for (const call of calls) {
      for (const given of UNREADABLE) {
        await assertRejects(
          () => Promise.try(call, given as never),
          TypeError,
          "",
          `${call}`,
        );
      }
    }
  },

  async "an instance of a class that has only fields is readable"(kv) {
    class Query {
      prefix = "ann/";
    }
    await Promise.all(["ann/1", "bob/1"].map((key) => kv.put(key, "")));
    assertEquals(await kv.count(new Query()), 1);
  },

  async "a range is a plain object of bounds"(kv) {
    const methods = METHODS.filter(({ selects }) =>
      selects === "keys" || selects === "bounds"
    );
    await prepare(kv);
    await checkEach(methods, async (method) => {
      for (const range of NO_RANGES) {
        const options = selected(method, { range });
        await assertRejects(
          () => call(kv, method, { options }),
          TypeError,
          "plain object",
        );
      }
      if (method.tx === "setting") return;
      await call(kv, method, {
        options: selected(method, { range: { gte: "y", lt: "z" } }),
      });
    });
  },

  async "a text prefix needs its separator, or partial"(kv) {
    const methods = METHODS.filter(({ selects }) =>
      selects && selects !== "bounds"
    );
    await prepare(kv);
    await checkEach(methods, async (method) => {
      const callWith = (prefix: unknown, partial = {}) =>
        call(
          kv,
          method,
          method.selects === "first"
            ? { args: [prefix], options: partial }
            : { options: selected(method, { prefix, ...partial }) },
        );
      await assertRejects(() => callWith("zed"), TypeError, '"zed/"');
      if (method.tx === "setting") return;
      await callWith("zed", { partial: true });
      for (const prefix of ["zed/", "zed:"]) await callWith(prefix);
    });
    assertThrows(() => kv.collection("zed"), TypeError, '"zed/"');
    const adapters = [
      (options: object) => new KeyvDkv({ client: kv, ...options }),
      (options: object) => new DkvRateLimitStore({ client: kv, ...options }),
      (options: object) => dkvDriver({ client: kv, ...options }),
    ];
    for (const open of adapters) {
      assertThrows(() => open({ prefix: "zed" }), TypeError, '"zed/"');
      open({ prefix: "zed", partial: true });
    }
  },
});
