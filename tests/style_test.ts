/**
 * What people agree on and forget: layers, purity, comments. Where the code is not there yet, a
 * ratchet says how far it is; its numbers only go down. `scripts/lint_plugin.ts` has more rules.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { LIMITS } from "../base/limits.ts";
import { READABLE_VARIABLES } from "../cli/launch/launcher.ts";
import { importsOf, withoutComments } from "./harness/imports.ts";
import { anchorsOf, type Example, examplesOf } from "./harness/markdown.ts";
import { needs, ROOT } from "./harness/needs.ts";

/**
 * Each area of the code, and the areas that its modules may import beside their own and the
 * {@linkcode SHARED_AREAS}. An area is a folder with its subfolders, unless a subfolder is listed
 * itself. An entry point and the folder of the same name (`store.ts` and `store/`) are one area.
 */
const AREAS: Readonly<Record<string, readonly string[]>> = {
  "base": [],
  "base/http2": [],
  "base/tls": [],
  "base/watchdog": ["base/http2"],
  "proto": [],
  "replicate": [],
  "store": [],
  "cluster/disk": ["replicate", "store"],
  "cluster/backup": ["replicate", "store", "cluster/disk"],
  "cluster/peer": ["replicate", "base/http2", "base/tls"],
  "cluster/group": ["replicate", "store", "cluster/disk", "cluster/peer"],
  "cluster/placement": ["replicate", "store", "cluster/peer"],
  "cluster": [
    "replicate",
    "store",
    "base/tls",
    "cluster/disk",
    "cluster/peer",
    "cluster/group",
    "cluster/placement",
  ],
  "service": [
    "replicate",
    "store",
    "base/tls",
    "cluster",
    "cluster/backup",
    "cluster/peer",
    "cluster/group",
    "cluster/placement",
  ],
  "service/server": [
    "store",
    "base/http2",
    "base/tls",
    "service",
    "service/grpc",
  ],
  "service/grpc": [
    "store",
    "base/tls",
    "cluster/backup",
    "cluster/group",
    "service",
    "service/server",
  ],
  "service/etcd": [
    "store",
    "cluster",
    "cluster/peer",
    "cluster/backup",
    "cluster/group",
    "service",
    "service/server",
    "service/grpc",
  ],
  "service/denokv": [
    "store",
    "base/tls",
    "cluster/group",
    "service",
    "service/server",
    "service/grpc",
  ],
  "service/console": ["service/server", "console"],
  "service/node": [
    "store",
    "base/tls",
    "cluster",
    "cluster/peer",
    "service",
    "service/server",
    "service/grpc",
    "service/etcd",
    "service/denokv",
    "service/console",
  ],
  "node.ts": ["base/tls", "cluster", "cluster/peer", "service/node"],
  "client": ["base/http2", "base/tls"],
  "client/adapters": ["client"],
  "console": ["client"],
  "cli": ["store", "base/tls", "cluster/backup", "client", "node.ts"],
  "mod.ts": ["client", "node.ts"],
};

/** Subfolders, lowest first. Each may import only the subfolders before it. */
const LAYERS: Readonly<Record<string, readonly string[]>> = {
  store: [
    "budgets",
    "verification",
    "lsm",
    "key_index",
    "versions",
    "catalogue",
    "users",
    "deadlines",
    "sessions",
    "indexes",
    "queues",
    "reads",
    "splits",
    "watches",
    "deletes",
    "restore",
    "transactions",
    "operations",
  ],
  cluster: [
    "disk",
    "backup",
    "peer",
    "group",
    "placement",
    "snapshots",
    "membership",
    "resources",
    "replicas",
    "verification",
    "split",
    "monitoring",
  ],
  client: [
    "calls",
    "transport",
    "waiting",
    "databases",
    "operations",
    "keys",
    "indexes",
    "transactions",
    "live",
    "recipes",
    "collections",
    "queues",
    "tenants",
    "history",
    "admin",
    "denokv",
    "adapters",
  ],
};

/** The modules with which code could call a gRPC method, or find the successors of a shard. */
const CALLING_MODULES_REGEXP =
  /^(proto\/generated\/(kvstore|etcd)\w*|proto\/formats\/shard_layout|client\/(keys\/requests|databases\/(shards|shard_walk|shard_owner|every_shard)|admin\/response_stream|transport\/(\w*channel|connections|endpoints|pipeline)))\.ts$/;

/** Every area may import these areas. */
const SHARED_AREAS: readonly string[] = ["base", "proto"];

/** The only modules at the top level, where a newcomer looks first. */
const ENTRY_POINTS: readonly string[] = [
  "mod.ts",
  "node.ts",
  "replicate.ts",
  "store.ts",
];

/**
 * Areas without clocks, random numbers, waiting or system calls: what the simulator can replay. The
 * parts of `cluster/` that it replays as well are named one by one.
 */
const PURE_AREAS: readonly string[] = [
  "base/http2",
  "cluster/group",
  "cluster/placement",
  "replicate",
  "store",
];
const PURE_MODULES: readonly string[] = [
  "base/error_table.ts",
  "base/errors.ts",
  "cluster/monitoring/health.ts",
  "cluster/snapshots/incoming.ts",
  "cluster/snapshots/outgoing.ts",
  "cluster/monitoring/readiness.ts",
  "cluster/ticker.ts",
  "service/server/http1_connection.ts",
  "service/server/http1_request.ts",
];
/** `node:zlib` computes checksums, and `STATUS_CODES` of `node:http` is a table. */
const IMPURE_REGEXP =
  /\bDeno\.|(?<!\{ STATUS_CODES \} from )["']node:(?!zlib)|\bDate\.now\b|\bnew Date\b|\bperformance\.|\bMath\.random\b|\bcrypto\.|\bset(Timeout|Interval|Immediate)\b|\basync\b|\bawait\b|\bPromise\b/;

/**
 * Phrases that replace a noun, or a limit, with a pronoun. Write "the log of the leader", "at most
 * this many".
 */
const DROPPED_NOUN_REGEXP =
  /\b(that of|those (of|that|who|which)|so many|(this|that) one(?=[.,;:]| (is|was|has)\b))\b/gi;

/** A call of `Deno` or `node:fs` that creates or writes a file, or opens a file with options. */
const FILE_WRITE_REGEXP =
  /\bDeno\.(create|rename|link|symlink|truncate)(Sync)?\(|\bDeno\.writeFile|\b(writeFileSync|writeTextFile|appendFile|copyFile|mkdir|createWriteStream|cp)(Sync)?\(|\brenameSync\(|\b(Deno\.open|openSync)\(([^)]*,|$)|node:fs\/promises/;

/** The storage of replicas, which orders its own syncs, and the durable helper itself. */
const FILE_WRITERS_REGEXP =
  /^(cluster\/disk\/|cluster\/snapshots\/snapshot|base\/files\/(background_)?files\.ts)/;

/** The number of lines with which other modules write files without `base/files/files.ts`. */
const DIRECT_WRITES: Readonly<Record<string, number>> = {
  // Temporary copies, which end with their command.
  "cli/import/source.ts": 1,
  "cluster/backup/stopped_node.ts": 1,
  // The synced appends to an archive, and its empty lock file.
  "cluster/backup/changes_file.ts": 2,
  "cluster/backup/follower.ts": 1,
};

const COMMENT_COLUMNS_MAX = 100;
/**
 * The most modules, tests included, that may name the class that holds all parts of a node. Each
 * part declares the interface that it needs instead.
 */
const HOST_USERS_MAX = 4;

/** Fields without a comment in each .proto file. Only shrinks. */
const BARE_FIELDS: Readonly<Record<string, number>> = {
  "proto/health.proto": 1,
  "proto/kvstore.proto": 60,
};

/** Where `any` stands for what a library's types cannot say. */
const ANY_ALLOWED: readonly string[] = [
  "tests/events/calls.ts",
  "tests/projects/schemas/random_schemas.ts",
];

/** Limits that the store and the watchers get with the whole table, not by name. */
const LIMITS_HANDED_ON: readonly string[] = [
  "leasesMax",
  "responseBytesMax",
  "sessionsMax",
  "idleSessionsMax",
  "fullSessionsMax",
  "sessionCacheBytes",
  "clientResultBytesMax",
  "sessionResultsMax",
  "sessionBytesMax",
  "sessionTtlMs",
  "sessionIdleMsMin",
  "uncheckedWorkMax",
  "smallWriteWorkMax",
  "usersMax",
  "userNameBytesMax",
  "userBytesMax",
  "databasesMax",
  "shardsMax",
  "groupsMax",
  "replicasMax",
  "drainingNodesMax",
  "watchSliceBytes",
];

/** Pictures and formats that are not text. */
const TEXT_REGEXP =
  /\.(ts|js|json|jsonc|md|proto|txt|lock|yml|yaml|sh)$|^\.ci\/run$/;
const SKIPPED_DIRS: readonly string[] = [
  ".git",
  ".tmp",
  "data",
  "dist",
  "node_modules",
];

interface Source {
  /** From the root of the checkout: `tests/style_test.ts`. */
  readonly path: string;
  readonly text: string;
}

let allSources: readonly Source[] | undefined;

/** The text files of the repository, which are read once for all tests. */
function sources(): readonly Source[] {
  return allSources ??= readSources("");
}

function readSources(dir: string): Source[] {
  const found: Source[] = [];
  for (const entry of Deno.readDirSync(`${ROOT}${dir}`)) {
    const path = `${dir}${entry.name}`;
    if (entry.isDirectory) {
      // Only at the top: tests/replicate/scripts is part of the source.
      if (dir !== "" || !SKIPPED_DIRS.includes(entry.name)) {
        found.push(...readSources(`${path}/`));
      }
    } else if (entry.isFile && TEXT_REGEXP.test(path)) {
      found.push({ path, text: Deno.readTextFileSync(`${ROOT}${path}`) });
    }
  }
  return found.sort((a, b) => a.path < b.path ? -1 : 1);
}

/** The modules of dkv itself, which belong to the {@linkcode AREAS}. */
function modules(): Source[] {
  return sources().filter(({ path }) =>
    path.endsWith(".ts") && areaOf(path) !== undefined
  );
}

/**
 * The key of {@linkcode AREAS} that a module belongs to; undefined for tests, scripts and the like.
 */
function areaOf(path: string): string | undefined {
  const [first = "", second = ""] = path.split("/");
  return [`${first}/${second}`, first, first.replace(/\.ts$/, "")]
    .find((area) => area in AREAS);
}

/** The first cycle among some modules and what they import, or an empty list. */
function cycleIn(graph: ReadonlyMap<string, readonly string[]>): string[] {
  const done = new Set<string>();
  const visit = (path: string, above: readonly string[]): string[] => {
    const at = above.indexOf(path);
    if (at >= 0) return [...above.slice(at), path];
    if (done.has(path)) return [];
    for (const target of graph.get(path) ?? []) {
      const cycle = visit(target, [...above, path]);
      if (cycle.length > 0) return cycle;
    }
    done.add(path);
    return [];
  };
  for (const path of graph.keys()) {
    const cycle = visit(path, []);
    if (cycle.length > 0) return cycle;
  }
  return [];
}

/** Every hit of an expression in some files, as `path:line: text`. */
function hits(files: readonly Source[], regexp: RegExp): string[] {
  const found: string[] = [];
  for (const { path, text } of files) {
    text.split("\n").forEach((line, at) => {
      if (regexp.test(line)) found.push(`${path}:${at + 1}: ${line.trim()}`);
    });
  }
  return found;
}

/** The `using` and `await using` declarations of an example that are in no function. */
function usingOutsideFunctions({ place, text }: Example): string[] {
  // Some examples are fragments, which the parser would refuse.
  if (!/\busing\b/.test(text)) return [];
  const rule: Deno.lint.Rule = {
    create: (context) => ({
      VariableDeclaration(node) {
        const isInFunction = context.sourceCode.getAncestors(node)
          .some(({ type }) => type.includes("Function"));
        if (node.kind.endsWith("using") && !isInFunction) {
          context.report({ node, message: context.sourceCode.getText(node) });
        }
      },
    }),
  };
  const plugin = { name: "style", rules: { using: rule } };
  return Deno.lint.runPlugin(plugin, "example.ts", text)
    .map(({ message }) => `${place}: ${message}`);
}

Deno.test("style: the counters of this test count", () => {
  assertEquals(
    importsOf(
      "store/x.ts",
      'import { a } from "./a.ts";\nawait import("../b.ts");\n// from "./c.ts"',
    ),
    ["store/a.ts", "b.ts"],
  );
  const graph = new Map([["a", ["b"]], ["b", ["c"]], ["c", ["b"]]]);
  assertEquals(cycleIn(graph), ["b", "c", "b"]);
  assertEquals(cycleIn(new Map([["a", ["b"]], ["b", []]])), []);
});

needs(["read"], "style: the top level shows the entry points alone", () => {
  const found = sources().filter(({ path }) => /^\w+\.ts$/.test(path));
  assertEquals(found.map(({ path }) => path), ENTRY_POINTS);
  // Folders of modules have one level of subfolders at most.
  const nested = modules().filter(({ path }) => path.split("/").length > 3);
  assertEquals(nested.map(({ path }) => path), []);
});

needs(["read"], "style: modules import only what their area may", () => {
  const wrong: string[] = [];
  for (const module of modules()) {
    const own = areaOf(module.path) ?? "";
    const shared = own.startsWith("base") ? ["base"] : SHARED_AREAS;
    const allowed = [own, ...shared, ...AREAS[own] ?? []];
    for (const target of importsOf(module.path, module.text)) {
      const area = areaOf(target) ?? "";
      if (!allowed.includes(area)) {
        wrong.push(`${module.path} imports ${target}`);
      }
    }
  }
  assertEquals(wrong, []);
});

needs(
  ["read"],
  "style: only the library calls gRPC methods and follows splits",
  () => {
    // The demo's plain client shows that dkv needs no library.
    const programs = modules()
      .filter(({ path }) =>
        /^(cli|console)\//.test(path) &&
        path !== "cli/demo/plain_client.ts"
      )
      .map(({ path, text }) => ({ path, text: withoutComments(text) }));
    const imports = programs.flatMap(({ path, text }) =>
      importsOf(path, text).filter((target) =>
        CALLING_MODULES_REGEXP.test(target)
      ).map((target) => `${path} imports ${target}`)
    );
    assertEquals(imports, []);
    assertEquals(
      hits(programs, /\brequestsOf\b|WRONG_SHARD|["']@grpc\/|\/kvstore\.v1\./),
      [],
    );
  },
);

needs(["read"], "style: subfolders import in one direction", () => {
  const wrong: string[] = [];
  for (const [folder, layers] of Object.entries(LAYERS)) {
    const layerOf = (path: string) =>
      layers.findIndex((layer) => path.startsWith(`${folder}/${layer}/`));
    for (const { path, text } of modules()) {
      if (!new RegExp(`^${folder}/.*/`).test(path)) continue;
      if (layerOf(path) < 0) wrong.push(`${path} is in no layer`);
      const upward = importsOf(path, text).filter((target) =>
        layerOf(target) > layerOf(path)
      );
      wrong.push(...upward.map((target) => `${path} imports ${target}`));
    }
  }
  assertEquals(wrong, []);
});

needs(["read"], "style: modules do not import each other in a circle", () => {
  // Imports of types count as well: a reader must understand all modules of a cycle together.
  const scripts = sources().filter(({ path }) =>
    /^scripts\/.*\.ts$/.test(path)
  );
  const graph = [...modules(), ...scripts].map(({ path, text }) =>
    [path, importsOf(path, text)] as const
  );
  assertEquals(cycleIn(new Map(graph)), []);
});

needs(["read"], "style: the core is pure", () => {
  const all = modules();
  const wrong: string[] = PURE_MODULES.filter((path) =>
    !all.some((one) => one.path === path)
  ).map((path) => `${path} does not exist`);
  for (const { path, text } of all) {
    const isPure = PURE_AREAS.includes(areaOf(path) ?? "") ||
      PURE_MODULES.includes(path);
    if (!isPure) continue;
    const found = withoutComments(text).match(IMPURE_REGEXP)?.[0];
    if (found !== undefined) wrong.push(`${path} uses ${found}`);
  }
  assertEquals(wrong, []);
});

needs(
  ["read"],
  "style: every module opens with a comment that says what it is",
  () => {
    const wrong = sources().filter(({ path }) => path.endsWith(".ts"))
      .filter(({ text }) =>
        !/^(#!.*\n)?\/\*\*[\s\S]*?@module\s+\*\//.test(text)
      )
      .map(({ path }) => path);
    // A test needs no such comment: its name says what it is about.
    assertEquals(
      wrong.filter((path) =>
        !/^(scripts\/links|examples)\/|_test\.ts$/.test(path)
      ),
      [],
    );
  },
);

needs(
  ["read"],
  "style: no markers, no timers of zero, no default exports are left",
  () => {
    const code = sources().filter(({ path }) =>
      /\.(ts|proto)$/.test(path) && path !== "tests/style_test.ts"
    );
    assertEquals(hits(code, /\b(TODO|FIXME|XXX|HACK)\b/), []);
    assertEquals(hits(code, /setTimeout\([^)]*,\s*0\)/), []);
    // Deno demands a default export of a plugin.
    const modules = code.filter(({ path }) =>
      path.endsWith(".ts") && path !== "scripts/lint_plugin.ts"
    );
    assertEquals(
      hits(modules, /^export default\b|^(export )?(const )?enum\b/),
      [],
    );
  },
);

needs(
  ["read"],
  "style: the client works in any realm, and under fake timers",
  () => {
    const code = modules().filter(({ path }) =>
      /^(client|proto\/formats)\//.test(path)
    ).map(({ path, text }) => ({ path, text: withoutComments(text) }));
    // `base/realms.ts` has the replacements. The serializer has made each `copy` itself.
    const ownRealmOnly =
      /(?<!copy) instanceof (Date|Promise|Error|Uint8Array|ArrayBuffer|Map|Set|AbortSignal)\b/;
    assertEquals(hits(code, ownRealmOnly), []);
    const timers =
      /(?<![.\w])((set|clear)(Timeout|Interval)|queueMicrotask|performance(?=\.))\b/g;
    const notImported = code
      .filter(({ path }) => !/\/(node_timers|worker_requests)\.ts$/.test(path))
      .flatMap(({ path, text }) => {
        const [imported = ""] =
          text.match(/\{[^}]*\} from "\S*base\/time\/timer/) ??
            [];
        return [...new Set(text.match(timers))]
          .filter((name) => !imported.includes(name))
          .map((name) => `${path}: import ${name} from base/time/timer.ts`);
      });
    assertEquals(notImported, []);
  },
);

needs(["read"], "style: modules do not print, but for the command line", () => {
  const code = modules().filter(({ path }) =>
    !/^(cli\/(launch\/cluster|demo\/\w+)|base\/monitoring\/log|client\/transport\/web_runtime)\.ts$/
      .test(path)
  ).map(({ path, text }) => ({ path, text: withoutComments(text) }));
  assertEquals(hits(code, /\bconsole\.\w+\(/), []);
});

needs(
  ["read"],
  "style: commands print only through cli/terminal.ts, which escapes",
  () => {
    const commands = modules().filter(({ path }) =>
      path.startsWith("cli/commands/")
    );
    assertEquals(
      hits(commands, /fmt\/colors|console\.\w+\(|Deno\.std(out|err)/),
      [],
    );
  },
);

needs(["read"], "style: any is for the edges alone", () => {
  const code = sources().filter(({ path }) =>
    path.endsWith(".ts") && !ANY_ALLOWED.includes(path)
  ).map(({ path, text }) => ({ path, text: withoutComments(text) }));
  assertEquals(hits(code, /(:|<|\bas|,|\|)\s*any\b(?!["' ]\w)/), []);
});

needs(["read"], "style: comments are wrapped", () => {
  const code = sources().filter(({ path }) => /\.(ts|proto)$/.test(path));
  const tooWide = new RegExp(
    `^(?= *(//|/\\*|\\* )).{${COMMENT_COLUMNS_MAX + 1}}`,
    "u",
  );
  assertEquals(hits(code, tooWide), []);
});

needs(["read"], "style: no part holds the whole node", () => {
  const code = sources().filter(({ path }) => path.endsWith(".ts"));
  // The brackets keep this file from naming the class itself.
  const users = code.filter(({ text }) => /\bNode[H]ost\b/.test(text));
  const paths = users.map(({ path }) => path);
  assertEquals(paths.length > HOST_USERS_MAX ? paths : [], []);
  const handlers = modules().filter(({ path }) => /^service\/\w+\//.test(path));
  assertEquals(hits(handlers, /\bgroup\.(store|core)\b/), []);
});

needs(["read"], "style: variables are named by their nouns", () => {
  const code = modules().map(({ path, text }) => ({
    path,
    text: withoutComments(text),
  }));
  assertEquals(hits(code, /\b(const|let) one\b|[(,] ?one[),:].*(=>|\{$)/), []);
});

needs(["read"], "style: the decisions that comments name exist", () => {
  const anchors = anchorsOf(Deno.readTextFileSync(`${ROOT}docs/decisions.md`));
  const dead = sources().flatMap(({ path, text }) =>
    Array.from(
      text.matchAll(/@see docs\/decisions\.md#([\w-]+)/g),
      ([, to = ""]) => to,
    )
      .filter((anchor) => !anchors.includes(anchor))
      .map((anchor) => `${path}: ${anchor}`)
  );
  assertEquals(dead, []);
});

needs(["read"], "style: every field of a .proto file has a comment", () => {
  const wrong: string[] = [];
  for (const { path, text } of sources()) {
    if (!path.endsWith(".proto")) continue;
    const lines = text.split("\n");
    const bare = lines.flatMap((line, at) => {
      const isField =
        /^\s+((repeated|optional) )?(map<.*>|[\w.]+) \w+ = \d+( \[.*\])?;/.test(
          line,
        );
      // Every response has one, and its type is explained.
      const isHeader = /^\s+[\w.]*Header header = 1;/.test(line);
      const above = /^\s*(\/\/|\*\/)/.test(lines[at - 1] ?? "");
      return isField && !isHeader && !above && !line.includes("//")
        ? [at + 1]
        : [];
    });
    const max = BARE_FIELDS[path] ?? 0;
    if (bare.length > max) {
      wrong.push(`${path}: ${bare.length}, at most ${max}, in lines ${bare}`);
    }
  }
  assertEquals(wrong, []);
});

needs(["read"], "style: comments repeat the noun", () => {
  const found = sources().flatMap(({ path, text }) => {
    if (!/\.(ts|proto)$/.test(path)) return [];
    const passages = text.match(/\/\*\*[^]*?\*\/|(?:(?<!\S)\/\/ .*\s*)+/g) ??
      [];
    // A phrase may span two lines. Code and quoted messages stay as they are.
    const prose = passages.join(" ¶ ").replace(/```[^]*?```|`[^`]*`/g, "CODE")
      .replace(/\s+(?:(?:\*|\/\/)\s+)*/g, " ");
    return Array.from(
      prose.matchAll(DROPPED_NOUN_REGEXP),
      ({ index }) => `${path}: ${prose.slice(index, index + 60)}`,
    );
  });
  assertEquals(found, []);
});

Deno.test("style: the search for `using` tells functions from other blocks", () => {
  const code = [
    "await using a = open();",
    "if (a) {",
    "  using b = open();",
    "}",
    "",
    "for (await using c of all) test(() => { using d = open(); });",
    "async function run() { await using e = open(); } // using f = open();",
  ];
  // On a page, in an item of a list, and in a docstring.
  for (const margin of ["", "  ", "   * "]) {
    const text = ["```ts", ...code, "```"]
      .map((line) => (margin + line).trimEnd()).join("\n");
    const found = examplesOf(text, "page").flatMap(usingOutsideFunctions);
    const names = found.map((hit) => hit.match(/using (\w)/)?.[1]);
    assertEquals(names, ["a", "b", "c"]);
  }
});

// Outside a function, `using` closes a client after the last line of the module. A server or a
// worker that a reader adds below a copied example would then lose its client.
needs(["read"], "style: examples have `using` only inside functions", () => {
  const examples = sources().flatMap(({ path, text }) =>
    /^examples\/.*\.[jt]s$/.test(path)
      ? [{ place: path, text }]
      : examplesOf(text, path, "[jt]s|javascript|typescript")
  );
  assertEquals(examples.flatMap(usingOutsideFunctions), []);
});

needs(["read"], "style: the repository speaks of no machine", () => {
  const files = sources().filter(({ path }) => path !== "tests/style_test.ts");
  assertEquals(
    hits(
      files,
      /\/(root|home|work|Users)\/|\bregistry\.[a-z]+\.[a-z]+|\bjsr\.io\//,
    ),
    [],
  );
});

needs(["read"], "style: every limit is enforced somewhere", () => {
  const code = modules().map(({ text }) => text).join("\n")
    // The table only passes these values on.
    .replace(/^ {2}(\w+):\s+CLIENT_LIMITS\.\1,$/gm, "");
  const unused = Object.keys(LIMITS).filter((name) =>
    !code.includes(`LIMITS.${name}`) && !code.includes(`limits.${name}`)
  );
  assertEquals(unused.filter((name) => !LIMITS_HANDED_ON.includes(name)), []);
});

needs(
  ["read"],
  "style: deno.json grants the variables that a node may read",
  () => {
    const text = Deno.readTextFileSync(`${ROOT}deno.json`);
    const { permissions } = JSON.parse(text) as {
      permissions: Record<string, { env?: string[] | { allow: string[] } }>;
    };
    for (const [name, { env }] of Object.entries(permissions)) {
      if (env === undefined || name === "test-runner") continue;
      const own = name === "test"
        ? ["OTEL_*", "REWRITE", "SEED", "TESTS_SHARED_DIR"]
        : name === "dkv"
        ? ["DKV_*", "HOME", "TERM", "TMPDIR"]
        : name === "client"
        ? ["DKV_*"]
        : ["DKV_*", "TERM", "TMPDIR"];
      const runsNodes = ["test", "dkv"].includes(name);
      const allowed = Array.isArray(env) ? env : env.allow;
      assertEquals(
        allowed,
        [...runsNodes ? READABLE_VARIABLES : [], ...own],
        name,
      );
    }
  },
);

needs(["read"], "style: only the command line may reach other machines", () => {
  const { permissions } = JSON.parse(Deno.readTextFileSync(`${ROOT}deno.json`));
  const open = Object.entries<{ net?: true | string[] }>(permissions)
    .filter(([, { net = [] }]) =>
      net === true ||
      net.some((one) => !/^(127\.0\.0\.1|localhost)(:\d+)?$/.test(one))
    );
  assertEquals(open.map(([name]) => name), ["dkv"]);
});

needs(["read"], "style: a test's client of one node uses connectTo", () => {
  const regexp = /(?<![.\w])connect\(\[?cluster\.address\(/;
  assertEquals(hits(sources(), regexp), []);
});

needs(
  ["read"],
  "style: files are written durably, by base/files/files.ts",
  () => {
    const counts = modules()
      .filter(({ path }) => !FILE_WRITERS_REGEXP.test(path))
      .map((file) =>
        [file.path, hits([file], FILE_WRITE_REGEXP).length] as const
      )
      .filter(([, count]) => count > 0);
    assertEquals(Object.fromEntries(counts), DIRECT_WRITES);
  },
);

needs(
  ["read"],
  "style: no two exported types of a program have one name",
  () => {
    const names = modules().flatMap(({ path, text }) => {
      // The protocols name the generated types.
      if (path.startsWith("proto/generated/")) return [];
      const program = path.match(/^(client|cli|console)\//)?.[1] ??
        "node";
      const types = text.matchAll(/^export (?:class|interface|type) (\w+)/gm);
      return Array.from(types, ([, name]) => `${name} in ${program}`);
    });
    assertEquals(names.filter((name, at) => names.indexOf(name) !== at), []);
  },
);

needs(["read"], "style: tests with fast-check use the common seed", () => {
  const unseeded = sources().filter(({ path, text }) =>
    path.endsWith("_test.ts") && /^import .* "fast-check";$/m.test(text) &&
    !text.includes("harness/seed.ts")
  );
  assertEquals(unseeded.map(({ path }) => path), []);
});

// `fc.assert` is asynchronous. Without `await`, a test would end before its property is checked.
needs(["read"], "style: tests await the assertions of fast-check", () => {
  const hasty = sources().filter(({ text }) =>
    /(?<!await )fc\.assert\(/.test(text)
  );
  assertEquals(hasty.map(({ path }) => path), []);
});
