import { assertEquals, assertGreater, assertLess } from "@std/assert";
import { connect } from "../../client/client.ts";
import { History } from "../../client/history.ts";
import { requestsOf } from "../../client/key_reader.ts";
import { LowLevel } from "../../client/low_level.ts";
import { INDEXES_SCAN } from "../../proto/generated/kvstore_client.ts";
import { ReadService } from "../../service/read_service.ts";
import { observe } from "../costs/counters.ts";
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

clusterTest(
  "late reads: a count of records with arrays comes in parts, unless its timeout is fixed",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const index = { prefix: "note/", name: "tags" }, notes = 1000;
    await kv.indexes.create(index);
    await Promise.all(Array.from(
      { length: notes },
      (_, n) => kv.put(`note/${n}`, `{"tags":[${n % 7},${7 + n % 11}]}`),
    ));

    using _ = smallerLimits({ indexCountMsMax: 0 });
    let requests = 0;
    const note = () => void requests++;
    using _piped = observe(ReadService.prototype, "queryIndexAfterWait", note);
    using _single = observe(ReadService.prototype, "queryIndex", note);
    const { indexes } = new LowLevel(kv);
    const requestsFor = async (options: object) => {
      requests = 0;
      assertEquals(await indexes.count(index, options), notes);
      return requests;
    };
    assertGreater(await requestsFor({}), 2);
    assertGreater(await requestsFor({ allowStale: true }), 2);
    assertEquals(await requestsFor({ timeoutMs: 60_000 }), 1);
  },
);
