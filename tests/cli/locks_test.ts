/** The commands `lease`, `lock` and `elect`: what they hold, lose and exit with. */

import {
  assert,
  assertEquals,
  assertGreater,
  assertMatch,
  assertStringIncludes,
} from "@std/assert";
import {
  clusterTest,
  eventually,
  type TestCluster,
} from "../harness/cluster.ts";
import { endpoints, OutputReader, run, runOn, start } from "../harness/dkv.ts";
import { Proxy } from "../harness/proxy.ts";

clusterTest(
  "cli: lease, lock and elect",
  { nodes: 1 },
  async (cluster) => {
    await Promise.all([
      leases(cluster),
      renewals(cluster),
      locks(cluster),
      elections(cluster),
    ]);
  },
);

async function leases(cluster: TestCluster): Promise<void> {
  const on = (...args: string[]) => runOn(cluster, ...args);
  const granted = await on("lease", "grant", "60s", "--json");
  const { lease: id, ttlMs } = JSON.parse(granted.out);
  assertEquals([typeof id, ttlMs], ["string", 60_000]);
  const put = await on("put", "worker", "busy", "--lease", id, "--json");
  assertEquals([put.code, put.err], [0, ""]);

  const status = await on("lease", "ttl", id, "--keys", "--json");
  assertEquals([status.code, status.err], [0, ""]);
  const { remainingMs, ...rest } = JSON.parse(status.out);
  assertEquals(rest, {
    lease: id,
    grantedTtlMs: 60_000,
    keys: [{ key: "worker" }],
  });
  assert(0 < remainingMs && remainingMs <= 60_000, `${remainingMs} ms`);

  const keeping = start(["lease", "keep-alive", id], {
    env: endpoints(cluster),
  });
  const reader = new OutputReader(keeping.stdout);
  await reader.until(/expires in 60000 ms\n/);
  keeping.kill("SIGINT");
  assertEquals((await keeping.status).code, 0);
  await keeping.stderr.cancel();

  assertEquals((await on("lease", "revoke", id)).code, 0);
  const [value, ...gone] = await Promise.all([
    on("get", "worker"),
    on("lease", "revoke", id),
    on("lease", "ttl", id),
  ]);
  assertEquals(value.code, 1);
  for (const { code, out, err } of gone) {
    assertEquals([code, out], [1, ""]);
    assertStringIncludes(err, id);
  }
}

/** A renewal without a response must not delay the end of the command. */
async function renewals(cluster: TestCluster): Promise<void> {
  const [address = ""] = cluster.addresses;
  await using proxy = new Proxy(address);
  const id = (await runOn(cluster, "lease", "grant", "6s")).out.trim();
  const line = ["lease", "keep-alive", id, "--timeout", "30s"];
  const keeping = start([...line, "--endpoints", proxy.address]);
  const reader = new OutputReader(keeping.stdout);
  await reader.until(/expires in 6000 ms\n/);
  proxy.pause();
  // By then a renewal is overdue and waits for its response.
  await eventually(
    "the end of the lease",
    async () => (await runOn(cluster, "lease", "ttl", id)).code === 1,
  );
  const startMs = performance.now();
  keeping.kill("SIGINT");
  assertEquals((await keeping.status).code, 130);
  assert(performance.now() - startMs < 15_000, "it waited for the response");
  assertEquals(await new OutputReader(keeping.stderr).rest(), "");
  await reader.rest();
}

async function locks(cluster: TestCluster): Promise<void> {
  const env = endpoints(cluster);
  const on = (...args: string[]) => runOn(cluster, ...args);
  const script = 'echo "$DKV_LOCK_KEY $DKV_LOCK_TOKEN"; exit 7';
  const first = await on("lock", "jobs/a", "--", "sh", "-c", script);
  assertEquals([first.code, first.err], [7, ""]);
  const [key = "", token = ""] = first.out.trim().split(" ");
  assertMatch(key, /^jobs\/a\/[0-9a-f]{16}$/);
  // The lock was released: otherwise the next commands would wait for it.
  const absent = await on("lock", "jobs/a", "--", "no-such-command");
  assertEquals(absent.code, 127);
  assertEquals(absent.err, "dkv: no-such-command: command not found\n");
  const net = cluster.addresses;
  const narrow = await run(
    ["lock", "jobs/a", "--endpoints", net.join(","), "--", "true"],
    { permissions: "client", net },
  );
  assertEquals([narrow.code, narrow.out], [4, ""]);
  assertMatch(
    narrow.err,
    /^dkv: missing permission: .*--allow-run.*\n$/,
  );
  assertEquals((await on("list", "jobs/")).code, 1);

  const sleeper =
    'trap "echo terminated; exit" TERM; echo $DKV_LOCK_TOKEN; sleep 60 > /dev/null 2>&1 & wait';
  const holder = start(["lock", "jobs/a", "--", "sh", "-c", sleeper], {
    env,
  });
  const reader = new OutputReader(holder.stdout);
  await reader.until(/\d+\n/);
  assertGreater(Number(reader.text), Number(token));
  const second = await on("lock", "jobs/a", "--wait", "200ms", "--", "true");
  assertEquals([second.code, second.out], [1, ""]);
  assertStringIncludes(second.err, "jobs/a was not free within 200 ms");
  // A waiting command says who holds the lock. When it is terminated, it leaves the queue.
  const queue = async () =>
    (await on("list", "jobs/", "--keys-only")).out.trim().split("\n");
  const patient = start(["lock", "jobs/a", "--", "true"], { env });
  const notes = new OutputReader(patient.stderr);
  await notes.until(/\n/);
  const who = `[^ ]+, process ${holder.pid}`;
  const wanted = new RegExp(`^dkv: Waiting for jobs/a, held by ${who}\n$`);
  assertMatch(notes.text, wanted);
  assertEquals((await queue()).length, 2);
  patient.kill("SIGTERM");
  const { code, signal } = await patient.status;
  assertEquals([code, signal], [143, null]);
  assertMatch(await notes.rest(), wanted);
  await patient.stdout.cancel();
  assertEquals((await queue()).length, 1);
  const waiting = start(["lock", "jobs/a", "--", "echo", "mine"], { env });
  await eventually(
    "another one in the queue",
    async () => (await queue()).length > 1,
  );

  // The lock is lost when its key is deleted: the command is terminated.
  const queued = (await on("list", "jobs/", "--json")).out.trim().split("\n")
    .map((line) => JSON.parse(line))
    .sort((a, b) => a.createRevision - b.createRevision);
  assertEquals((await on("del", queued[0].key)).code, 0);
  await reader.until(/terminated\n/);
  assertEquals((await holder.status).code, 4);
  const why = await new OutputReader(holder.stderr).rest();
  assertMatch(why, /^dkv: Lost jobs\/a\/\w+: [^\n]*was deleted\n$/);
  const { stdout } = await waiting.output();
  assertEquals(new TextDecoder().decode(stdout), "mine\n");
}

async function elections(cluster: TestCluster): Promise<void> {
  const env = endpoints(cluster);
  const noLeader = await runOn(cluster, "elect", "team", "--leader");
  assertEquals([noLeader.code, noLeader.err], [
    1,
    "dkv: Election team has no leader\n",
  ]);
  const observing = start(["elect", "team", "--observe"], { env });
  const seen = new OutputReader(observing.stdout);
  await seen.until(/^-\n/);
  const ann = start(["elect", "team", "ann"], { env });
  await new OutputReader(ann.stdout).until(/team\/\w+\ttoken \d+\n/);
  await seen.until(/ann\n/);
  const bob = start(["elect", "team", "bob", "--json"], { env });
  const notes = new OutputReader(bob.stderr);
  await notes.until(/^dkv: Waiting for team, led by ann\n$/);
  assertEquals(
    (await runOn(cluster, "elect", "team", "--leader")).out,
    "ann",
  );
  ann.kill("SIGTERM");
  assertEquals((await ann.status).code, 0);
  await new OutputReader(bob.stdout).until(/"token":\d+/);
  await seen.until(/bob\n/);
  assert(!seen.text.includes("ann\nann"), seen.text);
  for (const child of [bob, observing]) {
    child.kill("SIGINT");
    assertEquals((await child.status).code, 0);
  }
  assertMatch(await notes.rest(), /^[^\n]*\n$/);
  for (const child of [ann, observing]) await child.stderr.cancel();
}
