/**
 * What the new cluster version changes, as a program sees it. The next release replaces these
 * checks with checks of its own version.
 *
 * @module
 */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { z } from "zod";
import { DkvError } from "../../../base/errors.ts";
import type { Client } from "../../../client/client.ts";
import { History } from "../../../client/history.ts";
import { eventually } from "../../harness/cluster.ts";
import type { Site } from "./site.ts";

/** With five voters in these zones, the loss of `east` stops the cluster. */
export const ZONES = ["east", "east", "east", "north", "west"];

const LONG_KEY = "long/".padEnd(100_000, "k");
const Score = z.object({ points: z.number() });
const POINTS = [1, 2, 3];

/** Each of these must be refused until the upgrade is final, and checks its result after that. */
const FEATURES: Record<string, (kv: Client) => Promise<void>> = {
  async "a descending index"(kv) {
    const indexes = { best: { fields: ["-points"] } } as const;
    const scores = kv.collection("score/", Score, { indexes });
    const records = await scores.by("best").list().toArray();
    assertEquals(records.map(({ value }) => value.points), [3, 2, 1]);
  },
  async "a list with the bounds gt and lte"(kv) {
    const range = { gt: 1, lte: 3 };
    const records = await scoresOf(kv).by("points").list({ range }).toArray();
    assertEquals(records.map(({ value }) => value.points), [2, 3]);
  },
  async "a count with the bound lte"(kv) {
    const range = { lte: 2 };
    assertEquals(await scoresOf(kv).by("points").count({ range }), 2);
  },
  // A delete goes through the log, so the replicas of both releases must refuse it alike.
  async "a delete with the bound gt"(kv) {
    await scoresOf(kv).put("4", { points: 4 });
    try {
      await scoresOf(kv).by("points").delete({ range: { gt: 3 } });
      assertEquals(await scoresOf(kv).by("points").count(), POINTS.length);
    } finally {
      await scoresOf(kv).delete("4");
    }
  },
  async "another number of replicas"(kv) {
    await kv.databases.setReplicas("orders", 5);
    const { databases } = await kv.databases.list();
    assertEquals(databases.find(({ name }) => name === "orders")?.replicas, 5);
  },
};

/** Writes the data of the checks, with the client of the last release. */
export async function prepareFeatures(site: Site): Promise<void> {
  await using kv = await site.connect("old");
  await kv.put(LONG_KEY, "long");
  for (const points of POINTS) await scoresOf(kv).put(`${points}`, { points });
  await Promise.all(
    ["before", "after"].map((name) => loseListeners(site, name)),
  );
}

/**
 * Checks how many jobs that have lost two listeners run at once: one before `finalize`, and both
 * after it. That completes the jobs, so each of the two checks has its own queue.
 */
export async function checkSuspectJobs(
  site: Site,
  when: "before" | "after",
): Promise<void> {
  await using kv = await site.connect("new");
  const queue = kv.queue(when);
  const counted = Promise.withResolvers<void>();
  const listener = await queue.listen(() => counted.promise, {
    concurrency: 2,
  });
  const running = await eventually(
    "a job runs",
    async () => (await queue.status()).running || undefined,
  ).finally(counted.resolve);
  await listener.stop();
  assertEquals(running, when === "before" ? 1 : 2, `Jobs ${when} finalize`);
}

/** Checks through one node that the rules of the last release are still in force. */
export async function checkOldRules(site: Site, nodeId: string): Promise<void> {
  await using kv = await site.connectTo(nodeId);
  const node = `${nodeId} with the ${site.releaseOf(nodeId)} release`;
  for (const [name, use] of Object.entries(FEATURES)) {
    const what = `${name}, through ${node}`;
    const error = await assertRejects(() => use(kv), DkvError, "", what);
    assertEquals(error.code, "UPGRADE_REQUIRED", `${what}: ${error.message}`);
    assert(error.message.includes("dkv upgrade finalize"), error.message);
  }
  await kv.put(LONG_KEY, "long");
  assertEquals(await conflictsOfRecreatedKey(kv), 0);
  assertEquals((await voterZones(site)).toSorted(), ZONES);
}

/** Checks through one node that the rules of the new cluster version are in force. */
export async function checkNewRules(site: Site, nodeId: string): Promise<void> {
  await using kv = await site.connectTo(nodeId);
  for (const use of Object.values(FEATURES)) await use(kv);
  const error = await assertRejects(() => kv.put(LONG_KEY, "other"), DkvError);
  assertEquals(error.code, "KEY_TOO_LARGE");
  assertEquals((await kv.get(LONG_KEY))?.text(), "long");
  assertEquals(await conflictsOfRecreatedKey(kv), 1);
  await eventually(
    "one voter in each zone",
    async () => `${(await voterZones(site)).toSorted()}` === "east,north,west",
  );
}

/** Enqueues two jobs, and twice closes a client whose listener runs both. */
async function loseListeners(site: Site, name: string): Promise<void> {
  await using kv = await site.connect("old");
  const queue = kv.queue(name);
  for (const text of ["first", "second"]) await queue.enqueue(text);
  for (let losses = 0; losses < 2; losses++) {
    await using worker = await site.connect("old");
    let started = 0;
    const neverEnd = () => new Promise<void>(() => started++);
    await worker.queue(name).listen(neverEnd, { concurrency: 2 });
    await eventually("both jobs run", () => started === 2);
  }
  await eventually(
    "both jobs wait",
    async () => (await queue.status()).ready === 2,
  );
}

function scoresOf(kv: Client) {
  return kv.collection("score/", Score, { indexes: { points: {} } });
}

/** Deletes a key, creates it again, and asks for the deleted keys back. */
async function conflictsOfRecreatedKey(kv: Client): Promise<number> {
  const { revision } = await kv.put("again/key", "first");
  await kv.delete("again/key");
  await kv.put("again/key", "second");
  const keys = { prefix: "again/", since: revision, deletedOnly: true };
  return (await new History(kv).revert(keys)).conflicts;
}

async function voterZones({ cluster }: Site): Promise<string[]> {
  const { members } = await cluster.status(await cluster.leader());
  return members.filter(({ suffrage }) => suffrage === "voter")
    .map(({ nodeId }) => ZONES[cluster.ids.indexOf(nodeId)]!);
}
