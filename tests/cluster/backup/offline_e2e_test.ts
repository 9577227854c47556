import { assertEquals, assertMatch, assertRejects } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { crc32 } from "node:zlib";
import { encode } from "../../../base/encoding/protobuf.ts";
import { offlineBackup } from "../../../cluster/backup/offline.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import { saveBackup } from "../../../cluster/backup/save.ts";
import { connect } from "../../../client/client.ts";
import {
  type RestoreStep,
  writeRestoreStep,
} from "../../../proto/generated/entry.ts";
import { KEY_VALUE_METHODS } from "../../../proto/generated/kvstore_client.ts";
import { UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import {
  clusterTest,
  eventually,
  ONE_NODE,
  type TestCluster,
} from "../../harness/cluster.ts";
import { createDatabase, createKinds } from "../../harness/kinds.ts";
import { rawCalls } from "../../harness/raw_calls.ts";
import { ownedValues, savedKeys } from "./contents.ts";
import { readingOf } from "./damage.ts";
import { runHere } from "../../harness/dkv.ts";

const PATIENT = { timeoutMs: 30_000 };

clusterTest(
  "backup/offline: reads the files and the journal of a killed node",
  { nodes: 1 },
  async (cluster) => {
    const databases = await createKinds(cluster);
    for (const signal of ["SIGTERM", "SIGKILL"] as const) {
      for (const database of databases) {
        await using kv = await database.connect();
        await kv.put(signal, signal);
        await kv.queue("jobs").enqueue("work", { id: signal });
      }
      await cluster.kill("node1", signal);
      if (signal === "SIGTERM") await cluster.restart("node1");
    }
    const [data, path] = [cluster.dataDir("node1"), cluster.path("file")];
    for (const { name } of Deno.readDirSync(data)) {
      Deno.utimeSync(`${data}/${name}`, 1e9, 1e9);
    }
    await saveBackup(offlineBackup([data], cluster.path(".")), { path });
    const { warnings, wallTimeMs, databases: saved } = await openBackup(path);
    assertEquals([warnings, wallTimeMs], [[], 1e12]);
    for (const { name, groups } of saved) {
      const pages = await Promise.all(
        groups.map((group) => Array.fromAsync(group.messages())),
      );
      const ids = pages.flat(2).map(({ head }) => head?.id);
      assertEquals(ids, ["SIGTERM", "SIGKILL"], name);
    }
    const keys = await savedKeys(path);
    for (const { name } of databases) {
      for (const key of ["SIGTERM", "SIGKILL"]) {
        assertEquals(parseInt(keys[name]![key]!), crc32(key), name);
      }
    }
    Deno.removeSync(`${data}/identity.json`);
    const second = cluster.path("without-identity");
    await saveBackup(offlineBackup([data], cluster.path(".")), {
      path: second,
    });
    assertEquals(await savedKeys(second), keys);
  },
);

clusterTest(
  "backup/offline: an older copy of a directory doesn't prove that nothing is missing",
  { inProcess: true },
  async (cluster) => {
    const [copy, path] = [cluster.path("copy"), cluster.path("file")];
    await cluster.stop("node2");
    await cluster.copyData("node2", copy);
    await cluster.restart("node2");
    await cluster.stop("node3");
    await using kv = await cluster.connectTo("node1");
    for (const key of "abc") await kv.put(key, "");
    await kv.close();
    for (const id of ["node1", "node2"]) await cluster.stop(id);
    const warningsWith = async (second: string) => {
      const directories = [cluster.dataDir("node1"), second];
      const bytes = offlineBackup(directories, cluster.path("."));
      return (await saveBackup(bytes, { path })).warnings.length;
    };
    assertEquals(await warningsWith(cluster.dataDir("node2")), 0);
    assertEquals(await warningsWith(copy), 1);
  },
);

/** Restores an empty database `events` with one shard. Runs `meanwhile` while that shard loads. */
async function restoreEvents(
  { addresses }: TestCluster,
  { meanwhile }: { meanwhile: () => Promise<void> },
): Promise<void> {
  const send = async (database: string, step: RestoreStep) => {
    await using kv = await connect(addresses, { ...PATIENT, database });
    const request = { step: encode(writeRestoreStep, step) };
    await rawCalls(kv).call(KEY_VALUE_METHODS.Restore, request, {
      write: true,
    });
  };
  const events = {
    name: "events",
    isSharded: true,
    replicas: 1,
    shards: [{ hosts: [] }],
    quota: UNLIMITED,
  };
  const id = "restore";
  const commit = {
    type: "commit",
    id,
    users: [],
    secret: "",
    quota: null,
  } as const;
  await send("default", { type: "begin", id, databases: [events] });
  await send("events#0", { type: "begin", id, revision: 1000, databases: [] });
  await meanwhile();
  await send("events#0", { ...commit, blocks: 0, databases: [] });
  await send("default", { ...commit, databases: ["events"] });
}

clusterTest(
  "backup/offline: a new shard without a file gets its keys from an older shard that has them",
  { ...ONE_NODE, settings: { tickMs: 10 } },
  async (cluster) => {
    const keys = Array.from({ length: 40 }, (_, at) => `${at}/key`);
    const allWith = (value: string) =>
      Object.fromEntries(keys.map((key) => [key, value]));
    const writeAll = async (value: string) => {
      await using kv = await connect(cluster.addresses, {
        ...PATIENT,
        database: "events",
      });
      await Promise.all(keys.map((key) => kv.put(key, value)));
    };
    await using admin = await connect(cluster.addresses, PATIENT);
    const data = cluster.dataDir("node1");
    const [restoring, old] = [cluster.path("restoring"), cluster.path("old")];
    const copyTo = async (directory: string) => {
      await cluster.stop("node1");
      await cluster.copyData("node1", directory);
      await cluster.restart("node1");
    };
    await restoreEvents(cluster, { meanwhile: () => copyTo(restoring) });
    await writeAll("old");
    await copyTo(old);
    await writeAll("new");
    // The group g1 splits off g2, and g2 splits off g3.
    for (const shard of [0, 1]) {
      await admin.databases.split("events", { shard });
    }
    await eventually("each key is in one shard only", async () => {
      const shards = await Promise.all(
        [0, 1, 2].map((shard) =>
          cluster.status("node1", { database: `events#${shard}` })
        ),
      );
      return shards.reduce((sum, { keys }) => sum + keys, 0) === keys.length;
    });
    await admin.close();
    await cluster.stop("node1");
    for (const group of ["g2", "g3"]) Deno.removeSync(`${data}/${group}.db`);
    const save = async (...directories: string[]) => {
      const path = `${Deno.makeTempDirSync({ dir: cluster.path(".") })}/file`;
      const bytes = offlineBackup(directories, cluster.path("."));
      const { missing } = await saveBackup(bytes, { path });
      return { ...await openBackup(path), missing };
    };

    // The only copy of g1 has deleted the keys of both new shards.
    const lostWith = async (...directories: string[]) =>
      (await save(...directories)).missing.map(({ name }) => name);
    assertEquals(await lostWith(data), ["events#1", "events#2"]);
    // A copy from the middle of the restore has deleted nothing, but never had all keys.
    assertEquals(await lostWith(data, restoring), ["events#1", "events#2"]);

    // The newest copy of g1 has deleted them, but a copy from before both splits hasn't.
    const mixed = await save(data, old);
    const values = await ownedValues(mixed.databases[1]!);
    assertEquals(
      [mixed.missing, Object.keys(values).length],
      [[], keys.length],
    );
    assertEquals(new Set(Object.values(values)), new Set(["old", "new"]));
    assertMatch(mixed.warnings.join(), /events#2 may lack writes after /);

    // The file of g1 is from before the splits, and its log goes on to the deletes. A replica is in
    // that state while it waits at a split for the space to make the new shard.
    Deno.copyFileSync(`${old}/g1.db`, `${data}/g1.db`);
    const stalled = await save(old, data);
    assertEquals(stalled.missing, []);
    assertEquals(await ownedValues(stalled.databases[1]!), allWith("new"));
  },
);

/** Runs SQL on all replicas in a data directory. */
function changeReplicas(directory: string, sql: string): void {
  for (const { name } of Deno.readDirSync(directory)) {
    if (!name.endsWith(".db")) continue;
    using db = new DatabaseSync(`${directory}/${name}`);
    db.exec(sql);
  }
}

clusterTest(
  "backup/offline: the rows and the journal suffice without any key index",
  { nodes: 1, settings: { tickMs: 10 } },
  async (cluster) => {
    const [data, old] = [cluster.dataDir("node1"), cluster.path("old")];
    const database = await createDatabase(cluster, {
      name: "events",
      shards: 1,
    });
    await using kv = await database.connect();
    // The log of a new shard doesn't begin with the first entry, so it can't replace the file.
    await kv.databases.split("events", { shard: 0 });
    const tenants = [..."abcdefgh"];
    for (const tenant of tenants) {
      await kv.indexes.create({
        prefix: `${tenant}/user/`,
        name: "mail",
        unique: true,
      });
      await kv.put(`${tenant}/user/1`, '{"mail":"first"}');
      await kv.put(`${tenant}/session`, "", { ttlMs: 600_000 });
      await kv.expire(`${tenant}/session`, 900_000);
      await kv.queue(tenant).enqueue("work");
    }
    await cluster.stop("node1");
    await cluster.copyData("node1", old);
    await cluster.restart("node1");
    for (const tenant of tenants) {
      await assertRejects(
        () => kv.put(`${tenant}/user/2`, '{"mail":"first"}'),
        Error,
        "unique",
      );
      await kv.put(`${tenant}/user/1`, '{"mail":"second"}');
    }
    await kv.close();
    await cluster.kill("node1", "SIGKILL");
    const path = cluster.path("file");
    const save = async (...directories: string[]) => {
      const { code } = await runHere([
        "backup",
        path,
        "--data",
        ...directories,
      ]);
      return { code, ...await readingOf(await openBackup(path)) };
    };
    const intact = await save(data);
    changeReplicas(data, "DELETE FROM page");
    const rescued = await save(data);
    assertEquals([rescued.code, rescued.data], [0, intact.data]);
    assertMatch(rescued.notes.join(), /events#1 come from the rows/);
    assertEquals((await save(old, data)).data, intact.data);

    changeReplicas(data, "DELETE FROM timeline");
    const { code, notes } = await save(data);
    assertEquals(code, 4);
    assertMatch(notes.join(), /may lack renewals of TTLs/);
    assertEquals((await runHere(["backup", "--verify", path])).code, 4);

    changeReplicas(old, "DELETE FROM event");
    assertEquals((await save(old)).code, 4);
  },
);
