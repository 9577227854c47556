/** A delete or a revert takes neither a neighbour's keys, nor keys that its caller hasn't seen. */

import {
  assert,
  assertEquals,
  assertLess,
  assertMatch,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { toRange } from "../../client/calls/keys.ts";
import type { Client } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { LowLevel } from "../../client/low_level.ts";
import { HISTORY_METHODS } from "../../proto/generated/kvstore_client.ts";
import { CommandLine } from "../cli/command_line.ts";
import { rawCalls } from "../harness/raw_calls.ts";
import {
  asUserOf,
  clientSteps,
  inEachKind,
  inEachLayout,
  keysOf,
  passedMoment,
  rejectsWith,
} from "./helpers.ts";

interface Selection {
  readonly prefix: string;
  readonly partial?: boolean;
}

/** What a removal gets: the keys, and the revision and a time just after their creation. */
type Remove = (
  keys: Selection,
  created: { revision: number; time: Date },
) => Promise<unknown>;

const USERS = ["user/1/card", "user/10/card"];

/** Checks that `user/1` is refused with `advice`, and that both ways out work. */
async function checkRemoval(
  kv: Client,
  { remove, advice }: { remove: Remove; advice: RegExp },
): Promise<void> {
  const create = async () => {
    await kv.deleteMany(USERS);
    const { revision } = await kv.atomic().put(USERS[0]!, "{}")
      .put(USERS[1]!, "{}").commit();
    return { revision: revision!, time: await passedMoment(kv) };
  };
  const created = await create();
  const refused = async () => await remove({ prefix: "user/1" }, created);
  assertMatch((await assertRejects(refused, Error)).message, advice);
  assertEquals(await keysOf(kv, "user/"), USERS);
  await remove({ prefix: "user/1/" }, created);
  assertEquals(await keysOf(kv, "user/"), ["user/10/card"]);
  await remove({ prefix: "user/1", partial: true }, await create());
  assertEquals(await keysOf(kv, "user/"), []);
}

clientSteps("careless selections", {
  async "a program's prefix needs its separator, or partial"(kv) {
    const history = new History(kv), users = kv.collection("user/");
    const ofUsers = (keys: Selection) => ({
      ...keys,
      prefix: keys.prefix.slice("user/".length),
    });
    const removals: Remove[] = [
      (keys) => kv.deleteRange(keys),
      (keys) => kv.atomic().deleteRange(keys).commit(),
      (keys) => kv.transaction((tx) => tx.deleteRange(keys)),
      (keys) => new LowLevel(kv).batch([{ type: "delete", ...keys }]),
      (keys) =>
        new LowLevel(kv).transact({ then: [{ type: "delete", ...keys }] }),
      (keys) => users.deleteRange(ofUsers(keys)),
      (keys) => kv.transaction((tx) => users.in(tx).deleteRange(ofUsers(keys))),
      (keys) => kv.tenants.of("user").deleteRange(ofUsers(keys)),
      (keys, { revision }) => history.undo({ ...keys, revision }),
      (keys, { revision }) =>
        history.revert({ ...keys, since: revision - 1, until: revision }),
      async (keys, { revision }) =>
        (await history.diff({ ...keys, since: revision - 1 })).revert(),
    ];
    for (const remove of removals) {
      await checkRemoval(kv, { remove, advice: /1\/".*partial: true/ });
    }
  },

  async "a command's prefix needs its separator, or --partial"(kv, cluster) {
    const dkv = new CommandLine(cluster);
    const lines = [
      "del KEYS",
      "txn --then 'del KEYS'",
      "revert KEYS PERIOD",
      "reclaim KEYS --yes",
    ];
    for (const line of lines) {
      const remove: Remove = async (
        { prefix, partial },
        { revision, time },
      ) => {
        const { code, err } = await dkv.run(
          line.replace(
            "KEYS",
            `--prefix ${prefix}${partial ? " --partial" : ""}`,
          )
            .replace(
              "PERIOD",
              `--revision ${revision - 1} --until ${time.toJSON()}`,
            ),
        );
        if (code !== 0) throw new Error(`${code} ${err}`);
      };
      await checkRemoval(kv, { remove, advice: /^2 .*user\/1\/.*--partial/ });
    }
  },

  async "only list and watch take any prefix"(kv, cluster) {
    const dkv = new CommandLine(cluster);
    const { revision } = await kv.put("anna/order", "1");
    const lines = [
      "count ann",
      "count --prefix ann --filter a=1",
      "export ann",
      "browse ann",
      "locks ann",
      `diff --prefix ann --revision ${revision - 1}`,
      `revert --deleted --prefix ann --revision ${revision}`,
      "index list --prefix ann",
      "index create owner --prefix ann",
      "queue --prefix ann",
    ];
    for (const line of lines) {
      await dkv.exits(line, 2, /ann\/.*--partial/);
      assertLess((await dkv.run(`${line} --partial`)).code, 2, line);
    }
    await dkv.exits("txn --then 'list ann'", 2, /--partial/);
    await dkv.exits("import - --old-prefix ann --prefix bob/", 2, /--partial/);
    await dkv.prints("list ann", "anna/order\t1\n");
    await dkv.prints(
      `watch --prefix ann --revision ${revision} --limit 1`,
      /anna/,
    );
  },

  async "bytes need no separator, and neither does a partial prefix"(kv) {
    const { revision: since } = await kv.put("log/2025-01-07", "old");
    for (const prefix of ["cart:", Uint8Array.of(1)]) {
      assertEquals((await kv.deleteRange({ prefix })).deleted, 0);
    }
    assertEquals(await kv.count({ prefix: "log/2025-0", partial: true }), 1);
    await kv.prefix("log/2025", { partial: true }).deleteRange({ prefix: "" });
    const { reverted } = await new History(kv)
      .revert({ prefix: "log/2025", partial: true, since, deletedOnly: true });
    assertEquals(reverted, 1);
  },

  "a revert needs an end": inEachKind(async (kv) => {
    const history = new History(kv);
    await kv.put("ann/1", "old");
    const all = { prefix: "", since: await passedMoment(kv) };
    await kv.delete("ann/1");
    await kv.put("eve/2", "new");
    await passedMoment(kv);
    const error = await rejectsWith("UNDO_REFUSED", history.revert(all));
    assert(error.noEffect);
    assertStringIncludes(error.message, "deletedOnly");
    const preview = await history.revert({ ...all, dryRun: true });
    assertEquals([preview.reverted, preview.deleted], [2, 1]);
    assertEquals(await keysOf(kv, ""), ["eve/2"]);

    await passedMoment(kv);
    await kv.put("eve/3", "newer");
    const until = new Date(/new Date\("(.*)"\)/.exec(error.message)![1]!);
    const { reverted, deleted } = await history.revert({ ...all, until });
    assertEquals([reverted, deleted], [2, 1]);
    assertEquals(await keysOf(kv, ""), ["ann/1", "eve/3"]);
  }),

  async "a revert that is repeated undoes no later write"(kv) {
    const history = new History(kv);
    const { revision: since } = await kv.put("wallet/ann", "100");
    await kv.put("wallet/ann", "0");
    const wallets = { prefix: "wallet/", since };
    await rejectsWith("UNDO_REFUSED", history.revert(wallets));
    const period = { ...wallets, until: await passedMoment(kv) };
    assertEquals((await history.revert(period)).reverted, 1);
    await kv.increment("wallet/ann", { by: 50 });
    assertEquals((await history.revert(period)).conflicts, 1);
    assertEquals((await kv.get("wallet/ann"))?.text(), "150");
  },

  "the refusal follows the check of permissions": inEachLayout(
    async (kv, layout) => {
      await Promise.all(["ann/1", "eve/1"].map((key) => kv.put(key, "old")));
      const since = await passedMoment(kv);
      await kv.put("ann/1", "new");
      const keys = { prefix: "bob/" }, readable = { prefix: "ann/" };
      await asUserOf({ ...layout, keys, readable }, async (bob) => {
        const revert = (prefix: string) =>
          new History(bob).revert({ prefix, since });
        await rejectsWith("PERMISSION_DENIED", revert("ann/"));
        await rejectsWith("PERMISSION_DENIED", revert("eve/"));
      });
    },
  ),

  async "a node refuses such a revert, too"(kv) {
    await kv.put("raw/new", "old");
    const { revision } = await kv.put("raw/new", "");
    const range = toRange({ prefix: "raw/" });
    const revert = { range, fromRevision: revision - 1, toRevision: 0 };
    const call = rawCalls(kv).call(HISTORY_METHODS.Revert, revert);
    await rejectsWith("UNDO_REFUSED", call);
    assertEquals((await kv.get("raw/new"))?.modRevision, revision);
  },

  async "an age is no end, because it moves on"(kv, cluster) {
    const dkv = new CommandLine(cluster);
    const { revision } = await kv.put("wallet/ann", "100");
    await kv.put("wallet/ann", "0");
    await passedMoment(kv);
    const { code, err } = await dkv.run(
      `revert --prefix wallet/ --revision ${revision} --until 0s`,
    );
    assertEquals([code, (await kv.get("wallet/ann"))?.text()], [4, "0"], err);
    const line = /dkv (revert .*--until \S+Z.*)/.exec(err)![1]!;
    await dkv.prints(line, "1 key reverted\n");
    await kv.put("wallet/bob", "50");
    await dkv.run(line);
    assertEquals(await keysOf(kv, "wallet/"), ["wallet/ann", "wallet/bob"]);
  },

  async "dkv revert prints the line with the end"(kv, cluster) {
    const dkv = new CommandLine(cluster);
    const selections = ["--prefix=-o --partial", "--from=-o --to=-p", "-- -o1"];
    for (const keys of selections) {
      const at = await passedMoment(kv);
      await kv.put("-o1", "new");
      await passedMoment(kv);
      const { code, err } = await dkv.run(`revert --at ${at.toJSON()} ${keys}`);
      assertEquals(
        [code, await kv.count({ prefix: "-o", partial: true })],
        [4, 1],
        err,
      );
      await passedMoment(kv);
      await kv.put("-o2", "newer");
      const line = /dkv (revert .*--until.*)/.exec(err)![1]!;
      await dkv.prints(line, "1 key reverted; 1 of them deleted\n");
      assertEquals(await keysOf(kv, "-o"), ["-o2"]);
      await kv.delete("-o2");
    }
  },
});
