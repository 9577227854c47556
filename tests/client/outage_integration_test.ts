/** Programs that start before the cluster, or outlive its certificates. */

import {
  assert,
  assertEquals,
  assertRejects,
  assertStringIncludes,
} from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import { KeyvDkv } from "../../client/adapters/keyv.ts";
import { type Client, connect } from "../../client/client.ts";
import { openKv } from "../../client/denokv/kv.ts";
import { clusterTest, eventually, ONE_NODE } from "../harness/cluster.ts";
import { endpoints, OutputReader, runHere, start } from "../harness/dkv.ts";
import { create, rejectsWith } from "./helpers.ts";

const timeoutMs = 20_000;

clusterTest(
  "outage: lazy clients and adapters start before the cluster",
  ONE_NODE,
  async (cluster) => {
    const { addresses } = cluster;
    await (await create(cluster, "events", { shards: 2 })).close();
    await cluster.stop("node1");
    const lazy = { lazy: true, timeoutMs };
    const events = { ...lazy, database: "events" };
    await using kv = await connect(addresses, lazy);
    await using sharded = await connect(addresses, { ...events, shards: 2 });
    await using unaware = await connect(addresses, events);
    await using deno = await openKv(addresses, { ...lazy, name: "default" });
    await rejectsWith("UNREACHABLE", kv.put("a", "0", { timeoutMs: 50 }));
    const signal = AbortSignal.timeout(1);
    await assertRejects(() => kv.count({ signal }), DOMException);
    await using hasty = await connect(addresses, { ...lazy, timeoutMs: 100 });
    const calls = Array.from({ length: 10 }, () => [
      hasty.update("a", () => "0").catch(({ code }) => code),
      hasty.put("a", "0").catch(() => {}),
    ]);
    const codes = await Promise.all(calls.map(([update]) => update));
    // Each update reports the outage, not its wait for the other updates.
    assertEquals(codes, Array(10).fill("UNREACHABLE"));
    // After a failure, a mirror pauses before it tries again. Closing ends that pause, too.
    const opening = rejectsWith("CANCELLED", hasty.mirror("", { timeoutMs }));
    await rejectsWith("DEADLINE_EXCEEDED", hasty.mirror(""));
    await Promise.all([opening, hasty.close()]);
    const client = connect(addresses, {
      ...events,
      lazy: false,
      timeoutMs: 300,
    });
    const cache = new KeyvDkv({ client });
    const error = await rejectsWith("UNREACHABLE", client);
    await rejectsWith("UNREACHABLE", cache.get("a"));

    const writes = [
      kv.put("a", "1"),
      sharded.put("a", "1"),
      deno.set(["a"], 1),
    ];
    await cluster.restart("node1");
    await Promise.all(writes);
    await rejectsWith("DATABASE_INVALID", unaware.put("a", "2"));
    await using wrong = await connect(addresses, { ...events, shards: 5 });
    const { message } = await rejectsWith("DATABASE_INVALID", wrong.get("a"));
    assertStringIncludes(message, "events has 2 shards, not 5");
    await eventually("the adapter works", () => cache.set("a", "1"));
    await using _adapters: Client = await Reflect.get(error, "connectAgain")();
    assertEquals(await sharded.count(), 2);

    await using rival = await connect(addresses, { timeoutMs });
    const disturb = async () => (await rival.put("json/a", "0"), 1);
    const update = kv.collection("json/").update("a", disturb, {
      timeoutMs: 1000,
    });
    // The deadline may pass between two attempts, or during the write of an attempt.
    const { code } = await assertRejects(() => update, DkvError);
    assert(["DEADLINE_EXCEEDED", "OUTCOME_UNKNOWN"].includes(code), code);
  },
);

clusterTest(
  "outage: a client and dkv backup --follow outlive the CA",
  { ...ONE_NODE, secure: true },
  async (cluster) => {
    const admin = cluster.path("data/certs/admin");
    const files =
      `ca=${admin}/ca.crt&cert=${admin}/client.crt&key=${admin}/client.key`;
    await using kv = await connect(`dkvs://${cluster.addresses}?${files}`, {
      timeoutMs,
    });
    await kv.put("a", "1");
    await cluster.stop("node1");
    await using follower = start(
      [
        "backup",
        cluster.path("archive"),
        "--follow",
        "--timeout",
        "2s",
        "--certs",
        admin,
      ],
      { env: endpoints(cluster) },
    );
    const log = new OutputReader(follower.stderr);
    await log.until(/waiting for the cluster/);
    for (const step of [["renew", "--ca"], ["renew"], ["drop-old-ca"]]) {
      const folder = ["--certs", cluster.path("data/certs")];
      const { code, err } = await runHere(["certs", ...step, ...folder]);
      assertEquals(code, 0, err);
    }
    await cluster.restart("node1");
    assertEquals((await kv.get("a"))?.text(), "1");
    await log.until(/following/);
  },
);
