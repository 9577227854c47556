import { assert, assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { parseTarget } from "../../../client/transport/connect_target.ts";
import { needs } from "../../harness/needs.ts";

Deno.test("connect_target: a URL has the login, the addresses, the database and TLS", () => {
  assertEquals(parseTarget("dkv://a:1"), { addresses: ["a:1"] });
  assertEquals(parseTarget("dkvs://ann:p@ss/:%25?@a:1,[::1]:2/shop"), {
    addresses: ["a:1", "[::1]:2"],
    tls: true,
    user: "ann",
    password: "p@ss/:%?",
    database: "shop",
  });
});

Deno.test("connect_target: no error repeats a password", () => {
  for (
    const given of [
      "redis://ann:secret@a:1",
      "dkv://ann:secret",
      "dkv://ann:secret%@a:1",
      "dkv://ann:secret@a:0",
      "dkv://a:1?password=secret",
      "dkv://a:1?key=secret",
      "ann:secret@a:1",
      ["dkv://ann:secret@a:1"],
    ]
  ) {
    const error = assertThrows(() => parseTarget(given), DkvError);
    assertEquals(error.code, "CONFIG_INVALID");
    assert(!Deno.inspect(error).includes("secret"), error.message);
  }
});

/** Runs `print_databases.ts`, which may read only the `readable` variables. */
async function databasesOf(
  calls: readonly object[],
  { env, readable = "DKV_*" }: {
    env: Record<string, string>;
    readable?: string;
  },
): Promise<string[]> {
  const program = new URL("print_databases.ts", import.meta.url).href;
  const flags = [
    "-q",
    "--no-prompt",
    "--allow-read",
    `--allow-env=${readable}`,
  ];
  const { stdout, stderr } = await new Deno.Command(Deno.execPath(), {
    args: [
      "run",
      ...flags,
      program,
      ...calls.map((call) => JSON.stringify(call)),
    ],
    env,
  }).output();
  assertEquals(new TextDecoder().decode(stderr), "");
  return new TextDecoder().decode(stdout).trim().split("\n");
}

needs(
  ["read", "run"],
  "connect_target: DKV_DATABASE is never ignored for DKV_ENDPOINTS",
  async () => {
    const endpoints = "a:1, b:2", refused = "CONFIG_INVALID";
    const env = { DKV_ENDPOINTS: endpoints, DKV_DATABASE: "staging" };
    const fromVariable = [{}, { endpoints }, { endpoints: ["a:1", "b:2"] }];
    const explicit = [
      { endpoints, database: "shop" },
      { endpoints: "c:3" },
      { endpoints, isCommandLine: true },
    ];
    const calls = [...fromVariable, ...explicit];
    const meant = ["shop", "default", "default"];
    assertEquals(await databasesOf(calls, { env }), [
      "staging",
      refused,
      refused,
      ...meant,
    ]);
    const readable = "DKV_ENDPOINTS";
    assertEquals(await databasesOf(calls, { env, readable }), [
      ...Array(4).fill(refused),
      ...meant.slice(1),
    ]);
    assertEquals(
      await databasesOf([{}, { endpoints }], { env, readable: "OTHER" }),
      [refused, "default"],
    );
    const unset = { ...env, DKV_DATABASE: "" };
    assertEquals(await databasesOf([{ endpoints }], { env: unset }), [
      "default",
    ]);
  },
);

needs(
  ["read", "run"],
  "connect_target: a variable that disagrees with the URL is refused, unless an option decides",
  async () => {
    const [one, other] = ["1", "2"].map((digit) => digit.repeat(32));
    const file = new URL(import.meta.url).pathname;
    const query = new URLSearchParams({ clusterId: one!, ca: file });
    const endpoints = `dkvs://ann:secret@a:1/shop?${query}`;
    const agreeing = {
      DKV_ENDPOINTS: endpoints,
      DKV_DATABASE: "shop",
      DKV_CLUSTER_ID: one!,
      DKV_USER: "ann",
      DKV_PASSWORD: "secret",
      DKV_CA: file,
    };
    const calls = [{}, { endpoints }];
    assertEquals(await databasesOf(calls, { env: agreeing }), ["shop", "shop"]);
    const settled = {
      DKV_DATABASE: { database: "shop" },
      DKV_CLUSTER_ID: { clusterId: one },
      DKV_USER: { user: "bob" },
      DKV_PASSWORD: { password: "other" },
      DKV_CA: { tls: true },
      DKV_CERT: { tls: true },
    };
    await Promise.all(
      Object.entries(settled).map(async ([name, option]) => {
        const env = { ...agreeing, [name]: other! };
        assertEquals(
          await databasesOf([...calls, option, { endpoints, ...option }], {
            env,
          }),
          ["CONFIG_INVALID", "CONFIG_INVALID", "shop", "shop"],
          name,
        );
      }),
    );
  },
);
