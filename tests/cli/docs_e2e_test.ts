/** The commands in `docs/cli.md` print what the page shows. */

import { assertEquals, assertGreater } from "@std/assert";
import { TestCluster } from "../harness/cluster.ts";
import { ROOT, runInShell, terminalTest } from "../harness/dkv.ts";
import { commandsOf } from "../harness/markdown.ts";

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
