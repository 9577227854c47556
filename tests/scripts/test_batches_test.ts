import { assertEquals } from "@std/assert";
import {
  createBatchFolder,
  withoutBatch,
  writeBatches,
} from "../../scripts/test_batches.ts";
import { needs } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

const FILES = {
  "a.js": `Deno.test("passes", () => {});`,
  "b.js": `Deno.test.ignore("is skipped", () => {});`,
  "c.js": `Deno.test("has no permission", () => void Deno.statSync("."));`,
};

needs(
  ["read", "write", "run"],
  "test batches: each test runs once, and is reported with its file",
  async () => {
    using stack = new DisposableStack();
    const folder = createBatchFolder();
    stack.defer(() => Deno.removeSync(folder, { recursive: true }));
    const files = Object.entries(FILES).map(([name, text]) => {
      Deno.writeTextFileSync(`${folder}/${name}`, text);
      return `${folder}/${name}`;
    });
    const batches = writeBatches(files, { folder, filesMax: 2 });
    assertEquals(batches.length, 2);
    const { stdout } = await outcomeOf(
      ["test", "-q", "--parallel", "--no-check", "--allow-read", ...batches],
      { env: { NO_COLOR: "1", DENO_JOBS: "2" } },
    );
    const results = stdout.split("\n").map(withoutBatch)
      .flatMap((line) => line.match(/^.* \.\.\. \w+/) ?? []);
    assertEquals(results.sort(), [
      `./${folder}/a.js => passes ... ok`,
      `./${folder}/b.js => is skipped ... ignored`,
      `./${folder}/c.js => has no permission ... FAILED`,
    ]);
  },
);

needs(
  ["read", "write", "run"],
  "test batches: files that run alone start in the given order",
  async () => {
    using stack = new DisposableStack();
    const folder = createBatchFolder();
    stack.defer(() => Deno.removeSync(folder, { recursive: true }));
    Deno.mkdirSync(`${folder}/deep`);
    const files = ["b.js", "deep/c.js", "a.js"].map((name) =>
      `${folder}/${name}`
    );
    for (const file of files) Deno.writeTextFileSync(file, FILES["a.js"]);
    const batches = writeBatches(files, { folder, filesMax: 1 });
    const { stdout } = await outcomeOf(["test", "--no-check", ...batches]);
    assertEquals(stdout.match(/\b[abc]\.js/g), ["b.js", "c.js", "a.js"]);
  },
);
