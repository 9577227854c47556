/** The Markdown pages match the checkout: their links, headings, files, tasks and settings. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { parseConfig, SETTINGS } from "../../base/config.ts";
import { DENO_VERSION } from "../../base/version.ts";
import { resolved } from "../harness/imports.ts";
import { anchorsOf, blocksOf } from "../harness/markdown.ts";
import { needs, ROOT } from "../harness/needs.ts";
import { existsSync } from "node:fs";

/** Files that a node or a build creates, and names in examples. */
const NOT_IN_CHECKOUT: readonly string[] = [
  "instrumentation.ts",
  "lib/kv.ts",
  "identity.json",
  "peers.json",
  "groups.json",
  "address.json",
  "app.ts",
  "cities.ts",
  "copy.ts",
  "seat.ts",
];

function pages(): string[] {
  const folders = [
    "",
    "docs/",
    "docs/reference/",
    "tests/",
    "docs/operations/",
  ];
  return folders.flatMap((folder) =>
    Array.from(Deno.readDirSync(`${ROOT}${folder}`), ({ name }) => name)
      .filter((name) => name.endsWith(".md"))
      .map((name) => `${folder}${name}`)
  );
}

function read(path: string): string {
  return Deno.readTextFileSync(`${ROOT}${path}`);
}

needs(["read"], "documents: links lead to existing pages and headings", () => {
  const dead: string[] = [];
  for (const page of pages()) {
    for (const [, link = ""] of read(page).matchAll(/\]\(([^)\s]+)\)/g)) {
      if (/^https?:/.test(link)) continue;
      const [path = "", anchor] = link.split("#");
      const target = path === "" ? page : resolved(page, path);
      const isDead = !existsSync(ROOT + target) ||
        (anchor !== undefined && !anchorsOf(read(target)).includes(anchor));
      if (isDead) dead.push(`${page}: ${link}`);
    }
  }
  assertEquals(dead, []);
});

needs(["read"], "documents: the files and tasks that they name exist", () => {
  const { tasks } = JSON.parse(read("deno.json"));
  const missing: string[] = [];
  for (const page of pages()) {
    const text = read(page);
    const files = text.matchAll(/`((?:[\w.]+\/)*\w+\.(?:ts|md|json|proto))`/g);
    for (const [, path = ""] of files) {
      // Capitals are placeholders: `tests/FOLDER/NAME_test.ts`.
      if (/[A-Z]{2}/.test(path) && !path.endsWith(".md")) continue;
      const isKnown = NOT_IN_CHECKOUT.includes(path) ||
        existsSync(ROOT + path) ||
        existsSync(ROOT + resolved(page, path));
      if (!isKnown) missing.push(`${page}: ${path}`);
    }
    for (
      const [, task = ""] of text.matchAll(/deno task (?:-q )?([a-z\d:]+)/g)
    ) {
      if (!(task in tasks)) missing.push(`${page}: deno task ${task}`);
    }
  }
  assertEquals(missing, []);
});

needs(["read"], "documents: README leads to every page in docs/", () => {
  const index = read("README.md").replaceAll("](docs/", "](") +
    read("docs/operations.md").replace(/#[\w-]+\)/g, ")");
  const unlisted = pages().filter((page) =>
    page.startsWith("docs/") &&
    !index.includes(`](${page.slice("docs/".length)})`)
  );
  assertEquals(unlisted, []);
});

needs(["read"], "documents: the operator's index has every alert", () => {
  const alertsIn = (path: string) =>
    new Set(read(path).match(/\bDkv[A-Z]\w+/g));
  assertEquals(alertsIn("docs/operations.md"), alertsIn("config/alerts.yml"));
});

needs(["read"], "readme: CI runs its first two commands", () => {
  const [first = ""] = blocksOf(read("README.md"), "sh");
  const commands = first.trimEnd().replace(/ +#.*/g, "").split("\n");
  assertEquals(commands.length, 2);
  for (const one of commands) {
    const command = one.replace(`deno@${DENO_VERSION}`, '"deno@$version"');
    assertStringIncludes(read(".ci/run"), ` ${command}\n`);
  }
});

needs(["read"], "readme: its figures are those of the benchmarks", () => {
  const tables = read("docs/benchmarks.md").replace(/ +/g, " ");
  // An earlier table has rows of the same names, for etcd's API.
  const [, ofClient = ""] = tables.split("**A TypeScript program");
  const figure = (row: string) =>
    ofClient.split(`| ${row} | `)[1]?.split(" ")[0];
  const readme = read("README.md").replace(/\s+/g, " ");
  const [puts, gets] = [figure("put 256"), figure("get 256")];
  assertStringIncludes(
    readme,
    ` ${puts} puts or ${gets} gets a second, with 256 calls`,
  );
  const pause = figure("after `kill -9` of the leader, ms");
  assertStringIncludes(readme, `A killed leader pauses writes for ${pause} ms`);
});

needs(
  ["read"],
  "configuration: the example is valid and serves Deno KV",
  () => {
    const [json = ""] = blocksOf(read("docs/configuration.md"), "json");
    const { nodes } = parseConfig(json, "nodes.json");
    assert(nodes.every(({ http }) => http !== null));
  },
);

needs(
  ["read"],
  "configuration: the table of settings matches the code",
  () => {
    const rows = Array.from(
      read("docs/configuration.md").matchAll(
        /^\| `(\w+)` +\| (\d+) +\| (\d+) +\| (\d+) +\|/gm,
      ),
      ([, name, ...numbers]) => [name, ...numbers.map(Number)],
    );
    const wanted = Object.entries(SETTINGS).map(([name, setting]) => [
      name,
      setting.default,
      setting.min,
      setting.max,
    ]);
    assertEquals(rows, wanted);
  },
);
