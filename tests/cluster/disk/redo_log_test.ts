import { assertEquals } from "@std/assert";
import { DatabaseSync } from "node:sqlite";
import { RedoLog } from "../../../cluster/disk/redo_log.ts";

Deno.test("redo log: restores blobs of any size after a rollback, also from reused memory", () => {
  using db = new DatabaseSync(":memory:");
  db.exec("CREATE TABLE row (size INTEGER, data BLOB NOT NULL)");
  const rows = () => db.prepare("SELECT size, hex(data) FROM row").all();
  const redo = new RedoLog();
  const insert = redo.recording(db.prepare("INSERT INTO row VALUES (?, ?)"));
  for (const sizes of [[0, 32_767, 1, 0, 70_000, 5], [3, 65_533, 32_768]]) {
    db.exec("BEGIN");
    for (const size of sizes) {
      const blob = new Uint8Array(size).map((_, at) => (size + at) % 251);
      insert.run(size, blob);
      blob.fill(0);
    }
    const written = rows();
    db.exec("ROLLBACK");
    redo.replay();
    assertEquals(rows(), written);
    redo.clear();
  }
});
