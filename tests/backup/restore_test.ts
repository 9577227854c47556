import { assertEquals } from "@std/assert";
import type { Backup, BackupGroup } from "../../cluster/backup/backup.ts";
import { restoreBackup } from "../../cluster/backup/restore.ts";
import { UNLIMITED } from "../../store/catalogue.ts";

const GROUP: BackupGroup = {
  id: "g1",
  revision: 2,
  newestRevision: 2,
  keys: 1,
  wallTimeMs: 0,
  async *versions() {
    const counters = { revision: 2, createRevision: 2, version: 1 };
    const value = new Uint8Array(1);
    yield [{ type: "put", key: "a", value, lease: 1n, ...counters }];
  },
  async *leases() {
    yield [{ lease: 1n, ttlMs: 5000, remainingMs: 5000 }];
  },
};

Deno.test("backup/restore: no lease begins to run while keys of any database are still loading", async () => {
  const settings = { isSharded: false, replicas: 3, quota: UNLIMITED };
  const backup: Backup = {
    clusterId: "c",
    wallTimeMs: 0,
    isAuthEnabled: false,
    users: [],
    warnings: [],
    databases: ["default", "orders"].map((name) => ({
      ...settings,
      name,
      groups: [GROUP],
    })),
  };
  const loaded: string[] = [];
  await restoreBackup(backup, {
    revision: 10,
    enablesAuthentication: false,
    onProgress() {},
    connect: () =>
      Promise.resolve({
        async [Symbol.asyncDispose]() {},
        send(step) {
          if (step.type === "load") {
            loaded.push(step.leases.length > 0 ? "leases" : "keys");
          }
          return Promise.resolve();
        },
      }),
  });
  assertEquals(loaded, ["keys", "keys", "leases", "leases"]);
});
