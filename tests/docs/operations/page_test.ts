/** No command in docs/operations/ and docs/security.md is left without a test. */

import { assert, assertEquals } from "@std/assert";
import { readdirSync } from "node:fs";
import { COMMANDS } from "../../../cli/commands/all.ts";
import {
  blocksOf,
  commandsOf,
  sectionsOf,
  wordsOf,
} from "../../harness/markdown.ts";
import { needs, ROOT } from "../../harness/needs.ts";
import { matchesShown, readOperationsPage } from "../../harness/operations.ts";
import { BACKUP_DRILLS } from "./drills/backups.ts";
import { DATA_DRILLS } from "./drills/data.ts";
import { NODE_DRILLS } from "./drills/nodes.ts";
import { SECURITY_DRILLS } from "./drills/security.ts";

const DRILLS = [BACKUP_DRILLS, DATA_DRILLS, NODE_DRILLS, SECURITY_DRILLS]
  .flat();

const WITHOUT_DRILL = [
  // They touch neither the cluster nor a backup.
  /^(echo|grep|gunzip|journalctl|tail)\b/,
  // They start and stop nodes. The torture test kills nodes at any moment, and
  // tests/cluster/disk/disk_full_e2e_test.ts starts them on full disks.
  /^(systemctl|deno task cluster)\b/,
];

/** The commands in the blocks of a page, and the commands in its text. */
function linesOf(page: string): string[] {
  const text = page.replace(/^```.*?^```$/gms, "").replace(/\s+/g, " ");
  return [
    ...commandsOf(page).map(({ line }) => line),
    ...blocksOf(page, "sh").flatMap((block) =>
      block.replace(/\\\n */g, "").trim().split("\n")
    ),
    ...text.match(/(?<=`)(dkv|etcdctl|rclone) [^`]+/g) ?? [],
  ].flatMap(partsOf);
}

function partsOf(line: string): string[] {
  return line.replace("deno task dkv --", "dkv").split(/ (?:\||&&) /);
}

/** The program of a line with its command and action, and the flags that follow the command. */
function formOf(line: string): { name: string; flags: string[] } {
  const words = wordsOf(line);
  while (words[1]?.startsWith("--")) words.splice(1, 2);
  const [program, command = "", action = ""] = words;
  const hasAction = program === "dkv"
    ? COMMANDS[command]?.actions?.includes(action)
    : /^[a-z]+$/.test(action);
  const names = /^[a-z-]+$/.test(command)
    ? [program, command, ...hasAction ? [action] : []]
    : [program];
  return {
    name: `${names.join(" ")} `,
    flags: words.filter((word) => word.startsWith("--")),
  };
}

/** The commands of a page for which no drill has the same action, with at least the same flags. */
function withoutDrill(page: string): string[] {
  const drilled = DRILLS.flatMap(({ line }) => partsOf(line)).map(formOf);
  return linesOf(page).filter((line) => {
    if (WITHOUT_DRILL.some((pattern) => pattern.test(line))) return false;
    const { name, flags } = formOf(line);
    return !drilled.some((drill) =>
      drill.name.startsWith(name) &&
      flags.every((flag) => drill.flags.includes(flag))
    );
  });
}

needs(["read"], "operations: every command has a drill", () => {
  const security = Deno.readTextFileSync(`${ROOT}docs/security.md`);
  for (const page of [readOperationsPage(), security]) {
    assertEquals(
      withoutDrill(page),
      [],
      "Add rows in tests/docs/operations/drills/",
    );
  }
});

Deno.test("operations: a new program, command, action or flag needs a new drill", () => {
  const lines = [
    "rsync a b",
    "dkv compact --new",
    "dkv bench",
    "dkv queue run a b",
  ];
  const page = [
    ...["```console", `$ dkv status | ${lines[0]}`, "```"],
    ...["```sh", lines[1], lines[2], "```"],
    `Run \`${lines[3]}\`.`,
  ];
  assertEquals(withoutDrill(page.join("\n")), lines);
});

needs(["read"], "operations: a test runs every section with commands", () => {
  const page = readOperationsPage();
  const tested = readdirSync(`${ROOT}tests`, { recursive: true })
    .filter((path) => String(path).endsWith("_test.ts"))
    .map((path) => Deno.readTextFileSync(`${ROOT}tests/${path}`))
    .flatMap((text) => [...text.matchAll(/\.section\(\s*"(.+?)"/g)])
    .map(([, heading]) => heading);
  const headings = sectionsOf(page)
    .filter(([, text]) => commandsOf(text).length > 0)
    .map(([heading]) => heading);
  assertEquals(headings.filter((one) => !tested.includes(one)), []);
  assertEquals(headings, [...new Set(headings)], "Headings must differ");
  // Tests would overlook the commands in such blocks.
  assertEquals(page.match(/^ *```(sh|bash|shell)$|^ +```console$/gm), null);
});

Deno.test("operations: output may differ from the page only in numbers and gaps", () => {
  assert(matchesShown("node1  1,200 keys, 3.1 MiB\n", "node1 4 keys, 56 B"));
  assert(matchesShown("saved\nmore\nlines\n", "saved\n…\n"));
  assert(!matchesShown("node2 is down", "node1 is down"));
  assert(!matchesShown("saved\nwarning\n", "saved\n"));
  assert(!matchesShown("warning\n", ""));
});
