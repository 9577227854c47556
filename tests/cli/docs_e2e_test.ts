/** The commands in `docs/cli.md` print what it shows, and those in `docs/import.md` work. */

import { assertEquals, assertGreater } from "@std/assert";
import { connect } from "../../client/client.ts";
import { ONE_NODE, TestCluster } from "../harness/cluster.ts";
import { ROOT, runInShell, terminalTest } from "../harness/dkv.ts";
import { blocksOf, commandsOf } from "../harness/markdown.ts";

/** Replaces everything that differs from run to run or depends on the version of dkv. */
function masked(output: string): string {
  return output
    .replace(/127\.0\.0\.1:\d+/g, "ADDRESS")
    // The hold of `dkv diff` lasts for a minute, which only a slow machine needs to get here.
    .replace(/^default: the oldest hold .*\n/m, "")
    .replace(/\b(leader|follower) +\d+\b/g, "ROLE  LAG")
    .replace(
      /\b[\d.]+ (?:ki)?B +[\d.]+ \w+B +\d+\.\d+\.\d+ +\d{4}[a-z]\S*$/gm,
      "SIZE  FREE  VERSION  TZDATA",
    )
    .replace(/\b\d+ % +[\d.]+ (?:ki)?B/g, "LOAD  SIZE")
    .replace(/(?<=^default .* )[\d.]+ kiB(?= +\d+ (?:s|min),)/gm, "SIZE")
    .replace(/\b\d+ (?:s|min), [\d.]+ (?:ki)?B/g, "HISTORY")
    .replace(/\b[0-9a-f]{11,}\b/g, "ID")
    .replace(/^[0-9a-z]{16}$/gm, "MESSAGE")
    .replace(/ \d+:\d\d(?= |$)/gm, " AGE")
    .replace(/in [\d.]+ s, [\d,]+\/s/g, "in TIME")
    .replace(/(?<=of the files: |--at |--until )\S+Z/g, "TIME")
    .replace(/\d+ ms left/g, "TIME left")
    .replace(/ {2,}/g, "  ");
}

terminalTest(
  "cli: the commands in docs/cli.md print what it shows",
  async () => {
    await using cluster = await TestCluster.start({ inProcess: true });
    const shown = commandsOf(Deno.readTextFileSync(`${ROOT}docs/cli.md`));
    assertGreater(shown.length, 20);
    const results = await runInShell(cluster, shown.map(({ line }) => line));
    assertEquals(
      results.map(({ line, screen }) => [line, masked(screen)]),
      shown.map(({ line, output }) => [line, masked(output)]),
    );
  },
);

terminalTest("cli: the commands in docs/import.md move the data", async () => {
  await using cluster = await TestCluster.start(ONE_NODE);
  await using kv = await connect(cluster.addresses, { timeoutMs: 30_000 });
  await kv.put("greeting", "hello");
  // These files imitate a spreadsheet and the output of psql.
  const guests = "id,zip,age,visits,born\n8,0150,31,2,1995-12-25\n";
  Deno.writeTextFileSync(cluster.path("guests.csv"), guests);
  const users = '{"id":7,"created_at":"2026-12-25T11:15:00.5+01:00"}\n';
  Deno.writeTextFileSync(cluster.path("users.jsonl"), users);
  const page = Deno.readTextFileSync(`${ROOT}docs/import.md`);
  const lines = blocksOf(page, "sh").join("").trimEnd().split("\n")
    .filter((line) => !line.startsWith("psql "));
  for (const { line, code, screen } of await runInShell(cluster, lines)) {
    assertEquals(code, 0, `${line}\n${screen}`);
  }

  await using copy = await connect(cluster.addresses, {
    database: "copy",
    timeoutMs: 30_000,
  });
  assertEquals((await copy.get("greeting"))?.text(), "hello");
  assertEquals(await kv.collection("user/").get("7"), {
    id: 7,
    created_at: new Date("2026-12-25T10:15:00.5Z"),
  });
  assertEquals(JSON.parse((await kv.get("guest/8"))!.text()), {
    id: "8",
    zip: "0150",
    age: 31,
    visits: 2,
    born: { $date: "1995-12-25T00:00:00.000Z" },
  });
  assertEquals(
    Deno.readTextFileSync(cluster.path("table.csv")),
    "__key__,zip,born\n8,0150,1995-12-25T00:00:00Z\n",
  );
});
