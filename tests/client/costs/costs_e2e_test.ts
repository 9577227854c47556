/**
 * A call costs what its answer costs. Each method that reads gives the same answer in a small
 * database and in one that is a hundred times larger, for the same requests, bytes and visits, and
 * for about as many pages of the key index.
 */

import { assert, assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { Flusher, smallLeaves } from "../../costs/flusher.ts";
import { ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs } from "../../harness/needs.ts";
import { growthOf, listedNameOf, READ_NO_PAGE } from "./key_index_use.ts";
import { Meter } from "./meter.ts";
import { type Read, READS } from "./reads.ts";
import { buildStage, SIZES, type Stage } from "./stage.ts";

const timeoutMs = 120_000;
/** The fields of answers that depend on the time, on chance, or on the number of earlier writes. */
const INCIDENTAL =
  /revision$|Revision$|Ms$|^(version|versionstamp|lease|cursor|token|since)$/;

async function answerOf(read: Read, stage: Stage): Promise<string> {
  const answer = await read.call(stage);
  const text = JSON.stringify(
    answer,
    (field, value) => INCIDENTAL.test(field) ? undefined : value,
  );
  assert(answer && text !== "[]", `The call has found nothing: ${text}`);
  return text;
}

needs(
  CLUSTER_NEEDS,
  "costs: a call costs what its answer costs",
  async (test) => {
    using meter = new Meter();
    using flusher = new Flusher();
    flusher.holdMerges();
    using _leaves = smallLeaves();
    await using cleanup = new AsyncDisposableStack();
    const start = async (size: number) => {
      const settings = { requestTimeoutMs: 60_000 };
      const { addresses } = cleanup.use(
        await TestCluster.start({ ...ONE_NODE, settings }),
      );
      const client = cleanup.use(await connect(addresses, { timeoutMs }));
      await client.databases.create("sharded", { shards: 2 });
      await client.databases.setShardsMax("sharded", 2);
      const sharded = cleanup.use(
        await connect(addresses, { database: "sharded", timeoutMs }),
      );
      return await buildStage({ client, sharded, flusher }, size);
    };
    const small = await start(SIZES.small),
      large = await start(SIZES.large);
    for (const read of READS) {
      await test.step(read.name, async () => {
        const { pages } = await meter.compare({
          ...growthOf(read),
          small: () => answerOf(read, small),
          large: () => answerOf(read, large),
        });
        assertEquals(
          pages === 0,
          [read.name, listedNameOf(read)].some((name) =>
            READ_NO_PAGE.includes(name)
          ),
          `The call has read ${pages} pages`,
        );
      });
    }
  },
);
