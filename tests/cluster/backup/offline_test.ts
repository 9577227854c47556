import { assertEquals } from "@std/assert";
import { crc32 } from "node:zlib";
import { offlineBackup } from "../../../cluster/backup/offline.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import { saveBackup } from "../../../cluster/backup/save.ts";
import { connect } from "../../../client/client.ts";
import { clusterTest } from "../../harness/cluster.ts";
import { createKinds } from "../../harness/kinds.ts";
import { savedKeys } from "./contents.ts";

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
    await using kv = await connect([cluster.address("node1")]);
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
