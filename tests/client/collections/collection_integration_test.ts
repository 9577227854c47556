/** Collections whose asynchronous schema takes long. */

import { assertEquals, assertRejects } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { connect } from "../../../client/client.ts";
import type { StandardSchema } from "../../../client/collections/standard_schema.ts";
import { clusterTest, ONE_NODE } from "../../harness/cluster.ts";
import { rejectsWith } from "../helpers.ts";

interface Seat {
  readonly row: number;
}

clusterTest(
  "collection: a slow schema neither outlasts a read's timeout, nor keeps a closing client open for calls",
  ONE_NODE,
  async (cluster) => {
    const checked = Promise.withResolvers<void>();
    const schema: StandardSchema<Seat> = {
      "~standard": {
        validate: (value) =>
          checked.promise.then(() => ({ value: value as Seat })),
      },
    };
    await using other = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const plain = kv.collection("plain/", schema);
    const indexed = kv.collection("indexed/", schema, { indexes: { row: {} } });
    await kv.put("plain/old", '{"row":0}');
    const limits = { timeoutMs: 300 };
    await Promise.all([
      rejectsWith("DEADLINE_EXCEEDED", plain.get("old", limits)),
      rejectsWith("DEADLINE_EXCEEDED", plain.page(limits)),
    ]);

    const writes = Promise.all([
      plain.put("a", { row: 1 }),
      indexed.put("a", { row: 2 }),
      kv.append("plain/a", " "),
    ]);
    const closed = kv.close();
    await Promise.all([
      rejectsWith("CANCELLED", kv.put("new", "1")),
      rejectsWith("CANCELLED", kv.put("plain/a", "1")),
      rejectsWith("CANCELLED", plain.put("b", { row: 3 })),
      rejectsWith("CANCELLED", kv.count()),
    ]);
    checked.resolve();
    await Promise.all([writes, closed]);
    const entries = await other.getMany(["plain/a", "indexed/a", "new"]);
    assertEquals(entries.map((entry) => entry?.text()), [
      '{"row":1} ',
      '{"row":2}',
      undefined,
    ]);
  },
);

clusterTest(
  "collection: the calls that wait behind a slow schema are bounded in bytes",
  ONE_NODE,
  async (cluster) => {
    const checked = Promise.withResolvers<void>();
    await using kv = await connect(cluster.addresses, { timeoutMs: 60_000 });
    const notes = kv.collection<string>("notes/", {
      "~standard": {
        validate(value) {
          const result = { value: value as string };
          return value === "slow" ? checked.promise.then(() => result) : result;
        },
      },
    });
    const text = "x".repeat(4 * 1024 * 1024);
    const writes = [
      () => kv.put("notes/a", text, { signal }),
      () => notes.put("a", text, { signal }),
    ];
    const giveUp = new AbortController(), { signal } = giveUp;
    const first = notes.put("a", "slow");
    const waiting = Array.from(
      { length: LIMITS.clientWaitingBytesMax / text.length },
      (_, at) => assertRejects(writes[at % 2]!, DOMException),
    );
    for (const write of writes) await rejectsWith("OVERLOADED", write());

    giveUp.abort();
    checked.resolve();
    await Promise.all([first, ...waiting]);
    await notes.put("a", "slow");
    await notes.put("a", text);
  },
);
