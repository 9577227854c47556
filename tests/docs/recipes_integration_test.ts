/** The manual's recipes for what dkv won't have, under failures and races. */

import { assertEquals } from "@std/assert";
import { z } from "zod";
import { create } from "../client/helpers.ts";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { blocksOf } from "../harness/markdown.ts";
import { ROOT } from "../harness/needs.ts";

/** Runs the block of a page that has `text`, and returns its variable `result`. */
function run<Result>(
  { page, text, result = "undefined" }: {
    page: string;
    text: string;
    result?: string;
  },
  variables: Readonly<Record<string, unknown>>,
): Promise<Result> {
  const code = blocksOf(Deno.readTextFileSync(ROOT + page), "ts")
    .find((block) => block.includes(text))!
    .replaceAll(": string", "").replace(/.*(console\.log|shuts down).*/g, "");
  const body = `return (async () => { ${code}\nreturn ${result}; })()`;
  return new Function(...Object.keys(variables), body)(
    ...Object.values(variables),
  );
}

clusterTest(
  "recipes: a schedule gives each tenant one job, despite a retry and an erase",
  ONE_NODE,
  async (cluster) => {
    await using kv = await create(cluster, "billing", { shards: 2 });
    for (const tenant of "abcd") await kv.tenants.of(tenant).put("plan", "");
    let runs = 0;
    async function* list() {
      runs++;
      for await (const tenant of kv.tenants.list()) {
        if (tenant === "b") await kv.tenants.erase("b");
        if (tenant === "d" && runs === 1) throw new Error("An outage");
        yield tenant;
      }
    }
    const tenants = { list, queue: (name: string) => kv.tenants.queue(name) };
    await using _ = await run<AsyncDisposable>(
      {
        page: "docs/tenants.md",
        text: "monthly.schedule",
        result: "scheduler",
      },
      { kv: { tenants, queue: (name: string) => kv.queue(name) } },
    );
    await kv.queue("monthly").enqueue(""); // Stands for an occurrence.
    const jobsOf = async (tenant: string) =>
      (await kv.tenants.queue("bills").of(tenant).messages("ready").toArray())
        .length;
    await eventually(
      "the last tenant has its job",
      async () => await jobsOf("d") > 0,
    );
    assertEquals(
      [runs, await Promise.all([..."abcd"].map(jobsOf))],
      [2, [1, 0, 1, 1]],
    );
  },
);

clusterTest(
  "recipes: no like outlasts its article",
  ONE_NODE,
  async (cluster) => {
    await using kv = await create(cluster, "blog");
    const articles = kv.collection("article/");
    const likes = kv.collection(
      "like/",
      z.object({ reader: z.string(), article: z.string() }),
      { indexes: { article: {} } },
    );
    const page = "docs/modelling.md", variables = { blog: kv, articles, likes };
    for (let round = 0; round < 5; round++) {
      await articles.put("oslo", {});
      const addLike = await run<
        (reader: string, article: string) => Promise<void>
      >(
        { page, text: "const addLike", result: "addLike" },
        variables,
      );
      const like = async (reader: number) => {
        for (let n = 0; n < 3; n++) await addLike(`${reader}.${n}`, "oslo");
      };
      const liked = Promise.allSettled([1, 2, 3].map(like));
      await run({ page, text: 'delete({ equals: "oslo" })' }, variables);
      for (const outcome of await liked) {
        if (outcome.status === "rejected") {
          assertEquals(outcome.reason.message, "No such article");
        }
      }
      assertEquals(await likes.count(), 0);
    }
  },
);
