/**
 * What the new cluster version changes, as a program sees it. The next release replaces these
 * checks with checks of its own version.
 *
 * @module
 */

import {
  assert,
  assertEquals,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { z } from "zod";
import { fromLatin1 } from "../../../base/encoding/latin1.ts";
import { DkvError } from "../../../base/errors.ts";
import { CLUSTER_VERSION_SERVED } from "../../../base/version.ts";
import { closeTenant } from "../../../client/admin/closed_tenants.ts";
import type { Client } from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { passedMoment, rejectsWith } from "../../client/helpers.ts";
import { eventually } from "../../harness/cluster.ts";
import { outputOfSuccess, type Release, type Site } from "./site.ts";

/** Each of these must be refused until the upgrade is final, and checks its result after that. */
const FEATURES: Record<string, (kv: Client) => Promise<void>> = {
  async "closing a name without an erase"(kv) {
    const name = crypto.randomUUID();
    await closeTenant(kv, fromLatin1(`${name}/`));
    await rejectsWith("TENANT_ERASED", kv.put(`${name}/new`, ""));
  },
};

/**
 * A write that the upgrade changes, with its outcome until the upgrade is final, and after that.
 */
interface Rule {
  write(kv: Client): Promise<unknown>;
  readonly outcomes: Record<Release, string>;
}

const RULES: Record<string, Rule> = {
  "a unique put beside a newer release's record": {
    async write(kv) {
      await kv.put("renamed/ann", '{"email":"ann","$v":1}');
      const members = kv.collection(
        "renamed/",
        z.object({ mail: z.string() }),
        {
          indexes: { mail: { unique: true } },
        },
      );
      await members.put("eve", { mail: "ann" });
    },
    outcomes: { old: "stored", new: "INDEX_STALE" },
  },

  "an indexed record with more than 100,000 parts": {
    async write(kv) {
      await kv.indexes.create({ prefix: "parts/", name: "n", fields: ["n"] });
      const record = { n: 1, rest: Array(100_000).fill(0) };
      await kv.put("parts/large", JSON.stringify(record));
    },
    outcomes: { old: "stored", new: "INDEX_VALUE_INVALID" },
  },
  "a commit of a job that was cancelled while it ran": {
    async write(kv) {
      const queue = kv.queue(crypto.randomUUID());
      const commit = Promise.withResolvers<unknown>();
      await queue.enqueue("");
      await using _ = await queue.listen(async ({ id }, { atomic }) => {
        await queue.cancel(id);
        await atomic().put("job/done", id).complete().commit().then(
          commit.resolve,
          commit.reject,
        );
      });
      await commit.promise;
    },
    outcomes: { old: "stored", new: "MESSAGE_NOT_HELD" },
  },
};

/** Fails unless the cluster was created by the release that directly precedes this checkout. */
export async function checkLastRelease({ cluster }: Site): Promise<void> {
  const { clusterVersion } = await cluster.status("node1");
  assertEquals(
    clusterVersion,
    CLUSTER_VERSION_SERVED,
    "--from isn't the last release",
  );
}

/** Checks through one node that the rules of the last release are still in force. */
export async function checkOldRules(site: Site, nodeId: string): Promise<void> {
  await using kv = await site.connectTo(nodeId);
  const node = `${nodeId} with the ${site.releaseOf(nodeId)} release`;
  for (const [name, use] of Object.entries(FEATURES)) {
    const what = `${name}, through ${node}`;
    const error = await assertRejects(() => use(kv), DkvError, "", what);
    assert(error.noEffect, `${what}: ${error.message}`);
    // A node of the last release doesn't know the call.
    const [code, text] = site.releaseOf(nodeId) === "old"
      ? ["MALFORMED", "does not implement the method"]
      : ["UPGRADE_REQUIRED", "dkv upgrade finalize"];
    assertEquals(error.code, code, `${what}: ${error.message}`);
    assertStringIncludes(error.message, text);
  }
  const { code, err } = await importClosedName(site, "refused");
  assert(code > 0, "An import has closed a name");
  assertStringIncludes(err, "dkv upgrade finalize");
  assertEquals(await kv.get("refused:key"), null);
  // A replica of the last release would stop at a creation that has a time.
  await kv.databases.create("young");
  await kv.databases.delete("young");
  await checkRules(kv, { release: "old", node });
}

/** Checks through one node that the rules of the new cluster version are in force. */
export async function checkNewRules(site: Site, nodeId: string): Promise<void> {
  await using kv = await site.connectTo(nodeId);
  for (const use of Object.values(FEATURES)) await use(kv);
  outputOfSuccess(await importClosedName(site, nodeId));
  await rejectsWith("TENANT_ERASED", kv.put(`${nodeId}/new`, ""));
  await checkCreationTime(site, kv);
  await checkRules(kv, { release: "new", node: nodeId });
}

/** Imports an export that has a key, and the name of an erased tenant. */
function importClosedName(site: Site, name: string) {
  const file = site.cluster.path(`${name}.jsonl`);
  const lines = [{ key: `${name}:key`, value: "" }, { closedTenant: name }];
  Deno.writeTextFileSync(
    file,
    lines.map((line) => `${JSON.stringify(line)}\n`).join(""),
  );
  return site.dkv("new", ["import", file, "--unverified"]);
}

/** The history of a shard begins with its database, and not with its first command. */
async function checkCreationTime(site: Site, root: Client): Promise<void> {
  await root.databases.create("young", { shards: 2 });
  const since = new Date((await root.status()).timeMs);
  {
    await using kv = await site.connect("new", { database: "young" });
    await kv.put("a/1", "");
    const until = await passedMoment(kv);
    const { deleted } = await new History(kv).revert({
      prefix: "",
      since,
      until,
    });
    assertEquals(deleted, 1);
  }
  await root.databases.delete("young");
}

/** An index of words from the last release gets the new words without a step by the user. */
async function checkSearch(kv: Client, release: Release): Promise<void> {
  const notes = kv.collection("note/", z.object({ text: z.string() }), {
    indexes: { text: { words: ["text"] } },
  });
  await notes.put("1", { text: "The Wi-Fi is down" });
  const count = (search: string) => notes.by("text").count({ search });
  assertEquals(await count("wi-fi"), 1);
  // The commit of a search and the mark of a check name their rules, which a replica of the last
  // release must not get.
  await kv.transaction(async (tx) => {
    const found = await notes.in(tx).by("text").count({ search: "wi-fi" });
    tx.put("notes/found", `${found}`);
  });
  const upgraded = kv.collection("note/", z.object({ text: z.string() }), {
    upgrades: [(old: object) => old],
    indexes: { text: { words: ["text"] } },
  });
  await upgraded.ready();
  assertEquals(await upgraded.by("text").count({ search: "wi-fi" }), 1);
  if (release === "old") return assertEquals(await count("wifi"), 0);
  await eventually("the new words", async () => await count("wifi") === 1);
}

/** Checks that each write ends as the rules of a release say. */
async function checkRules(
  kv: Client,
  { release, node }: { release: Release; node: string },
): Promise<void> {
  await checkSearch(kv, release);
  for (const [name, { write, outcomes }] of Object.entries(RULES)) {
    const outcome = await write(kv).then(
      () => "stored",
      (error) => error instanceof DkvError ? error.code : Promise.reject(error),
    );
    assertEquals(outcome, outcomes[release], `${name}, through ${node}`);
  }
}
