/** The commands `lease`, `lock` and `elect`: what they hold, lose and exit with. */

import { assert, assertEquals, assertGreater, assertMatch } from "@std/assert";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { Proxy } from "../../harness/proxy.ts";
import { CommandLine } from "../command_line.ts";

clusterTest("cli: lease, lock and elect", ONE_NODE, async (cluster) => {
  const dkv = new CommandLine(cluster);
  const address = cluster.address("node1");
  await Promise.all([
    leases(dkv),
    renewals(dkv, address),
    locks(dkv, address),
    elections(dkv),
  ]);
});

async function leases(dkv: CommandLine): Promise<void> {
  const [{ lease, ttlMs }] = await dkv.json("lease grant 60s");
  assertEquals([typeof lease, ttlMs], ["string", 60_000]);
  await dkv.prints(`put worker busy --lease ${lease}`);
  const [{ remainingMs, ...rest }] = await dkv.json(
    `lease ttl ${lease} --keys`,
  );
  assertEquals(rest, { lease, grantedTtlMs: ttlMs, keys: [{ key: "worker" }] });
  assert(0 < remainingMs && remainingMs <= ttlMs, `${remainingMs} ms`);
  const keeping = dkv.start(`lease keep-alive ${lease}`);
  await keeping.out.until(/expires in 60000 ms\n/);
  assertEquals((await keeping.end("SIGINT")).code, 0);
  await dkv.prints(`lease revoke ${lease}`);
  await dkv.exits("get worker", 1, /not found/);
  await dkv.exits(`lease revoke ${lease}`, 1, new RegExp(lease));
  await dkv.exits(`lease ttl ${lease}`, 1, new RegExp(lease));
}

/** A renewal without a response must not delay the end of the command. */
async function renewals(dkv: CommandLine, address: string): Promise<void> {
  await using proxy = new Proxy(address);
  const [{ lease }] = await dkv.json("lease grant 6s");
  const options = `--timeout 30s --endpoints ${proxy.address}`;
  const keeping = dkv.start(`lease keep-alive ${lease} ${options}`);
  const renewed = keeping.out.until(/expires in 6000 ms\n/).then(() => true);
  // Without these renewals, the lease could end before a busy machine has started the process.
  await eventually("the first renewal of the process", async () => {
    await dkv.prints(`lease keep-alive ${lease} --once`);
    return await Promise.race([renewed, false]);
  });
  proxy.pause();
  // By then a renewal is overdue and waits for its response.
  await eventually(
    "the end of the lease",
    async () => (await dkv.run(`lease ttl ${lease}`)).code === 1,
  );
  const startMs = performance.now();
  const { code, err } = await keeping.end("SIGINT");
  assertEquals([code, err], [130, ""]);
  assert(performance.now() - startMs < 15_000, "it waited for the response");
}

async function locks(dkv: CommandLine, address: string): Promise<void> {
  // The process of the test may not run these programs.
  const own = dkv.with({ inProcess: false });
  const script = "echo $DKV_LOCK_TOKEN; exit 7";
  const first = await own.run(`lock jobs/a -- sh -c '${script}'`);
  assertEquals([first.code, first.err], [7, ""]);
  // The lock was released: otherwise the next commands would wait for it.
  await own.exits("lock jobs/a -- nil", 127, "dkv: nil: command not found\n");
  await own.with({ permissions: "client", net: [address] }).exits(
    `lock jobs/a --endpoints ${address} -- true`,
    4,
    /^dkv: missing permission: .*--allow-run.*\n$/,
  );
  await dkv.exits("locks jobs/", 1, /./);

  const sleeper =
    'trap "echo terminated; exit" TERM; echo $DKV_LOCK_TOKEN; sleep 60 > /dev/null 2>&1 & wait';
  const holder = dkv.start(`lock jobs/a -- sh -c '${sleeper}'`);
  await holder.out.until(/\d+\n/);
  assertGreater(Number(holder.out.text), Number(first.out));
  const [held] = await dkv.json("locks jobs/");
  await dkv.exits("lock jobs/a --wait 200ms", 1, /not acquired within 200 ms/);
  // A waiting command says who holds the lock. When it is terminated, it leaves the queue.
  const queued = async () => (await dkv.json("locks jobs/")).length;
  const patient = dkv.start("lock jobs/a -- true");
  await patient.err.until(/\n/);
  assertEquals(await queued(), 2);
  const { code, err } = await patient.end("SIGTERM");
  assertEquals([code, await queued()], [143, 1]);
  const who = `[^ ]+, process ${holder.pid}`;
  assertMatch(err, new RegExp(`^dkv: Waiting for jobs/a, held by ${who}\n$`));
  assertMatch(String(held.holder), new RegExp(`^${who}$`));

  // The lock is lost when its lease is revoked: the command is terminated.
  const next = dkv.start("lock jobs/a -- echo mine");
  await eventually("a waiter in the queue", async () => await queued() > 1);
  await dkv.prints(`lease revoke ${held.lease}`);
  const lost = await holder.end();
  assertEquals(lost.code, 4);
  assertMatch(lost.out, /terminated\n/);
  assertMatch(lost.err, /^dkv: Lost jobs\/a: [^\n]*lease[^\n]*\n$/);
  assertEquals((await next.end()).out, "mine\n");
}

async function elections(dkv: CommandLine): Promise<void> {
  const noLeader = "dkv: Election team has no leader\n";
  await dkv.exits("elect team --leader", 1, noLeader);
  const observer = dkv.start("elect team --observe");
  await observer.out.until(/^-\n/);
  const ann = dkv.start("elect team ann");
  await ann.out.until(/team\ttoken \d+\n/);
  await observer.out.until(/ann\n/);
  const bob = dkv.start("elect team bob --json");
  await bob.err.until(/\n/);
  await dkv.prints("elect team --leader", "ann");
  assertEquals((await ann.end("SIGTERM")).code, 0);
  await bob.out.until(/"token":\d+/);
  await observer.out.until(/bob\n/);
  assert(!observer.out.text.includes("ann\nann"), observer.out.text);
  const { code, err } = await bob.end("SIGINT");
  assertEquals([code, err], [0, "dkv: Waiting for team, led by ann\n"]);
  assertEquals((await observer.end("SIGINT")).code, 0);
}
