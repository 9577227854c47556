import {
  assert,
  assertEquals,
  assertMatch,
  assertNotEquals,
  assertThrows,
} from "@std/assert";
import { type Config, parseConfig } from "../../base/config.ts";
import {
  DenoKvDatabases,
  DEVELOPMENT_TOKEN,
} from "../../service/denokv/databases.ts";
import { DkvError } from "../../base/errors.ts";
import { needs, tempDir } from "../harness/needs.ts";

const A = "token-a-token-a-token-a";
const B = "token-b-token-b-token-b";

function config(
  databases: unknown,
  {
    address = "127.0.0.1:50051",
    http = "127.0.0.1:8051",
    limits,
    cluster = "dkv",
  }: {
    address?: string;
    http?: string;
    limits?: object;
    cluster?: string;
  } = {},
): Config {
  const nodes = [{ id: "node1", address, http }];
  const kvConnect = { databases, limits };
  return parseConfig(JSON.stringify({ cluster, nodes, kvConnect }), "n.json");
}

/** The message of the expected error. */
function errorOf(run: () => unknown): string {
  const error = assertThrows(run);
  assert(error instanceof DkvError);
  assertEquals(error.code, "CONFIG_INVALID");
  return error.message;
}

Deno.test("databases: a token gives access to its own database only", () => {
  const databases = new DenoKvDatabases(
    config([{ name: "a", tokens: [A] }, { name: "b", tokens: [B] }]),
  );
  const [a, b] = [databases.forAccessToken(A), databases.forAccessToken(B)];
  assertEquals([a?.database.name, b?.database.name], ["a", "b"]);
  assertNotEquals(a?.database.id, b?.database.id);
  assertEquals(databases.forDataToken(a?.dataToken ?? "")?.database.name, "a");
  assertEquals(databases.forDataToken(A), null);
  assertEquals(databases.forAccessToken(a?.dataToken ?? ""), null);
  for (const token of ["", "a", `${A} `, DEVELOPMENT_TOKEN]) {
    assertEquals([
      databases.forAccessToken(token),
      databases.forDataToken(token),
    ], [
      null,
      null,
    ]);
  }
});

Deno.test("databases: ids and data tokens are the same on all nodes, and never change", () => {
  const open = (cluster: string, tokens: string[]) =>
    new DenoKvDatabases(config([{ name: "a", tokens }], { cluster }))
      .forAccessToken(
        A,
      );
  assertEquals(open("dkv", [A]), open("dkv", [B, A]));
  // A different id would break existing clients.
  assertEquals(
    open("dkv", [A])?.database.id,
    "3eb924ba-1cf9-82ac-af3a-7978bc5dbbed",
  );
  assertNotEquals(open("dkv", [A])?.database.id, open("x", [A])?.database.id);
});

Deno.test("databases: the built-in token is valid on loopback addresses only", () => {
  // The second one is for users.
  const open = [{ name: "a" }, { name: "b" }];
  for (const http of ["127.0.0.1:8051", "localhost:8051", "[::1]:8051"]) {
    const databases = new DenoKvDatabases(config(open, { http }));
    assertEquals(
      databases.forAccessToken(DEVELOPMENT_TOKEN)?.database.name,
      "a",
      http,
    );
    assertEquals(databases.forAccessToken("anything"), null);
  }
  for (
    const exposed of [
      { http: "10.0.0.1:8051" },
      { http: "example.org:8051" },
      // Nodes pass requests on to each other through this address.
      { address: "10.0.0.1:50051" },
    ]
  ) {
    const databases = new DenoKvDatabases(config(open, exposed));
    assertEquals(databases.forAccessToken(DEVELOPMENT_TOKEN), null);
  }
});

Deno.test("databases: error messages do not contain tokens", () => {
  const cases: [unknown, RegExp][] = [
    [[], /kvConnect\.databases: empty, expected at least 1 element$/],
    [[{ name: "A" }], /databases\[0\]\.name: "A" is not a valid name/],
    [
      [{ name: "a/b", tokens: [A] }],
      /databases\[0\]\.name: .* is not a valid name/,
    ],
    [[{ name: "a", token: A }], /databases\[0\]\.token: unknown field/],
    [[{ name: "a", tokens: ["short"] }], /tokens\[0\]: invalid token/],
    [[{ name: "a", tokens: [`${A} x`] }], /tokens\[0\]: invalid token/],
    [[{ name: "a", tokens: [] }], /tokens: empty/],
    [
      [{ name: "a", tokens: [A] }, { name: "a", tokens: [B] }],
      /databases\[1\]: the name "a" is already used/,
    ],
    [
      [{ name: "a", tokens: [A] }, { name: "b", tokens: [A] }],
      /databases\[1\]: a token is already used/,
    ],
  ];
  for (const [databases, expected] of cases) {
    const line = errorOf(() => config(databases));
    assertMatch(line, expected);
    assertEquals(line.includes(A) || line.includes("short"), false);
  }
  const one = [{ name: "a", tokens: [A] }];
  assertMatch(
    errorOf(() => config(one, { limits: { valueBytesMax: 1000 } })),
    /limits\.valueBytesMax: 1000 is out of range, expected 65536 to 1024000$/,
  );
  assertEquals(
    config(one, { limits: { checksMax: 500 } }).denoKv.limits.checksMax,
    500,
  );
});

needs(["read", "write"], "databases: reads tokens from a file", async () => {
  await using dir = await tempDir();
  const tokenFile = `${dir.path}/tokens`;
  const read = () => new DenoKvDatabases(config([{ name: "a", tokenFile }]));
  assertMatch(errorOf(read), /^Cannot read the token file .* of database a: /);
  await Deno.writeTextFile(tokenFile, `${A}\n${B}\n`);
  assertEquals(read().forAccessToken(B)?.database.name, "a");
  assertEquals(read().forAccessToken(DEVELOPMENT_TOKEN), null);
  await Deno.writeTextFile(tokenFile, `${A}\nshort\n`);
  const line = errorOf(read);
  assertMatch(line, /must have 1 to 16 lines, .*; line 2 is invalid$/);
  assertEquals(line.includes("short"), false);
  await Deno.writeTextFile(tokenFile, "\n");
  assertMatch(errorOf(read), /must have 1 to 16 lines/);
});
