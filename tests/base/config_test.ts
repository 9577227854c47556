import { Buffer } from "node:buffer";
import {
  assertEquals,
  assertMatch,
  assertNotEquals,
  assertStringIncludes,
  assertThrows,
} from "@std/assert";
import { z } from "zod";
import { assertGoldenJson } from "../harness/golden_json.ts";
import {
  type Config,
  CONFIG_FILE,
  fingerprint,
  initialMembersOf,
  nodeOf,
  parseConfig,
  readConfig,
  SETTINGS,
} from "../../base/config.ts";
import { defaultSettings } from "../harness/settings.ts";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import { needs, tempDir } from "../harness/needs.ts";

const PATH = "config/nodes.json";

function nodes(count: number): { id: string; address: string }[] {
  return Array.from({ length: count }, (_, at) => ({
    id: `node${at + 1}`,
    address: `127.0.0.1:${50051 + at}`,
  }));
}

/** A valid file with some fields replaced. */
function file(part: Record<string, unknown> = {}): string {
  return JSON.stringify({ cluster: "dkv", nodes: nodes(3), ...part });
}

function parse(part: Record<string, unknown> = {}): Config {
  return parseConfig(file(part), PATH);
}

/** The error message for an invalid file. */
function lineOf(text: string): string {
  const error = assertThrows(() => parseConfig(text, PATH), DkvError);
  assertEquals(error.code, "CONFIG_INVALID");
  assertEquals(error.message.includes("\n"), false);
  return error.message;
}

/** Replaces some fields of a valid file, and expects an error message after the path. */
function assertLines(cases: [Record<string, unknown>, string][]): void {
  for (const [part, line] of cases) {
    assertEquals(lineOf(file(part)), `${PATH}: ${line}`);
  }
}

Deno.test("config: a valid file is read without warnings", () => {
  const config = parse({ settings: { tickMs: 20, requestTimeoutMs: 1000 } });
  assertEquals(config.cluster, "dkv");
  assertEquals(config.nodes[1], {
    id: "node2",
    address: "127.0.0.1:50052",
    host: "127.0.0.1",
    port: 50052,
    listen: { address: "127.0.0.1:50052", host: "127.0.0.1", port: 50052 },
    http: null,
    listenHttp: null,
    zone: null,
  });
  assertEquals(config.settings, {
    ...defaultSettings(),
    tickMs: 20,
    requestTimeoutMs: 1000,
  });
  assertEquals(config.notices, []);
});

Deno.test("config: the first 7 of up to 64 nodes bootstrap the cluster", () => {
  const ids = (count: number) =>
    initialMembersOf(parse({ nodes: nodes(count) }));
  assertEquals(ids(3), ["node1", "node2", "node3"]);
  assertEquals(ids(64), nodes(7).map(({ id }) => id));
  assertEquals(parse({ nodes: nodes(64) }).notices, []);
});

Deno.test("config: a node may be in a zone", () => {
  const [first, ...others] = nodes(3);
  const config = parse({ nodes: [{ ...first, zone: "rack-1" }, ...others] });
  assertEquals(config.nodes.map(({ zone }) => zone), ["rack-1", null, null]);
});

Deno.test("config: hosts may be names and IPv6 addresses in brackets", () => {
  const config = parse({
    nodes: [
      { id: "a", address: "db-1.example.org:1" },
      { id: "b", address: "[fe80::1]:65535" },
      { id: "c", address: "localhost:7" },
    ],
  });
  assertEquals(config.nodes.map((node) => [node.host, node.port]), [
    ["db-1.example.org", 1],
    ["fe80::1", 65535],
    ["localhost", 7],
  ]);
});

Deno.test("config: invalid JSON is refused with its line and its cause", () => {
  for (
    const [text, problem] of [
      ["", "1: not JSON: the file ends too early"],
      ['{\r\n  "cluster": x\r\n}', "2: not JSON: check the commas"],
      ['{\n"nodes": [\n{},\n]\n}', "3: not JSON: remove the comma"],
      ['{\n"a": 1,\n// b\n}', "3: not JSON: JSON has no comments"],
      ["{\n“a”: 1}", "2: not JSON: use straight double quotes"],
      ['{\n"a": "C:\\data"}', "2: not JSON"],
      [
        '{"a": {"a": ":"},\n"b": [{"b": 1}],\n"\\u0061": 2}',
        '3: the field "a" occurs twice',
      ],
    ] as const
  ) assertStringIncludes(lineOf(text), `${PATH}:${problem}`);
  assertEquals(parseConfig(`\uFEFF${file()}`, PATH).cluster, "dkv");
});

needs(
  ["read", "write"],
  "config: a file in UTF-16 is refused as such",
  async () => {
    await using dir = await tempDir();
    const path = `${dir.path}/nodes.json`;
    for (const mark of ["\ufeff", ""]) {
      Deno.writeFileSync(path, Buffer.from(mark + file(), "utf16le"));
      assertThrows(() => readConfig(path), DkvError, `${path}: not UTF-8`);
    }
  },
);

Deno.test("config: a size may have a unit", () => {
  const { settings } = parse({ settings: { memoryBytesMax: "1.5 GiB" } });
  assertEquals(settings.memoryBytesMax, 1.5 * 2 ** 30);
  const problemOf = (memoryBytesMax: string) =>
    lineOf(file({ settings: { memoryBytesMax } }));
  assertMatch(problemOf("1 KiB"), /memoryBytesMax: 1024 is out of range/);
  assertMatch(problemOf("1G"), /memoryBytesMax: expected a size such as/);
});

Deno.test("config: errors repeat no secrets", () => {
  const secret = "hunter2";
  const login = `ann:${secret}@db`;
  const pem = `-----BEGIN PRIVATE KEY-----\n${secret}`;
  const texts = [`{"token": ${secret}}`, secret];
  for (const value of [secret, { token: secret }, [secret]]) {
    texts.push(
      file({ insecure: value }),
      file({ settings: { tickMs: value } }),
    );
  }
  for (const text of [login, `${login}:1`, `https://${login}:1/`, pem]) {
    texts.push(
      file({ cluster: text }),
      file({ nodes: [{ id: "a", address: text }] }),
      file({ httpHosts: [text] }),
      file({ allowedPeers: [text] }),
    );
  }
  for (const text of texts) {
    assertEquals(lineOf(text).includes(secret), false, lineOf(text));
  }
});

Deno.test("config: missing, unknown and mistyped fields are refused", () => {
  assertEquals(lineOf("[]"), `${PATH}: expected an object, found []`);
  assertEquals(lineOf("null"), `${PATH}: expected an object, found null`);
  assertEquals(lineOf("{}"), `${PATH}: cluster: missing`);
  assertEquals(lineOf('{"cluster": "dkv"}'), `${PATH}: nodes: missing`);
  assertLines([
    [
      { nods: [] },
      "nods: unknown field, known: cluster, nodes, allowedPeers, httpHosts, httpOrigins, zoneinfo, settings, kvConnect, insecure, $schema",
    ],
    [
      { nodes: [{ id: "a", address: "h:1", port: 1 }] },
      "nodes[0].port: unknown field, known: id, address, http, zone, listen, listenHttp",
    ],
    [{ nodes: [{ id: "a" }] }, "nodes[0].address: missing"],
    [{ nodes: ["a"] }, "nodes[0]: expected an object, found a string"],
    [{ settings: [] }, "settings: expected an object, found []"],
    [{ settings: null }, "settings: expected an object, found null"],
  ]);
  assertMatch(
    lineOf(file({ settings: { indexBytesMax: 2 ** 30 } })),
    /: settings\.indexBytesMax: unknown field, known: .*memoryBytesMax/,
  );
  assertMatch(
    lineOf(file({ settings: { tickMillis: 50 } })),
    /: settings\.tickMillis: unknown field, known: tickMs, /,
  );
  assertMatch(
    lineOf(file({ settings: { "a\nb": 50 } })),
    /: settings\["a\\nb"\]: unknown field, /,
  );
});

Deno.test("config: allowedPeers takes addresses and IPv4 networks with a port", () => {
  assertEquals(parse().allowedPeers, []);
  const allowedPeers = ["10.0.0.0/24:50051", "0.0.0.0/0:1", "n4.example:50051"];
  assertEquals(parse({ allowedPeers }).allowedPeers, allowedPeers);
  for (const peer of ["10.0.0.0/33:1", "10.0.0.256/8:1", "10.0.0.0/8:0"]) {
    assertLines([[
      { allowedPeers: ["a:1", peer] },
      `allowedPeers[1]: "${peer}" is not a network, expected one like 10.0.0.0/24:50051`,
    ]]);
  }
  assertLines([[
    { allowedPeers: ["10.0.0.1"] },
    'allowedPeers[0]: "10.0.0.1" has no port, expected host:port',
  ]]);
});

Deno.test("config: __proto__ and constructor are unknown fields", () => {
  for (const name of ["__proto__", "constructor"]) {
    const field = `"${name}": {"tickMs": 20}`;
    const good = file().slice(0, -1);
    const texts = {
      "": `${good}, ${field}}`,
      "settings.": `${good}, "settings": {${field}}}`,
      "nodes[0].": file().replace('"id"', `${field}, "id"`),
    };
    for (const [path, text] of Object.entries(texts)) {
      assertStringIncludes(lineOf(text), `: ${path}${name}: unknown`);
    }
  }
});

Deno.test("config: names have a limited length and character set", () => {
  const long = "a".repeat(LIMITS.nameCharactersMax + 1);
  const rule =
    "is not a valid name: use only a-z 0-9 . _ - and start with a letter or a digit";
  const cases = [
    [5, "expected a string, found 5"],
    [long, "65 characters, expected 1 to 64"],
    ...["", "Dkv", "..", "a/b", "a\nb"].map((
      name,
    ) => [name, `${JSON.stringify(name)} ${rule}`]),
  ];
  const node = { id: "a", address: "h:1" };
  for (const [name, line] of cases) {
    assertLines([
      [{ cluster: name }, `cluster: ${line}`],
      [{ nodes: [{ ...node, id: name }] }, `nodes[0].id: ${line}`],
      [{ nodes: [{ ...node, zone: name }] }, `nodes[0].zone: ${line}`],
    ]);
  }
  assertEquals(parse({ cluster: long.slice(1) }).cluster.length, 64);
});

Deno.test("config: a cluster has 1 to 64 nodes", () => {
  assertLines([
    [{ nodes: {} }, "nodes: expected an array, found {}"],
    [{ nodes: [] }, "nodes: empty, expected at least 1 element"],
    [{ nodes: nodes(65) }, "nodes: 65 elements, expected at most 64"],
  ]);
});

Deno.test("config: duplicate ids and addresses are refused", () => {
  assertLines([[
    { nodes: [{ id: "a", address: "h:1" }, { id: "a", address: "h:2" }] },
    'nodes[1].id: "a" is already used by nodes[0].id',
  ]]);
  const pairs = [
    ["h:1", "h:1"],
    ["h:1", "H:01"],
    ["localhost:1", "127.0.0.1:1"],
    ["127.0.0.1:1", "[::1]:1"],
  ];
  for (const [a, b] of pairs) {
    assertLines([[
      { nodes: [{ id: "a", address: a }, { id: "b", address: b }] },
      `nodes[1].address: "${b}" is already used by nodes[0].address`,
    ]]);
  }
});

Deno.test("config: unusable addresses are refused", () => {
  const cases: [unknown, string][] = [
    [50051, "expected a string, found 50051"],
    ["localhost", '"localhost" has no port, expected host:port'],
    [":50051", '":50051" has no host, expected host:port'],
    ["h:", 'port "" is not a number, expected 1 to 65535'],
    ["h:http", 'port "http" is not a number, expected 1 to 65535'],
    ["h:-1", 'port "-1" is not a number, expected 1 to 65535'],
    ["h:1.5", 'port "1.5" is not a number, expected 1 to 65535'],
    ["h:0x10", 'port "0x10" is not a number, expected 1 to 65535'],
    ["h:0", "port 0 is out of range, expected 1 to 65535"],
    ["h:65536", "port 65536 is out of range, expected 1 to 65535"],
    ["h:70000", "port 70000 is out of range, expected 1 to 65535"],
    [
      "0.0.0.0:1",
      '"0.0.0.0" is not an address that other nodes can reach. Use it as the listen address',
    ],
    [
      "[::]:1",
      '"[::]" is not an address that other nodes can reach. Use it as the listen address',
    ],
  ];
  for (const [address, line] of cases) {
    assertEquals(
      lineOf(file({ nodes: [{ id: "a", address }] })),
      `${PATH}: nodes[0].address: ${line}`,
    );
  }
  for (const host of ["a b", "::1", "http://h", "h/", "-h", "h,g", "é"]) {
    assertMatch(
      lineOf(file({ nodes: [{ id: "a", address: `${host}:1` }] })),
      /: nodes\[0\]\.address: ".+" is not a host, expected a name, an IPv4/,
    );
  }
});

Deno.test("config: settings outside their bounds are refused", () => {
  for (
    const [name, { default: fallback, min, max }] of Object.entries(SETTINGS)
  ) {
    assertEquals(min <= fallback && fallback <= max, true, name);
    for (
      const [value, line] of [
        [min - 1, `${min - 1} is out of range, expected ${min} to ${max}`],
        [max + 1, `${max + 1} is out of range, expected ${min} to ${max}`],
        [min + 0.5, `expected an integer, found ${min + 0.5}`],
        ["5", 'expected an integer, found "5"'],
        [null, "expected an integer, found null"],
      ]
    ) {
      assertLines([[
        { settings: { [name]: value } },
        `settings.${name}: ${line}`,
      ]]);
    }
  }
  assertEquals(parse({ settings: {} }).settings, defaultSettings());
  assertEquals(parse().settings, defaultSettings());
});

Deno.test("config: settings that contradict each other are refused", () => {
  const cases: [Record<string, number>, RegExp][] = [
    [
      { heartbeatTicks: 3 },
      /: settings\.electionTicksMin: 10 is too small, expected at least 12: 4 ×/,
    ],
    [
      { requestTimeoutMs: 1999 },
      /: settings\.requestTimeoutMs: 1999 is too small, expected at least 2000: 4 ×/,
    ],
  ];
  for (const [settings, line] of cases) {
    assertMatch(lineOf(file({ settings })), line);
  }
  parse({ settings: { electionTicksMin: 8, requestTimeoutMs: 1600 } });
});

Deno.test("config: the default settings replace a dead leader within two seconds", () => {
  const { tickMs, electionTicksMin } = defaultSettings();
  // Includes one election without a winner.
  assertEquals(4 * electionTicksMin * tickMs <= 2000, true);
});

Deno.test("config: clusters with one node, or an even number of nodes, get a warning", () => {
  const notices = (count: number) => parse({ nodes: nodes(count) }).notices;
  const [local] = nodes(1);
  const reachable = [
    { nodes: [{ ...local, address: "10.0.0.1:50051" }] },
    { nodes: [{ ...local, listen: "0.0.0.0:50051" }] },
    { nodes: [local], httpHosts: ["dkv.example.com"] },
  ];
  for (const part of reachable) {
    assertEquals(parse(part).notices, [
      "1 node tolerates no failure: the cluster is unavailable while it is down",
    ]);
  }
  assertEquals(notices(1), [], "a single node for development");
  assertEquals(notices(2), [
    "2 nodes tolerate no failure, the same as 1; 3 would tolerate 1 failure",
  ]);
  assertEquals(notices(4), [
    "4 nodes tolerate 1 failure, the same as 3; 5 would tolerate 2 failures",
  ]);
  assertEquals(notices(6), [
    "6 nodes tolerate 2 failures, the same as 5; 7 would tolerate 3 failures",
  ]);
  for (const count of [3, 5, 7]) assertEquals(notices(count), []);
});

Deno.test("config: an unknown node id is refused with the list of known ones", () => {
  const config = parse();
  assertEquals(nodeOf(config, "node3").port, 50053);
  const error = assertThrows(() => nodeOf(config, "node4"), DkvError);
  assertEquals(error.code, "CONFIG_INVALID");
  assertEquals(
    error.message,
    `${PATH}: nodes: no node has the id "node4", only node1, node2, node3`,
  );
});

Deno.test("config: the fingerprint depends on the name and the ids only", () => {
  const ids = ["node1", "node2", "node3"];
  const three = fingerprint("dkv", ids);
  assertMatch(three, /^[0-9a-f]{64}$/);
  assertEquals(fingerprint("dkv", ids.toReversed()), three);
  assertNotEquals(fingerprint("other", ids), three);
  assertNotEquals(fingerprint("dkv", ids.slice(1)), three);
});

needs(
  ["read", "write", "env"],
  "config: the published JSON Schema is current",
  () => {
    const schema = z.toJSONSchema(CONFIG_FILE, {
      io: "input",
      target: "draft-7",
      // An editor must not suggest an empty list: dkv refuses it.
      override: ({ jsonSchema }) => {
        if (jsonSchema.type === "array") delete jsonSchema.default;
      },
    });
    assertGoldenJson("config/nodes.schema.json", schema);
    assertEquals(parse({ $schema: "nodes.schema.json" }), parse());
  },
);

needs(["read"], "config: config/nodes.json in the repository is valid", () => {
  const path = decodeURIComponent(
    new URL("../../config/nodes.json", import.meta.url).pathname,
  );
  const config = readConfig(path);
  assertEquals(config.nodes.map((node) => `${node.id} ${node.address}`), [
    "node1 127.0.0.1:50051",
    "node2 127.0.0.1:50052",
    "node3 127.0.0.1:50053",
  ]);
  assertEquals(config.settings, defaultSettings());
});

needs(
  ["read", "write"],
  "config: unreadable files are refused",
  async () => {
    await using dir = await tempDir();
    const line = (path: string) => {
      const error = assertThrows(() => readConfig(path), DkvError);
      assertEquals(error.code, "CONFIG_INVALID");
      return error.message;
    };
    assertEquals(
      line(`${dir.path}/none.json`),
      `${dir.path}/none.json: no such file`,
    );
    assertEquals(line(dir.path), `${dir.path}: is a directory`);
    const large = `${dir.path}/large.json`;
    await Deno.writeTextFile(large, " ".repeat(LIMITS.configBytesMax + 1));
    assertEquals(line(large), `${large}: 65537 bytes, at most 65536`);
  },
);
