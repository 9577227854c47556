import { assert, assertEquals, assertRejects } from "@std/assert";
import { setImmediate } from "node:timers/promises";
import { DkvError } from "../../../base/errors.ts";
import {
  type Backup,
  type BackupGroup,
  PAGE_BYTES,
} from "../../../cluster/backup/backup.ts";
import {
  onlyDatabase,
  restoreBackup,
} from "../../../cluster/backup/restore.ts";
import { UNLIMITED } from "../../../store/catalogue/catalogue.ts";
import type { StepOf } from "../../../store/restore/restore.ts";
import { placeBlocks } from "../../../store/restore/restore_block.ts";
import { emptyStore } from "../../store/fake_rows.ts";
import { applyEntry, put } from "../../store/requests.ts";
import { restoreInto } from "./replica.ts";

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

/** A backup of databases with the same contents. */
function backupOf(names: string[], group: BackupGroup): Backup {
  const settings = { isSharded: false, replicas: 3, quota: UNLIMITED };
  return {
    clusterId: "c",
    wallTimeMs: 0,
    isAuthEnabled: false,
    users: [],
    warnings: [],
    databases: names.map((name) => ({ ...settings, name, groups: [group] })),
  };
}

/** Restores databases with the same contents, and passes their blocks to `load`. */
function restore(
  { names, group }: { names: string[]; group: BackupGroup },
  load: (step: StepOf<"load">) => unknown,
): Promise<unknown> {
  return restoreBackup(backupOf(names, group), {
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

Deno.test("backup/restore: another name must not move unchecked records into an index", async () => {
  const { store, rows } = emptyStore();
  const prefix = "denokv/default/";
  const index = { prefix, name: "n", fields: ["n"], unique: true };
  applyEntry(store, [
    { type: "createIndexes", indexes: [index] },
    put("denokv/orders/a", '{"n":1}'),
    put("denokv/orders/b", '{"n":1}'),
  ]);
  const whole = backupOf(["orders"], {
    ...GROUP,
    async *versions() {
      yield rows.scanVersions(1, Infinity)
        .map(({ position }) => rows.readVersion(position));
    },
    async *leases() {},
  });
  const database = whole.databases[0]!;
  const renamed = onlyDatabase(whole, { database, as: "default" });
  const target = emptyStore().store;
  await assertRejects(
    () => restoreInto(target, renamed),
    DkvError,
    "its own name",
  );
});
