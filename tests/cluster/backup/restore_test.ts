import { assert, assertEquals } from "@std/assert";
import { setImmediate } from "node:timers/promises";
import { DkvError } from "../../../base/errors.ts";
import {
  type Backup,
  type BackupGroup,
  PAGE_BYTES,
} from "../../../cluster/backup/backup.ts";
import { restoreBackup } from "../../../cluster/backup/restore.ts";
import { UNLIMITED } from "../../../store/catalogue.ts";
import type { StepOf } from "../../../store/restore.ts";
import { placeBlocks } from "../../../store/restore_block.ts";

const GROUP: BackupGroup = {
  id: "g1",
  revision: 2,
  newestRevision: 2,
  keys: 1,
  blocks: null,
  async *versions() {
    const counters = { revision: 2, createRevision: 2, version: 1 };
    const value = new Uint8Array(1);
    yield [{ type: "put", key: "a", value, lease: 1n, ...counters }];
  },
  async *messages() {},
  async *leases() {
    yield [{ lease: 1n, ttlMs: 5000, remainingMs: 5000 }];
  },
};

/** Restores databases with the same contents, and passes their blocks to `load`. */
function restore(
  { names, group }: { names: string[]; group: BackupGroup },
  load: (step: StepOf<"load">) => unknown,
): Promise<void> {
  const settings = { isSharded: false, replicas: 3, quota: UNLIMITED };
  const backup: Backup = {
    clusterId: "c",
    wallTimeMs: 0,
    isAuthEnabled: false,
    users: [],
    warnings: [],
    databases: names.map((name) => ({ ...settings, name, groups: [group] })),
  };
  return restoreBackup(backup, {
    revision: 10,
    enablesAuthentication: false,
    onProgress() {},
    connect: () =>
      Promise.resolve({
        async [Symbol.asyncDispose]() {},
        async send(step) {
          if (step.type === "load" && !step.derivesEntries) await load(step);
          return { lacksEntries: false, keys: 0 };
        },
      }),
  });
}

Deno.test("backup/restore: no lease begins to run while keys of any database are still loading", async () => {
  const loaded: string[] = [];
  await restore(
    { names: ["default", "orders"], group: GROUP },
    ({ leases }) => loaded.push(leases.length > 0 ? "leases" : "keys"),
  );
  assertEquals(loaded, ["keys", "keys", "leases", "leases"]);
});

Deno.test("backup/restore: blocks are full, and an overtaken one repeats only the blocks in flight", async () => {
  const keys = Array.from({ length: 120 }, (_, n) => `k${n}`);
  const value = new Uint8Array(PAGE_BYTES / 4 - 100);
  const counters = { revision: 2, createRevision: 2, version: 1, lease: 0n };
  const group: BackupGroup = {
    ...GROUP,
    async *versions() {
      for (let at = 0; at < keys.length; at += 5) {
        const page = keys.slice(at, at + 5);
        yield page.map((key) => ({ type: "put", key, value, ...counters }));
      }
    },
    async *leases() {},
  };
  const loaded: string[][] = [];
  let calls = 0;
  await restore({ names: ["default"], group }, async ({ block, value }) => {
    if (++calls === 2) await setImmediate();
    await setImmediate();
    if (block > loaded.length) throw new DkvError("SEQUENCE_STALE", "Early");
    const keys: string[] = loaded[block] = [];
    placeBlocks(value, {
      position: 1,
      visit: ({ key }) => keys.push(`${key}`),
    }).toArray();
  });
  assertEquals(loaded.flat(), keys);
  assertEquals(loaded.length, keys.length / 4);
  assert(calls > loaded.length && calls <= loaded.length + 4, `${calls} calls`);
});
