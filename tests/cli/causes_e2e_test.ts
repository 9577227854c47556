/** The command line and the client library name the cause of each kind of outage. */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { connect, DkvError } from "../../client/client.ts";
import {
  clusterTest,
  eventually,
  eventuallyMatches,
  type TestCluster,
} from "../harness/cluster.ts";
import { endpoints, OutputReader, ROOT, runOn, start } from "../harness/dkv.ts";

clusterTest(
  "causes: a broken link, a stalled disk, lost shards and a lost majority",
  { proxied: true, program: `${ROOT}tests/harness/slow_disk_node.ts` },
  async (cluster) => {
    const prints = (line: string, expected: string | RegExp) =>
      eventuallyMatches(async () => {
        const { out, err } = await runOn(cluster, ...line.split(" "));
        return out + err;
      }, new RegExp(expected));
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    await breakLink(cluster);

    const [, other = ""] = await cluster.followers();
    const stall = `${cluster.dataDir(other)}/stalled`;
    Deno.writeTextFileSync(stall, "");
    await kv.put("a", "1");
    await prints("status", `^cannot lose.*${other} is not ready .*disk hangs`);
    const direct = `--endpoints ${cluster.address(other)}`;
    await prints(`get a --timeout 2s ${direct}`, /disk.* hangs/);
    // A read or a write that hangs blocks the process, which then looks frozen.
    cluster.freeze(other);
    await prints("status", `^cannot lose.*${other} is stalled .*disk`);
    await prints(`get a --timeout 2s ${direct}`, /stalled .*disk/);
    cluster.thaw(other);
    Deno.removeSync(stall);
    await prints("status", new RegExp(`^${other}: its disk has stalled`, "m"));

    // A long stall ends the node's connections, and the leader dials again only after a pause.
    await cluster.connected();
    await kv.databases.create("cache", { shards: 3, replicas: 1 });
    const waited = await runOn(cluster, "status", "--wait", "30s");
    assertEquals(waited.code, 0, waited.out);
    assertMatch(waited.out, /cache#\d has fewer than 3 replicas/);
    await cluster.kill("node3");
    await prints("database", /^cache: no majority for 1 of 3 shards.* node3$/m);
    await prints("database list cache", /^\d +none +node3 .*no majority/m);
    assertEquals((await runOn(cluster, "status", "--wait", "1ms")).code, 5);

    await cluster.kill("node2");
    await prints("member list", /^node1 .*no majority.*\nnode2 .*unreachable/m);
    for (const command of ["database", "user", "member remove node3"]) {
      const line = `${command} --timeout 1600ms`;
      await prints(line, /Only 1 of 3 nodes can be reached/);
    }
    // `dkv export` waits 30 seconds for a leader, so it must print the reason earlier.
    await using patient = start(["export"], { env: endpoints(cluster) });
    await new OutputReader(patient.stderr).until(/^waiting: node1 .*node2/);
    await patient.stdout.cancel();
    // The deadline may pass during any phase of the client's retries.
    const round = () =>
      Promise.all(
        [1520, 1560, 1600, 1700].flatMap((timeoutMs) =>
          [
            () => kv.databases.list({ timeoutMs }),
            () => kv.get("a", { timeoutMs }),
          ].map(async (call) => {
            const { code, message } = await assertRejects(call, DkvError);
            assertEquals(code, "NO_LEADER", message);
          })
        ),
      );
    // A node that stalls for a moment responds too late, but hardly twice.
    await round().catch(round);
  },
);

async function breakLink(cluster: TestCluster): Promise<void> {
  let leader = "";
  let follower = "";
  await eventually("dkv status names the broken link", async () => {
    // After an election on a busy machine, a link of the new leader must break instead.
    const current = await cluster.leader();
    if (current !== leader) {
      if (follower !== "") cluster.reconnect(follower);
      leader = current;
      follower = cluster.ids.find((id) => id !== current)!;
      await cluster.ready(follower);
      cluster.proxy(leader, follower).pause();
      cluster.proxy(follower, leader).pause();
    }
    const { out, err } = await runOn(cluster, "status");
    return new RegExp(
      `^cannot lose.*${follower} .*link to the leader ${leader}`,
    ).test(out + err);
  }, 60_000);
  // The follower may notice the broken link later than the leader.
  const reason = await eventuallyMatches(
    async () => (await cluster.page(follower, "/readyz")).text,
    new RegExp(`cannot reach ${leader}`),
  );
  assert(!reason.includes("election"), reason);
  cluster.reconnect(follower);
  await cluster.ready(follower);
}

clusterTest(
  "causes: the log of a request that ends during a stall blames the disk",
  { nodes: 1, program: `${ROOT}tests/harness/slow_disk_node.ts` },
  async (cluster) => {
    await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
    const stall = `${cluster.dataDir("node1")}/stalled`;
    Deno.writeTextFileSync(stall, "");
    await assertRejects(() => kv.put("a", "1", { timeoutMs: 4000 }), DkvError);
    const line = await eventually(
      "the put in the log",
      () => cluster.node("node1").lines.find((one) => /request=put/.test(one)),
    );
    Deno.removeSync(stall);
    const msOf = (name: string) => Number(line.match(`${name}=(\\d+)`)?.[1]);
    assert(msOf("diskMs") > msOf("replicationMs"), line);
  },
);
