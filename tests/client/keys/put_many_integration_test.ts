/** `putMany` stores any number of records, and its error says how far it has come. */

import {
  assert,
  assertEquals,
  assertLess,
  assertMatch,
  assertRejects,
} from "@std/assert";
import { z } from "zod";
import { DkvError, OutcomeUnknownError } from "../../../base/errors.ts";
import { type Client, connect } from "../../../client/client.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";

function* numbered<Value>(
  count: number,
  valueOf: (at: number) => Value,
): Generator<[string, Value]> {
  for (let at = 0; at < count; at++) {
    yield [`${at}`.padStart(5, "0"), valueOf(at)];
  }
}

clusterTest(
  "putMany: loads keys, collections and tenants",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    await keys(kv);
    await failures(kv);
    await collections(kv);
    await kv.databases.create("sharded", { shards: 2 });
    await using sharded = await connect(cluster.addresses, {
      database: "sharded",
      timeoutMs: 60_000,
    });
    await shards(sharded);
    await using ofTenants = await connect(cluster.addresses, {
      database: "sharded",
      timeoutMs: 60_000,
    });
    await tenants(ofTenants);
  },
);

async function keys(kv: Client) {
  // The source is read only as fast as the cluster stores it, and may reuse its buffer.
  const buffer = new Uint8Array(1), loaded = kv.prefix("a/");
  async function* source() {
    for (const [key, at] of numbered(6000, (at) => at)) {
      if (at === 5000) assertLess(at - await loaded.count(), 2500);
      yield [key, buffer.fill(at)] as const;
    }
  }
  assertEquals(await loaded.putMany(source()), { stored: 6000 });
  assertEquals(await loaded.count(), 6000);
  assertEquals((await loaded.get("00007"))?.value, Uint8Array.of(7));

  const binary = Uint8Array.of(0xff), large = "x".repeat(3 << 20);
  await kv.putMany([
    ["ü", "1"],
    [binary, "2", {}],
    ["ü", "3"],
    ...numbered(4, () => large),
  ], { ttlMs: 600_000 });
  const [text, bytes] = await kv.getMany(["ü", binary]);
  assertEquals([text?.text(), bytes?.text()], ["3", "2"]);
  assertEquals([!!text?.expiresAtMs, !!bytes?.expiresAtMs], [true, false]);
  assertEquals(await kv.putMany(new Map()), { stored: 0 });
}

async function failures(kv: Client) {
  const long = "k".repeat(5000), refused = kv.prefix("b/");
  const records = [...numbered(400, String)].with(200, [long, ""]);
  const error = await assertRejects(() => refused.putMany(records), DkvError);
  assertEquals(
    [error.code, error.stored, error.key, error.noEffect],
    ["KEY_TOO_LARGE", 200, `b/${long}`, false],
  );
  assertMatch(error.message, /record 201, .*200 records before that, and 144 /);
  assertEquals(await refused.count({ range: { lt: "00200" } }), 200);
  const first = await assertRejects(() => kv.putMany([["", ""]]), DkvError);
  assertEquals([first.stored, first.noEffect], [0, true]);

  const wrong: [unknown, string][] = [
    [{ a: "1" }, "Object.entries"],
    [[{ key: "a", value: "1" }], "must be an array"],
    [
      [["c/1", "1"], ["c/2", {}]],
      'record 2, the key "c/2". It has stored the 1 record',
    ],
    [[["a", "1", { ttl: 5 }]], "Unknown option ttl"],
  ];
  for (const [records, message] of wrong) {
    await assertRejects(() => kv.putMany(records as never), TypeError, message);
  }

  const broken = numbered(300, (at) => at < 299 ? "" : JSON.parse("{"));
  await assertRejects(() => kv.prefix("d/").putMany(broken), SyntaxError);
  assertEquals(await kv.count({ prefix: "d/" }), 299);

  const controller = new AbortController(), { signal } = controller;
  const endless = numbered(Infinity, (at) => {
    if (at === 3000) controller.abort();
    return "";
  });
  const { stored } = await assertRejects(
    () => kv.prefix("e/").putMany(endless, { signal }),
    OutcomeUnknownError,
  );
  assert(stored! > 0 && stored! <= await kv.count({ prefix: "e/" }));
  assertEquals(endless.next().done, true);

  // An abort doesn't wait for a source that has stalled, but ends it once it goes on.
  const stall = new AbortController();
  const [resumed, ended] = [0, 1].map(() => Promise.withResolvers<void>());
  async function* stalling() {
    try {
      yield* numbered(3, String);
      stall.abort();
      await resumed!.promise;
      yield* numbered(Infinity, String);
    } finally {
      ended!.resolve();
    }
  }
  const reason = await assertRejects(() =>
    kv.prefix("f/").putMany(stalling(), { signal: stall.signal })
  );
  assertEquals(reason, stall.signal.reason);
  resumed!.resolve();
  await ended!.promise;
}

async function collections(kv: Client) {
  const User = z.object({ email: z.string(), age: z.number().default(0) });
  const indexes = { email: { unique: true } } as const;
  const users = kv.collection("user/", User, { indexes });
  const emails = (emailOf: (at: number) => unknown) =>
    numbered(300, (at) => ({ email: emailOf(at) as string }));
  const duplicate = await assertRejects(
    () => users.putMany(emails((at) => `${at === 140 ? 130 : at}@`)),
    DkvError,
  );
  assertEquals(duplicate.code, "UNIQUE_VIOLATION");
  assertEquals(await users.count(), 299);
  // Either record of the pair may have arrived first.
  assertMatch(`${duplicate.stored} ${duplicate.key}`, /^(1[34]0) user\/00\1$/);
  assertEquals(await users.get("00001"), { email: "1@", age: 0 });

  // Each record takes the value that the record before it gives up.
  await users.deleteMany(["00130", "00140"]);
  await users.putMany(emails((at) => `${at - 1}@`));
  assertEquals((await users.get("00299"))?.email, "298@");

  const slow = kv.collection("slow/", User.refine(() => Promise.resolve(true)));
  const invalid = await assertRejects(
    () => slow.putMany(emails((at) => at === 150 ? 0 : "")),
    DkvError,
  );
  assertEquals(
    [invalid.code, invalid.stored, invalid.noEffect, await slow.count()],
    ["VALUE_INVALID", 150, false, 150],
  );
}

async function shards(kv: Client) {
  const keys = Array.from({ length: 300 }, (_, at) => `t${at % 7}/${at}`);
  await kv.putMany(keys.map((key) => [key, ""]));
  assertEquals(await kv.count(), 300);
}

async function tenants(kv: Client) {
  const notes = kv.tenants.collection("note/", z.object({ n: z.number() }), {
    indexes: { n: { unique: true } },
  });
  for (const tenant of ["acme", "beta"]) {
    await notes.of(tenant).putMany(numbered(200, (n) => ({ n })));
  }
  assertEquals(await kv.count({ prefix: "acme/note/" }), 200);
}
