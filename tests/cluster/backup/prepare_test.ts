import { assertEquals, assertStrictEquals } from "@std/assert";
import type { BackupGroup } from "../../../cluster/backup/backup.ts";
import { versionsIn } from "../../../cluster/backup/chain.ts";
import { preparedBlocks } from "../../../cluster/backup/prepare.ts";
import {
  Block,
  blockOf,
  blocksOf,
} from "../../../cluster/disk/version_block.ts";
import { BOOKKEEPING } from "../../../proto/formats/bookkeeping.ts";
import type { VersionRow } from "../../../store/rows.ts";

const ROWS = Array.from({ length: 60 }, (_, at): VersionRow => ({
  type: "put",
  key: `k${at}`,
  value: new Uint8Array(100).fill(at),
  position: at + 1,
  revision: at + 2,
  createRevision: at + 2,
  version: 1,
  lease: 0n,
}));
const FULL = blocksOf(ROWS).map((columns) => new Block(columns, "test"));

async function prepared(
  page: readonly Block[],
  { isStored = true, dropped = [] as string[] } = {},
) {
  async function* blocks() {
    yield page;
  }
  const group: BackupGroup = {
    id: "g1",
    revision: 61,
    newestRevision: 61,
    keys: ROWS.length,
    blocks: isStored ? blocks : null,
    versions: () => versionsIn(blocks()),
    async *messages() {},
    async *leases() {},
  };
  return (await Array.fromAsync(
    preparedBlocks(group, (name) => dropped.push(name)),
  )).flat();
}

Deno.test("backup/prepare: full blocks keep their bytes, and are counted", async () => {
  const blocks = await prepared(FULL);
  FULL.forEach(({ meta }, at) => assertStrictEquals(blocks[at]!.meta, meta));
  assertEquals(
    blocks.map(({ versions }) => versions),
    FULL.map((block) => block.versions().length),
  );
});

Deno.test("backup/prepare: small blocks and the versions of other stores become full blocks", async () => {
  const small = ROWS.map((row) =>
    new Block(blockOf(row.position, [row]), "test")
  );
  const full = await prepared(FULL);
  assertEquals(await prepared(small), full);
  assertEquals(await prepared(small, { isStored: false }), full);
});

Deno.test("backup/prepare: the cursors of named migrations are dropped and reported", async () => {
  const key = `${BOOKKEEPING}mfare/\0"cents"`;
  const rows = [...ROWS, { ...ROWS[0]!, key, position: 61, revision: 62 }];
  const page = blocksOf(rows).map((columns) => new Block(columns, "test"));
  for (const isStored of [true, false]) {
    const dropped: string[] = [];
    assertEquals(
      await prepared(page, { isStored, dropped }),
      await prepared(FULL),
    );
    assertEquals(dropped, ['"cents"']);
  }
});
