/**
 * Damaged files are refused before anything changes. `deno task torture files` damages many more.
 */

import { assert, assertEquals, assertRejects, assertThrows } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { DkvError } from "../../../base/errors.ts";
import { openDenoKvFile } from "../../../cluster/backup/denokv_file.ts";
import { openBackup } from "../../../cluster/backup/open.ts";
import { rowsOf } from "../../../cluster/backup/sqlite_file.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../../harness/needs.ts";
import { programTest } from "../../harness/programs.ts";
import { SEED } from "../../harness/seed.ts";
import { fuzzFiles, type Sample } from "./damage.ts";
import {
  denoKvSamples,
  dkvSamples,
  etcdSamples,
  readDenoKv,
} from "./samples.ts";

const UNSANITIZED = { sanitizeOps: false, sanitizeResources: false };

/**
 * Without checksums, only the way of failing is certain: `fuzzFiles` throws at a crash or a late
 * error.
 */
async function fuzzAll(samples: readonly Sample[]): Promise<void> {
  for (const sample of samples) {
    // Reading a node's directory takes twenty times as long as reading a file.
    const count = sample.kind.endsWith("node") ? 5 : 25;
    const counts = await fuzzFiles(sample, { seed: SEED, count });
    for (const [damage, { different }] of Object.entries(counts)) {
      assert(
        different === 0 || !sample.hasChecksums,
        `${sample.kind}, ${damage}, SEED=${SEED}`,
      );
    }
  }
}

async function assertRefused(read: () => Promise<unknown>, what: string) {
  const { code } = await assertRejects(read, DkvError, undefined, what);
  assertEquals(code, "BACKUP_INVALID", what);
}

needs(
  CLUSTER_NEEDS,
  "damage: backups, exports and directories of nodes",
  async () => {
    await using dir = await tempDir();
    await fuzzAll(await dkvSamples(dir.path));
  },
  UNSANITIZED,
);

needs(
  CLUSTER_NEEDS,
  "damage: files of Deno KV, also with older tables",
  async () => {
    await using dir = await tempDir();
    const samples = await denoKvSamples(dir.path);
    await fuzzAll(samples);
    const [single = "", logged = "", log = ""] = samples.flatMap(({ paths }) =>
      paths
    );
    const copy = `${dir.path}/copy.db`;
    const changed = (statements: string) => {
      Deno.copyFileSync(single, copy);
      using db = new DatabaseSync(copy);
      db.exec(statements);
    };
    for (
      const change of [
        "version = 1 << 50",
        "v_encoding = 9",
        "v = substr(v, 2)",
        "k = unhex(hex(k) || '99')",
      ]
    ) {
      changed(
        `UPDATE kv SET ${change} WHERE version = (SELECT min(version) FROM kv)`,
      );
      await assertRefused(() => readDenoKv(copy), change);
    }
    const bytes = Deno.readFileSync(single);
    const leaf = bytes.findLastIndex((byte, at) =>
      at % 4096 === 0 && byte === 0x0a
    );
    Deno.writeFileSync(copy, bytes.fill(0, leaf, leaf + 512));
    await assertRefused(() => readDenoKv(copy), "a zeroed sector");

    const lasting = "UPDATE kv SET expiration_ms = -1; DELETE FROM queue;";
    changed(lasting);
    const expected = await readDenoKv(copy);
    const second =
      `${lasting} DROP INDEX kv_expiration_ms_idx; ALTER TABLE kv DROP expiration_ms;
    ALTER TABLE kv DROP seq; ALTER TABLE data_version DROP seq; UPDATE migration_state SET version = 2;`;
    const first =
      `${second} DROP TABLE queue; DROP TABLE queue_running; UPDATE migration_state SET version = 1`;
    for (const statements of [second, first]) {
      changed(statements);
      assertEquals(await readDenoKv(copy), expected);
    }

    // SQLite itself would return the state before the damaged frame.
    const frames = Deno.readFileSync(log);
    frames[frames.length >> 1]! ^= 1;
    Deno.writeFileSync(log, frames);
    await assertRefused(() => readDenoKv(logged), "a damaged log");
    await using scratch = await tempDir();
    await openDenoKvFile(logged, { scratch: scratch.path, isUnverified: true });
  },
);

programTest(
  ["etcd", "etcdctl"],
  "damage: files of etcd; member/snap/db only on request",
  async () => {
    await using dir = await tempDir();
    const [snapshot, bare] = await etcdSamples(dir.path);
    await assertRefused(() => openBackup(bare!.paths[0]!), "no checksum");
    const { data, notes } = await bare!.read();
    assertEquals([data, notes.length], [(await snapshot!.read()).data, 1]);
    await fuzzAll([snapshot!, bare!]);
  },
);

Deno.test("damage: an error of SQLite doesn't look like the end of the rows", () => {
  using db = new DatabaseSync(":memory:");
  const numbers = (expression: string) =>
    rowsOf<{ n: number }>(
      db,
      `WITH RECURSIVE t(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM t LIMIT 1000) SELECT ${expression} AS n FROM t`,
    ).map(({ n }) => n).toArray();
  assertEquals(numbers("n"), Array.from({ length: 1000 }, (_, at) => at + 1));
  assertThrows(() => numbers("iif(n < 700, n, json('{'))"), Error, "JSON");
});
