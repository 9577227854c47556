/** Real nodes with a damaged or too new file of one replica. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { existsSync } from "node:fs";
import { DatabaseSync } from "node:sqlite";
import { crc32 } from "node:zlib";
import { connect } from "../../../client/client.ts";
import { CommandLine } from "../../cli/command_line.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import {
  createDatabase,
  createKinds,
  type TestDatabase,
} from "../../harness/kinds.ts";

const KEYS = Array.from({ length: 100 }, (_, at) => `key${at}`);
const MARK = "0123456789";

async function fill(database: TestDatabase, value: string): Promise<void> {
  await using kv = await database.connect();
  await Promise.all(KEYS.map((key) => kv.put(key, value)));
}

async function assertValues(
  database: TestDatabase,
  { value, address }: { value: string; address: string },
): Promise<void> {
  await using kv = await database.connect({ addresses: [address] });
  for (const key of KEYS) assert((await kv.get(key))?.text() === value, key);
}

/**
 * Changes the values in the last pages, in place. Only a read of one, or of the whole file,
 * notices.
 */
function flipValue(path: string): void {
  const bytes = Deno.readFileSync(path);
  const text = new TextDecoder("latin1").decode(bytes);
  const found = [...text.matchAll(new RegExp(MARK, "g"))].slice(-2000);
  assert(found.length > 0, `${path} has no value`);
  using file = Deno.openSync(path, { write: true });
  for (const { index } of found) {
    file.seekSync(index, Deno.SeekMode.Start);
    file.writeSync(Uint8Array.of(0));
  }
}

function checksums(directory: string): Record<string, number> {
  return Object.fromEntries(
    [...Deno.readDirSync(directory)].map((
      { name },
    ) => [name, crc32(Deno.readFileSync(`${directory}/${name}`))]),
  );
}

function replicaIds(cluster: TestCluster): Record<string, string> {
  return JSON.parse(
    Deno.readTextFileSync(`${cluster.dataDir("node1")}/groups.json`),
  );
}

/** Waits until node1 has new replicas of these groups, which vote. */
async function replaced(
  cluster: TestCluster,
  { before, parts }: {
    before: Record<string, string>;
    parts: readonly string[];
  },
): Promise<void> {
  for (const [at, database] of parts.entries()) {
    const group = `g${at + 1}`;
    await eventually(`a new replica of ${database}`, async () => {
      if ((replicaIds(cluster)[group] ?? before[group]) === before[group]) {
        return false;
      }
      return (await cluster.status("node1", { database })).keys > 0;
    }, 60_000);
  }
  await eventually(
    "node1 is ready",
    async () => (await cluster.status("node1")).notReady === "",
  );
}

const DAMAGES: readonly ((path: string) => void)[] = [
  flipValue,
  (path) => Deno.writeFileSync(path, new Uint8Array(16_384).fill(7)),
  (path) => Deno.truncateSync(path, 20_000),
  (path) => Deno.truncateSync(path, 0),
  (path) => Deno.removeSync(path),
];

clusterTest(
  "damage: replicas that are damaged at startup are copied again, and the others go on",
  { inProcess: true },
  async (cluster) => {
    // A worker verifies the large file.
    const large = await createDatabase(cluster, { name: "large" });
    const small = await createDatabase(cluster, {
      name: "small",
      shards: DAMAGES.length + 1,
    });
    await fill(large, MARK.repeat(3000));
    await fill(small, MARK);
    const parts = [...large.parts, ...small.parts];
    for (const part of parts) await cluster.agreed(part);
    await cluster.stop("node1");
    const before = replicaIds(cluster);
    const directory = cluster.dataDir("node1");
    [flipValue, ...DAMAGES].forEach((damage, at) =>
      damage(`${directory}/g${at + 1}.db`)
    );
    await cluster.restart("node1");
    await replaced(cluster, { before, parts: parts.slice(0, -1) });
    const intact = `g${parts.length}`;
    assertEquals(replicaIds(cluster)[intact], before[intact]);
    assert(Deno.statSync(`${directory}/g1.db.damaged`).size > 0);
    await cluster.stop("node2");
    const address = cluster.address("node1");
    await assertValues(large, { value: MARK.repeat(3000), address });
    await assertValues(small, { value: MARK, address });
  },
);

clusterTest(
  "damage: a read that finds it gets the right value from another replica",
  { inProcess: true },
  async (cluster) => {
    const database = await createDatabase(cluster, { name: "plain" });
    const value = MARK.repeat(5000); // More than SQLite caches.
    await fill(database, value);
    await cluster.agreed("plain");
    await cluster.stop("node1");
    await cluster.restart("node1");
    const address = cluster.address("node1");
    await assertValues(database, { value, address });
    const before = replicaIds(cluster);
    flipValue(`${cluster.dataDir("node1")}/g1.db`);
    await assertValues(database, { value, address });
    await replaced(cluster, { before, parts: database.parts });
  },
);

clusterTest(
  "damage: a verification finds what nobody reads, and repairs it once there is a majority",
  { inProcess: true },
  async (cluster) => {
    const dkv = new CommandLine(cluster);
    const database = await createDatabase(cluster, { name: "plain" });
    await fill(database, MARK);
    await cluster.agreed("plain");
    await cluster.stop("node1");
    await cluster.restart("node1");
    // Otherwise, the verification of the start could find the damage.
    await eventually(
      "node1 has verified its files",
      async () => (await cluster.status("node1")).verifiedAtMs > 0,
    );
    await cluster.ready("node1");
    // SQLite now has all pages in its cache.
    const address = cluster.address("node1");
    await assertValues(database, { value: MARK, address });
    const before = replicaIds(cluster);
    const directory = cluster.dataDir("node1");
    flipValue(`${directory}/g1.db`);
    await cluster.stop("node3");
    const askedMs = Date.now();
    await dkv.exits("verify node9", 4, /node9/);
    await dkv.prints("verify node1", "node1 verifies its files\n");
    await eventually(
      "the pass ends",
      async () => (await cluster.status("node1")).verifiedAtMs >= askedMs,
      60_000,
    );
    await cluster.logLine("node1", "The file stays in use");
    await dkv.prints(
      "status",
      /node1: damaged, .*: g1\.db/,
    );
    assertEquals(await cluster.metric("node1", "dkv_damaged_files"), 1);
    await assertValues(database, { value: MARK, address });
    await cluster.restart("node3");
    await replaced(cluster, { before, parts: database.parts });

    flipValue(`${directory}/default.db-log.1`);
    await dkv.prints("verify", /^(node\d verifies its files\n){3}$/);
    await eventually(
      "node1 stops",
      () => !cluster.running().includes("node1"),
      60_000,
    );
    await cluster.logLine(
      "node1",
      "of its journal fails its checksum. This node will not",
    );
  },
);

clusterTest(
  "damage: a damaged snapshot is never installed, and its sender stops",
  { settings: { catchUpEntries: 10 }, inProcess: true },
  async (cluster) => {
    {
      await using kv = await connect(cluster.addresses);
      for (const key of KEYS) await kv.put(key, MARK);
    }
    await cluster.agreed();
    // A node that stops copies SQLite's log into the file.
    for (const id of cluster.ids) await cluster.stop(id);
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    const [wiped, ...others] = ["node3", "node1", "node2"] as const;
    for (const id of others) {
      await eventually(
        `${id} has dropped its first entries`,
        async () => (await cluster.status(id)).firstIndex > KEYS.length / 2,
      );
    }
    await cluster.stop(wiped);
    Deno.removeSync(cluster.dataDir(wiped), { recursive: true });
    // Either may lead by the time that the snapshot is due.
    for (const id of others) flipValue(`${cluster.dataDir(id)}/default.db`);
    await cluster.restart(wiped);
    await cluster.logLine(wiped, "The snapshot is unusable");
    const sender = await eventually(
      "the sender stops",
      () => others.find((id) => !cluster.running().includes(id)),
    );
    await cluster.logLine(sender, "default.db is damaged");
    assertEquals((await cluster.status(wiped)).keys, 0);
  },
);

clusterTest(
  "damage: a follower gets the snapshot of a database from the intact replica, and the damaged one is replaced",
  { settings: { catchUpEntries: 10 }, inProcess: true },
  async (cluster) => {
    const database = await createDatabase(cluster, { name: "plain" });
    await fill(database, MARK.repeat(100));
    await cluster.agreed("plain");
    for (const id of cluster.ids) await cluster.stop(id);
    await Promise.all(cluster.ids.map((id) => cluster.restart(id)));
    await cluster.agreed("plain");
    const statusOf = (id: string) => cluster.status(id, { database: "plain" });
    const { lastIndex } = await statusOf("node3");
    await cluster.stop("node3");
    await using kv = await database.connect();
    await eventually("the entries that node3 lacks are dropped", async () => {
      await kv.put("later", "value");
      const others = await Promise.all(["node1", "node2"].map(statusOf));
      return others.every(({ firstIndex }) => firstIndex > lastIndex + 10);
    });
    const leader = await database.leaderOf("later");
    flipValue(`${cluster.dataDir(leader)}/g1.db`);
    await cluster.restart("node3");
    await eventually(
      "node3 has the later key",
      async () => (await statusOf("node3")).keys > KEYS.length,
      60_000,
    );
    const hasLogged = (text: string) =>
      cluster.linesOf("node3").some((line) => line.includes(text));
    // After an election on a busy machine, the intact replica may have sent the first snapshot.
    if (hasLogged("The snapshot is unusable")) {
      await eventually(
        "the damaged file is set aside",
        () => existsSync(`${cluster.dataDir(leader)}/g1.db.damaged`),
        60_000,
      );
    }
    // A node verifies its files when it starts.
    await cluster.stop("node3");
    await cluster.restart("node3");
    for (const address of cluster.addresses) {
      await assertValues(database, { value: MARK.repeat(100), address });
    }
    assert(!hasLogged("g1.db is damaged"));
    assertEquals(cluster.running(), [...cluster.ids]);
  },
);

clusterTest(
  "damage: the only copy stays in place, and works again once it is repaired",
  ONE_NODE,
  async (cluster) => {
    const only = await createDatabase(cluster, { name: "only", replicas: 1 });
    const other = await createDatabase(cluster, { name: "other", replicas: 1 });
    await fill(only, MARK);
    await cluster.stop("node1");
    const path = `${cluster.dataDir("node1")}/g1.db`;
    const intact = Deno.readFileSync(path);
    flipValue(path);
    await cluster.restart("node1");
    await cluster.logLine("node1", "g1.db is damaged");
    await fill(other, MARK);
    await cluster.stop("node1");
    Deno.writeFileSync(path, intact, { create: false });
    await cluster.restart("node1");
    await assertValues(only, {
      value: MARK,
      address: cluster.address("node1"),
    });
  },
);

clusterTest(
  "damage: a newer format of any file stops the start, and changes nothing",
  ONE_NODE,
  async (cluster) => {
    const databases = await createKinds(cluster);
    for (const database of databases) await fill(database, MARK);
    await cluster.stop("node1");
    const directory = cluster.dataDir("node1");
    for (const name of ["default.db", "g1.db", "g4.db"]) {
      const path = `${directory}/${name}`;
      const intact = Deno.readFileSync(path);
      {
        using db = new DatabaseSync(path);
        db.exec("PRAGMA user_version=99");
      }
      const before = checksums(directory);
      await assertRejects(
        () => cluster.restart("node1"),
        Error,
        `${name} has format 99`,
      );
      assertEquals(checksums(directory), before);
      Deno.writeFileSync(path, intact);
    }
    await cluster.restart("node1");
    for (const database of databases) {
      await assertValues(database, {
        value: MARK,
        address: cluster.address("node1"),
      });
    }
  },
);

clusterTest(
  "damage: replicas that are newer than the file with the catalogue are kept",
  ONE_NODE,
  async (cluster) => {
    await fill(await createDatabase(cluster, { name: "default" }), MARK);
    await cluster.stop("node1");
    const path = `${cluster.dataDir("node1")}/default.db`;
    const older = Deno.readFileSync(path);
    await cluster.restart("node1");
    const database = await createDatabase(cluster, {
      name: "plain",
      replicas: 1,
    });
    await fill(database, MARK);
    await cluster.stop("node1");
    Deno.writeFileSync(path, older);
    await cluster.restart("node1");
    await assertValues(database, {
      value: MARK,
      address: cluster.address("node1"),
    });
  },
);
