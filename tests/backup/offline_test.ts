import { assertEquals } from "@std/assert";
import { crc32 } from "node:zlib";
import { offlineBackup } from "../../cluster/backup/offline.ts";
import { openBackup } from "../../cluster/backup/open.ts";
import { saveBackup } from "../../cluster/backup/save.ts";
import { connect } from "../../client/client.ts";
import { clusterTest } from "../harness/cluster.ts";
import { KINDS } from "../harness/kinds.ts";
import { needs, tempDir } from "../harness/needs.ts";
import { unpack } from "../versions/fixture.ts";
import { savedKeys } from "./contents.ts";

needs(
  ["read", "write"],
  "backup/offline: reads the files and the journal of a killed node of 0.1.0",
  async () => {
    await using dir = await tempDir();
    const [data, path] = [`${dir.path}/data`, `${dir.path}/file`];
    unpack("0.1.0", data);
    for (const { name } of Deno.readDirSync(data)) {
      Deno.utimeSync(`${data}/${name}`, 1e9, 1e9);
    }
    await saveBackup(offlineBackup([data], dir.path), { path });
    const { users, warnings, wallTimeMs } = await openBackup(path);
    assertEquals([warnings, wallTimeMs], [[], 1e12]);
    assertEquals(users.map(({ name }) => name).sort(), [
      "ann",
      "app",
      "reader",
      "root",
    ]);
    const keys = await savedKeys(path);
    for (const { name } of KINDS) {
      assertEquals(parseInt(keys[name]!["d/1"]!), crc32("SIGKILL"), name);
    }
  },
);

clusterTest(
  "backup/offline: an older copy of a directory doesn't prove that nothing is missing",
  {},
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
