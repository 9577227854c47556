import { assertEquals, assertLess } from "@std/assert";
import { connect } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { requestsOf } from "../../client/key_reader.ts";
import { INDEXES_SCAN } from "../../proto/generated/kvstore_client.ts";
import { clusterTest, ONE_NODE } from "../harness/cluster.ts";
import { smallerLimits } from "../harness/limits.ts";

clusterTest(
  "late reads: end with a cursor, and clients go on from there",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const { revision: since } = await kv.put("first", "");
    const numbers = Array.from({ length: 600 }, (_, n) => n);
    await Promise.all(
      numbers.map((n) => kv.put(`note/${n}`, `{"n":${n % 100}}`)),
    );
    const { revision: until } = await kv.put("last", "");

    using _ = smallerLimits({ scanMsMax: 0 });
    const request = {
      reverse: false,
      cursor: "",
      conditions: [],
      limit: 0,
      ignored: [],
      revision: 0,
      allowStale: false,
    };
    const { scanned } = await requestsOf(kv).ownerOf("first").call(
      INDEXES_SCAN,
      request,
      {},
    );
    assertLess(scanned, numbers.length);
    assertEquals(await kv.collection("note/").count({ where: { n: 7 } }), 6);
    const reverted = await new History(kv).revert({
      prefix: "note/",
      since,
      until,
    });
    assertEquals(reverted.deleted, numbers.length);
  },
);
