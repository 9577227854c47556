/** Collections and indexes that are declared for all tenants, on a real node. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import { fromLatin1 } from "../../../base/encoding/latin1.ts";
import { Admin } from "../../../client/admin.ts";
import { type Client, connect, json } from "../../../client/client.ts";
import { Indexes } from "../../../client/indexes/indexes.ts";
import { EVERY_TENANT } from "../../../proto/formats/tenant.ts";
import { CommandLine } from "../../cli/command_line.ts";
import { wrap } from "../../costs/counters.ts";
import { eventually } from "../../harness/cluster.ts";
import {
  asUserOf,
  clientSteps,
  create,
  inEachLayout,
  type Layout,
  rejectsWith,
  untilNow,
} from "../helpers.ts";
import { tenantsBeside } from "./other_client.ts";

const TENANTS = ["acme", "bärn", "c", "d", "e", "f", "g", "h"];
const ANN = { email: "ann", team: "red" };
const BOB = { email: "bob", team: "red" };

function membersOf(kv: Client) {
  const Member = z.object({ email: z.string(), team: z.string() });
  return tenantsBeside(kv).collection("member/", Member, {
    indexes: { email: { unique: true }, team: {} },
  });
}

async function statesOf({ indexes }: Pick<Client["tenants"], "indexes">) {
  return (await indexes.list()).map(({ prefix, name, state, entries }) =>
    `${prefix}${name} ${state} ${entries}`
  );
}

/** Adds a shard through another client. */
async function splitIfSharded({ cluster, database, shards }: Layout) {
  if (shards === undefined) return;
  await using admin = await connect(cluster.addresses, { timeoutMs: 60_000 });
  await admin.databases.split(database, { shards: shards + 1 });
}

clientSteps("tenant collections", {
  "queries, unique values, transactions and deletes stay within a tenant":
    inEachLayout(async (kv) => {
      const members = membersOf(kv);
      await Promise.all(
        TENANTS.map((tenant) => members.of(tenant).put("1", ANN)),
      );
      const acme = members.of("acme");
      await rejectsWith("UNIQUE_VIOLATION", acme.put("2", ANN));
      await kv.transaction(async (tx) => {
        await acme.in(tx).put("2", BOB);
        assertEquals(await acme.in(tx).by("team").count({ equals: "red" }), 2);
      });
      const { cursor } = await acme.by("team").page({ limit: 1 });
      assertEquals(
        (await acme.by("team").page({ cursor })).entries.map(({ key }) => key),
        ["2"],
      );
      await rejectsWith(
        "MALFORMED",
        members.of("c").by("team").page({ cursor }),
      );
      assertEquals(await acme.by("team").delete({ equals: "red" }), {
        deleted: 2,
      });
      await kv.tenants.erase("c");
      assertEquals(await statesOf(kv.tenants), [
        "member/email ready 6",
        "member/team ready 6",
      ]);
      await new Admin(kv).clear();
      assertEquals(await kv.indexes.list(), []);
      await members.of("new").put("1", ANN);
      await rejectsWith("UNIQUE_VIOLATION", members.of("new").put("2", ANN));
      await rejectsWith(
        "MALFORMED",
        kv.put(fromLatin1(`${EVERY_TENANT}member/1`), ""),
      );
      await new Admin(kv).clear();
    }),

  "old duplicates stop only their tenant, also after a split, until they are repaired":
    inEachLayout(async (kv, layout) => {
      for (const tenant of TENANTS) {
        await kv.put(`${tenant}/member/1`, json(ANN));
      }
      await kv.put("acme/member/2", json(ANN));
      const members = membersOf(kv);
      assertEquals(await members.ready(), ["acme"]);
      await splitIfSharded(layout);
      // The client doesn't know the split yet.
      await kv.tenants.indexes.drop({ prefix: "member/", name: "team" });
      await eventually(
        "the end of trimming",
        async () => `${await statesOf(kv.tenants)}` === "member/email failed 9",
      );
      const error = await rejectsWith(
        "UNIQUE_VIOLATION",
        members.of("acme").put("3", BOB),
      );
      assertEquals(
        [error.otherKey, error.key],
        ["acme/member/1", "acme/member/2"],
      );
      for (const tenant of TENANTS.slice(1)) {
        await members.of(tenant).put("3", BOB);
      }
      let count = 0;
      await members.of("acme").migrate(
        (old) => ({ ...old, email: `ann${count++}` }),
      );
      await members.of("acme").put("3", BOB);
      assertEquals(await statesOf(kv.tenants), [
        "member/email ready 17",
        "member/team ready 17",
      ]);
    }),

  "failed indexes name their tenants, and a release without them goes on writing":
    inEachLayout(async (kv, layout) => {
      const ticket = { email: "ann", tags: ["a"], words: ["b"], isOpen: true };
      const running = tenantsBeside(kv).collection<object>("ticket/");
      const failed = Array.from({ length: 12 }, (_, at) => `ä${10 + at}`);
      for (const [at, tenant] of [...failed, "auth2"].entries()) {
        const record = at % 2 ? { email: "ann" } : { ...ticket, email: null };
        for (const key of ["1", "2"]) await running.of(tenant).put(key, record);
      }
      await kv.tenants.erase("auth2");
      await kv.put("auth/ticket/1", json(ticket));
      await running.of("globex").put("1", { email: "ann" });
      const next = tenantsBeside(kv).collection("ticket/", undefined, {
        indexes: {
          email: { unique: true },
          search: { fields: ["tags", "words"] },
        },
      });
      assertEquals(await next.ready(), failed);
      await splitIfSharded(layout);
      assertEquals(await next.ready(), failed);
      for (const tickets of failed.map((tenant) => running.of(tenant))) {
        await tickets.update("1", (old) => ({ ...old, isOpen: false }));
        await rejectsWith("INDEX_VALUE_INVALID", tickets.put("3", ticket));
      }
      const [twins, declaring] = [running.of("ä11"), next.of("ä11")];
      await rejectsWith("UNIQUE_VIOLATION", twins.put("3", { email: "ann" }));
      await rejectsWith(
        "UNIQUE_VIOLATION",
        declaring.put("1", { email: "ann" }),
      );
      await twins.delete("2");
      assertEquals(await next.ready(), failed.toSpliced(1, 1));
    }),

  async "the abort of one tenant's call doesn't fail another tenant's"(kv) {
    const members = membersOf(kv), leaving = new AbortController();
    const isStarted = Promise.withResolvers<void>();
    const isJoined = Promise.withResolvers<void>();
    using _start = wrap(Indexes.prototype, "start", async (start, args) => {
      isStarted.resolve();
      await isJoined.promise;
      leaving.abort();
      return await start(...args);
    });
    const first = members.of("acme").ready({ signal: leaving.signal });
    const aborted = assertRejects(() => first, DOMException, "aborted");
    await isStarted.promise;
    using _list = wrap(Indexes.prototype, "list", async (list, args) => {
      const infos = await list(...args);
      // By then, the second call has seen that the indexes are missing.
      setTimeout(isJoined.resolve);
      return infos;
    });
    await Promise.all([members.of("c").put("1", ANN), aborted]);
    assertEquals(await members.of("c").by("email").get("ann"), ANN);
  },

  "a declaration that only some shards have is reported, completed and dropped":
    async (_, cluster) => {
      await using kv = await create(cluster, "half", { shards: 2 });
      await using shard = await connect(cluster.addresses, {
        database: "half#1",
      });
      await membersOf(shard).ready();
      await kv.tenants.indexes.drop({ prefix: "member/", name: "team" });
      assertEquals(await statesOf(kv.tenants), ["member/email failed 0"]);
      await membersOf(kv).ready();
      assertEquals(await statesOf(kv.tenants), [
        "member/email ready 0",
        "member/team ready 0",
      ]);
    },

  "the commands create, list, query, revert, export and drop": inEachLayout(
    async (kv, { cluster, database }) => {
      const dkv = new CommandLine(cluster);
      const prints = (words: string, text: RegExp) =>
        dkv.prints(`${words} --database ${database}`, text);
      for (const tenant of TENANTS) {
        await kv.put(`${tenant}/member/1`, json(ANN));
      }
      await prints(
        "index create email --prefix member/ --unique --all-tenants",
        /8 entries/,
      );
      await prints("index list", /ENTRIES\n\*\/member\/ +email .* ready +8\n$/);
      await prints(
        "index list --json",
        /"prefix":"member\/","allTenants":true/,
      );
      await prints("index list --prefix c/", /c\/member\/ .*inherited.* 1\n$/);
      const { revision } = await kv.put("c/member/2", json(BOB));
      await kv.atomic().put("c/member/1", json(BOB)).put(
        "c/member/2",
        json(ANN),
      )
        .commit();
      await prints(
        `revert ${await untilNow(kv)} --prefix c/ --revision ${revision}`,
        /2/,
      );
      await prints(
        "index query email --prefix c/member/ --equals ann --keys-only",
        /^c\/member\/1\n$/,
      );
      const { err } = await dkv.run(
        `export --prefix c/ --database ${database}`,
      );
      assert(err.includes("email of */member/"), err);
      await prints(
        "index drop email --prefix member/ --all-tenants",
        /dropped/,
      );
      assertEquals(await kv.indexes.list(), []);
    },
  ),

  "a user of one tenant uses the index, and learns nothing about other tenants":
    inEachLayout(async (kv, layout) => {
      for (const key of ["1", "2"]) {
        await kv.put(`secret/member/${key}`, json(ANN));
      }
      await membersOf(kv).ready();
      await asUserOf({ ...layout, keys: { prefix: "acme/" } }, async (ann) => {
        const acme = membersOf(ann).of("acme");
        await acme.put("1", ANN);
        assertEquals(await acme.by("email").get("ann"), ANN);
        assertEquals(await statesOf(ann.tenants.of("acme")), [
          "member/email ready 1",
          "member/team ready 1",
        ]);
        const email = { prefix: "member/", name: "email" };
        await rejectsWith(
          "INDEX_INVALID",
          ann.tenants.of("acme").indexes.drop(email),
        );
        for (
          const call of [
            () => ann.indexes.list(),
            () => ann.tenants.indexes.list(),
            () => ann.tenants.indexes.drop(email),
            () => ann.tenants.of("secret").indexes.list(),
            () => membersOf(ann).of("secret").by("team").count(),
            () =>
              ann.tenants.collection("new/", undefined, { indexes: { n: {} } })
                .of(
                  "acme",
                ).put("1", {}),
          ]
        ) await rejectsWith("PERMISSION_DENIED", call());
      });
    }),
});
