/**
 * Runs all examples of the client library one after the other on one cluster: the `ts` blocks of
 * README.md, of some pages in docs/, and of the docstrings of what `mod.ts` exports.
 *
 * A comment after `console.log(…);` is the expected output of that line. On the pages, an example
 * that doesn't connect goes into the first one of its page, before the line that closes the client.
 */

import { assert, assertEquals } from "@std/assert";
import { READABLE_VARIABLES } from "../../cli/launch/launcher.ts";
import { CLIENT_ENTRIES } from "../../scripts/client_entries.ts";
import { clusterTest, type TestCluster } from "../harness/cluster.ts";
import { freeAddresses } from "../harness/ports.ts";
import { resolved } from "../harness/imports.ts";
import {
  blocksOf,
  type Example,
  examplesOf,
  promisedOutput,
} from "../harness/markdown.ts";
import { needs, ROOT } from "../harness/needs.ts";
import { outcomeOf } from "../harness/outcome.ts";

const PAGES: readonly string[] = [
  "README.md",
  "docs/guide.md",
  "docs/watches.md",
  "docs/locks.md",
  "docs/history.md",
  "docs/queues.md",
  "docs/transactions.md",
  "docs/collections.md",
  "docs/filters.md",
  "docs/indexes.md",
  "docs/search.md",
  "docs/releasing.md",
  "docs/errors.md",
  "docs/scaling.md",
  "docs/runtimes.md",
  "docs/tenants.md",
  "docs/modelling.md",
  "docs/live.md",
];
/** The blocks of this page are the parts of one program. */
const TUTORIAL = "docs/tutorial.md";
/** A lower bound, in case the search for examples breaks. */
const EXAMPLES_MIN = 50;
const EXAMPLE_MS_MAX = 60_000;
const FIRST_PAGES_WORDS_MAX = 8000;

/**
 * `run` prints the place of an example, for error messages, and runs it. `expectExit` fails the
 * program if something keeps it running after the last example.
 */
const RUN = `
export async function run(place: string, load: () => Promise<unknown>) {
  console.log("# " + place);
  const late = () => { throw new Error("The example does not end"); };
  const timer = setTimeout(late, ${EXAMPLE_MS_MAX});
  await load();
  clearTimeout(timer);
}
export function expectExit() {
  const late = () => { throw new Error("One of the examples has left its client or node open"); };
  setTimeout(late, ${EXAMPLE_MS_MAX}).unref();
}`;

/** Methods of the client without an example in their docstring. Only shrinks. */
const METHODS_WITHOUT: readonly string[] = [
  // Every example ends with it.
  "close",
];

/** A module and all modules whose exports it re-exports. */
function exporters(path: string): string[] {
  const exported = read(path).matchAll(
    /^export (?:type )?(?:\*|\{[^}]*\}) from "([\w./]+\.ts)";$/gm,
  );
  const others = Array.from(
    exported,
    ([, other = ""]) => exporters(resolved(path, other)),
  );
  return [...new Set([path, ...others.flat()])];
}

function modules(): string[] {
  const entries = Object.values(CLIENT_ENTRIES).filter((path) =>
    !path.includes("/adapters/")
  );
  // The client inherits most of its methods from these two modules, whose classes aren't exported.
  const bases = ["client/key_reader.ts", "client/key_value.ts"];
  return [...new Set(["mod.ts", ...bases, ...entries].flatMap(exporters))];
}

function read(path: string): string {
  return Deno.readTextFileSync(`${ROOT}${path}`);
}

/** The examples of a Markdown page, each as a complete program. */
function programsOf(path: string): Example[] {
  const examples = examplesOf(read(path), path);
  // The type checker refuses a constant that a program neither uses nor exports.
  const start = examples[0]?.text.replace(/^const /gm, "export const ") ?? "";
  const inserted = (text: string) => {
    const end = start.lastIndexOf("await kv.close();");
    assert(end >= 0, `The first example of ${path} doesn't close its client`);
    return start.slice(0, end) + text + start.slice(end);
  };
  return examples.map(({ place, text }, at) => ({
    place,
    text: at === 0 ? start : text.includes("connect(") ? text : inserted(text),
  }));
}

/** The calls in the table of `docs/redis.md`, as one program. */
function redisCommands(): Example {
  const calls = read("docs/redis.md").match(/(?<=\| `)kv\..*?(?=`)/g) ?? [];
  assert(calls.length > 20);
  const lines = [
    'import { connect } from "@dkv/client";',
    'await using client = await connect("127.0.0.1:50051");',
    'const kv = client.prefix("redis/");',
    "await using stack = new AsyncDisposableStack();",
    "const use = (one: unknown) => Symbol.asyncDispose in Object(one) && stack.use(one as AsyncDisposable);",
    ...calls.map((call) => `use(await ${call});`),
  ];
  return { place: "docs/redis.md:1", text: lines.join("\n") };
}

function tutorial(): Example {
  const text = blocksOf(read(TUTORIAL), "ts").join("\n");
  return { place: `${TUTORIAL}:1`, text };
}

function allExamples(): Example[] {
  return [
    ...PAGES.flatMap(programsOf),
    ...modules().flatMap((path) => examplesOf(read(path), path)),
  ];
}

/** The source of an example with the addresses of this cluster and the modules of this checkout. */
function sourceOf({ place, text }: Example, cluster: TestCluster): string {
  const isNode = text.includes("startNode");
  const [own = ""] = isNode ? freeAddresses(1) : [];
  const data = `${cluster.path("example-data")}/${place.replace(/\W/g, "_")}`;
  return text
    .replace("connect()", 'connect("127.0.0.1:50051")')
    .replace(
      /127\.0\.0\.1:500\d(\d)/g,
      (_, nth) => isNode ? own : cluster.addresses[Number(nth) - 1] ?? "",
    )
    .replace(/"data\/\w+"/, JSON.stringify(data))
    .replace(/"(@dkv\/client|dkv)"/g, `"./mod.ts"`)
    .replace(
      /"@dkv\/\w+\/([\w-]+)"/g,
      (_, entry: keyof typeof CLIENT_ENTRIES) => `"./${CLIENT_ENTRIES[entry]}"`,
    )
    .replace(
      /"\.\/([\w/]+\.ts)"/g,
      (_, path) =>
        JSON.stringify(new URL(`../../${path}`, import.meta.url).href),
    );
}

clusterTest("docs: every example runs", {}, async (cluster) => {
  const program = [RUN];
  const examples = [tutorial(), ...allExamples(), redisCommands()];
  for (const example of examples) {
    // The file name identifies the example in errors of the type checker.
    const file = `${example.place.replace(/\W/g, "_")}.ts`;
    Deno.writeTextFileSync(cluster.path(file), sourceOf(example, cluster));
    program.push(`await run("${example.place}", () => import("./${file}"));`);
  }
  program.push("expectExit();");
  const path = cluster.path("examples.ts");
  Deno.writeTextFileSync(path, program.join("\n"));
  const { code, stdout, stderr } = await outcomeOf([
    ...["run", "-q", "--no-prompt", "--lock", "--frozen", "--check"],
    // The permissions that `startNode` needs; a client needs less.
    "--allow-read",
    `--allow-write=${cluster.path("example-data")}`,
    "--allow-net=127.0.0.1",
    `--allow-env=${READABLE_VARIABLES.join(",")}`,
    path,
  ], { env: { NO_COLOR: "1" } });
  const last = stdout.split("\n").findLast((line) => line.startsWith("# "));
  const where = last === undefined ? "before the first" : `in ${last.slice(2)}`;
  assertEquals(stderr, "", where);
  assertEquals(code, 0, where);
  for (const example of examples) {
    const [, rest = ""] = stdout.split(`# ${example.place}\n`);
    const [output = ""] = rest.split(/^# /m);
    const lines = output.split("\n");
    const promised = promisedOutput(example.text);
    // Callbacks print in another order than the source has, but each line keeps only one promise.
    const printed = promised.filter((line) =>
      lines.includes(line) && lines.splice(lines.indexOf(line), 1)
    );
    assertEquals(printed, promised, example.place);
  }
});

needs(["read"], "docs: the search finds every example", () => {
  const { length } = allExamples();
  assert(length >= EXAMPLES_MIN, `${length} examples`);
  const blocks = [...PAGES, ...modules()]
    .flatMap((path) => read(path).match(/```ts$/gm) ?? []);
  assertEquals(length, blocks.length);
});

needs(["read"], "docs: every method of the client has an example", () => {
  const source = ["key_value", "keyspace", "client"]
    .map((name) => read(`client/${name}.ts`)).join("");
  const methods = Array.from(
    source.matchAll(
      /^ {2}\/\*\*((?:(?!\*\/)[^])*)\*\/\n {2}(?:static |async )*(\w+)\(/gm,
    ),
    ([, doc = "", name = ""]) => ({ name, doc }),
  );
  const bare = methods.filter(({ doc }) => !/```ts\n|@internal/.test(doc));
  assertEquals(bare.map(({ name }) => name), METHODS_WITHOUT);
});

needs(
  ["read"],
  "docs: the way to an application for many tenants is short",
  () => {
    const text = ["README.md", TUTORIAL, "docs/tenants.md"].map(read).join("");
    const { length } = text.split(/\s+/);
    assert(length <= FIRST_PAGES_WORDS_MAX, `${length} words`);
  },
);
