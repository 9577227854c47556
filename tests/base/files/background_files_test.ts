import { assert, assertEquals } from "@std/assert";
import { JsonFile, syncLater } from "../../../base/files/background_files.ts";
import { needs, tempDir } from "../../harness/needs.ts";
import { ManualJsonDisk } from "./manual_json_disk.ts";

function written(file: JsonFile, value: unknown): Promise<unknown> {
  return new Promise((resolve) => file.writeLater(value, resolve));
}

Deno.test("background files: values that arrive during a write share the next one", () => {
  const disk = new ManualJsonDisk();
  const file = new JsonFile("file", disk);
  const reports: unknown[] = [];
  for (const value of [1, 2, 3]) {
    file.writeLater(value, (error) => reports.push([value, error]));
  }
  assertEquals([file.read(), reports], [undefined, []]);
  disk.endWrite();
  assertEquals([file.read(), reports.splice(0)], [1, [[1, null]]]);
  disk.endWrite();
  assertEquals([file.read(), reports], [3, [[2, null], [3, null]]]);
  assertEquals(file.isWriting, false);
});

Deno.test("background files: a failed write is reported, and the next one still runs", () => {
  const disk = new ManualJsonDisk();
  const file = new JsonFile("file", disk);
  const errors: unknown[] = [];
  file.writeLater(1, (error) => errors.push(error));
  file.writeLater(2, (error) => errors.push(error));
  disk.endWrite("broken");
  disk.endWrite();
  assertEquals([file.read(), errors], [2, ["broken", null]]);
});

needs(
  ["read", "write"],
  "background files: a write in the background never undoes a later blocking one",
  async () => {
    await using dir = await tempDir();
    const file = new JsonFile(`${dir.path}/file.json`);
    assertEquals(await written(file, 1), null);
    assertEquals(file.read(), 1);
    const reports: unknown[] = [];
    file.writeLater(2, (error) => reports.push(error));
    file.writeBlocking(3);
    // This takes two syncs, and the cancelled write had only one left.
    await written(new JsonFile(`${dir.path}/other.json`), 0);
    assertEquals([file.read(), reports], [3, []]);
  },
);

needs(
  ["read", "write"],
  "background files: errors of the file system reach the caller",
  async () => {
    await using dir = await tempDir();
    const missing = `${dir.path}/missing`;
    const synced = (path: string) =>
      new Promise((resolve) => syncLater(path, resolve));
    assertEquals(await synced(dir.path), null);
    assert(await synced(missing) instanceof Deno.errors.NotFound);
    const error = await written(new JsonFile(`${missing}/file.json`), 1);
    assert(error instanceof Deno.errors.NotFound);
  },
);
