/** Debian's Patroni manages two PostgreSQL servers through the gateway of three nodes. */

import { assert, assertEquals } from "@std/assert";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { eventually, TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, needs, ROOT } from "../../harness/needs.ts";
import { run } from "../../harness/programs.ts";
import { outputOf } from "../../harness/outcome.ts";

const SCRIPT = `${ROOT}tests/service/etcd/patroni.sh`;
/** For `initdb`, a base backup or a failover. */
const STEP_MS = 60_000;

/** A PostgreSQL server with its Patroni. */
class Member implements AsyncDisposable {
  readonly patroni: Subprocess;
  readonly #directory: string;
  readonly #address: string;

  constructor(name: string, cluster: TestCluster) {
    const [address = "", api] = freeAddresses(2);
    this.#address = address;
    this.#directory = cluster.path(name);
    const config = {
      scope: "shop",
      name,
      // It finds the other nodes in the member list.
      etcd3: { hosts: cluster.address("node1") },
      restapi: { listen: api, connect_address: api },
      watchdog: { mode: "off" },
      bootstrap: {
        dcs: { ttl: 12, loop_wait: 1, retry_timeout: 5 },
        initdb: [{ auth: "trust" }],
      },
      postgresql: {
        listen: address,
        connect_address: address,
        data_dir: this.#directory,
        pgpass: `${this.#directory}.pgpass`,
        basebackup: ["no-sync", { checkpoint: "fast" }],
        authentication: {
          superuser: { username: "postgres" },
          replication: { username: "replicator", password: "secret" },
        },
        // With mmap, a killed server leaves its dynamic shared memory in its own directory.
        parameters: {
          unix_socket_directories: "",
          dynamic_shared_memory_type: "mmap",
        },
      },
    };
    const path = `${this.#directory}.yml`;
    Deno.writeTextFileSync(path, JSON.stringify(config));
    this.patroni = new Subprocess("bash", { args: [SCRIPT, "patroni", path] });
  }

  /** Runs SQL, and returns its rows as lines. */
  async query(sql: string): Promise<string> {
    const url = `postgresql://postgres@${this.#address}`;
    const args = [SCRIPT, "psql", url, "-XAtqc", sql];
    return (await outputOf(args, { command: "bash" })).trim();
  }

  async waitFor(sql: string, rows: string): Promise<void> {
    const hasRows = async () => await this.query(sql) === rows;
    await eventually(`${sql} returns ${rows}`, hasRows, STEP_MS);
  }

  /** Kills both without a shutdown, so the leader key stays until its lease expires. */
  async kill(): Promise<void> {
    if (this.patroni.exit !== null) return;
    this.patroni.kill("SIGKILL");
    const stop = ["stop", "--mode=immediate", "-D", this.#directory];
    await run("bash", [SCRIPT, "pg_ctl", ...stop]);
    await this.patroni.exited;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.kill();
  }
}

needs(
  CLUSTER_NEEDS,
  "patroni: the replica takes over after the primary and dkv's leader are killed",
  async (t) => {
    const { code, stderr } = await run("bash", [
      SCRIPT,
      "patroni",
      "--version",
    ]);
    if (code !== 0) {
      const name = `needs Debian's Patroni: ${stderr.trim()}`;
      return void await t.step({ name, ignore: true, fn() {} });
    }
    await using cluster = await TestCluster.start();
    await using first = new Member("first", cluster);
    await first.patroni.waitForLine("the leader with the lock", STEP_MS);
    await using second = new Member("second", cluster);
    await second.patroni.waitForLine("following a leader", STEP_MS);
    await first.query("CREATE TABLE orders AS SELECT 1 AS id");
    await second.waitFor("SELECT id FROM orders", "1");
    for (const { patroni } of [first, second]) {
      const problem = /(ERROR|WARNING).*(etcd|watch|DCS|server)/i;
      assert(!problem.test(patroni.output), patroni.output);
    }

    // The worst case: the leader is also the node that the replica is connected to.
    const [, address] = [...second.patroni.output
      .matchAll(/Selected new etcd server http:\/\/(\S+)/g)].at(-1)!;
    const nodeId = cluster.ids.find((id) => cluster.address(id) === address);
    assert(nodeId !== undefined);
    await eventually(
      `${nodeId} leads`,
      () => cluster.call(nodeId, "Cluster.TransferLeadership", { nodeId }),
    );
    await Promise.all([first.kill(), cluster.kill(nodeId)]);

    await second.patroni.waitForLine("promoted self to leader", STEP_MS);
    await second.waitFor("SELECT pg_is_in_recovery()", "f");
    await second.query("INSERT INTO orders VALUES (2)");
    assertEquals(
      await second.query("SELECT id FROM orders ORDER BY id"),
      "1\n2",
    );
  },
);
