/** The projects in `examples/`, installed and run as a user does. */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { eventually, TestCluster } from "../harness/cluster.ts";
import { freeAddresses } from "../harness/ports.ts";
import { ClusterTask as Program } from "../harness/cluster_task.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { outcomeOf, outputOf } from "../harness/outcome.ts";
import { programTest } from "../harness/programs.ts";
import { blocksOf } from "../harness/markdown.ts";
import { packInto } from "../harness/packed.ts";
import { type Client, connect } from "../../client/client.ts";
import { DATABASE, testReporting } from "./reporting_example.ts";

const EXAMPLES = `${ROOT}examples`;
const BUN = "bun@1.5.0";
const LINES_MAX = 150;
/** The chat is a whole application, with a page in React, and the report has its SQL. */
const LONGER_EXAMPLES: Readonly<Record<string, number>> = {
  chat: 500,
  reporting: 170,
};

/** The files of an example, without the folders that its installation adds. */
function filesOf(name: string): Deno.DirEntry[] {
  return [...Deno.readDirSync(`${EXAMPLES}/${name}`)].filter(({ isFile }) =>
    isFile
  );
}

/** A copy of an example, whose packages are installed. */
class Example {
  readonly path: string;
  /** The address of its web server. */
  readonly url: string;

  private constructor(path: string, address: string) {
    this.path = path;
    this.url = `http://${address}`;
  }

  /**
   * Copies an example next to `dist`. Its programs use free ports and the nodes of this cluster.
   */
  static async install(
    name: string,
    { dir, endpoints }: { dir: string; endpoints: string },
  ): Promise<Example> {
    const path = `${dir}/examples/${name}`;
    Deno.mkdirSync(path, { recursive: true });
    const [address = ""] = freeAddresses(1);
    for (const file of filesOf(name)) {
      const text = Deno.readTextFileSync(`${EXAMPLES}/${name}/${file.name}`)
        .replace(
          /(?<!\.)connect\(\)/,
          `connect("${endpoints}", { timeoutMs: 30_000 })`,
        )
        .replaceAll(/\b800\d\b/g, address.split(":")[1]!);
      Deno.writeTextFileSync(`${path}/${file.name}`, text);
    }
    const [copy] = Deno.readTextFileSync(`${EXAMPLES}/README.md`).match(
      /^mkdir .*vendor.*/m,
    )!;
    await outputOf(["-c", copy], { command: "bash", cwd: path });
    const options = { command: "npm", cwd: path };
    const args = ["install", "--no-audit", "--no-fund", "--loglevel=error"];
    const installed = await outcomeOf(args, options);
    assert(installed.success, installed.stderr);
    return new Example(path, address);
  }

  /** Starts a script of `package.json`. */
  start(script: string, ...more: readonly string[]): Program {
    const [command = "", ...args] = this.#script(script);
    return new Program(command, { args: [...args, ...more], cwd: this.path });
  }

  /** Sends a request to the web server, once it has started. */
  async fetch(path: string, init: RequestInit = {}): Promise<Response> {
    return await eventually(
      "the server responds",
      () => fetch(`${this.url}${path}`, init),
    );
  }

  async check(): Promise<void> {
    const files = Array.from(Deno.readDirSync(this.path), ({ name }) => name)
      .filter((name) => name.endsWith(".ts"));
    if (files.length === 0) return;
    const { success, stderr } = await outcomeOf(["check", "-q", ...files], {
      cwd: this.path,
    });
    assert(success, stderr);
  }

  #script(name: string): string[] {
    const text = Deno.readTextFileSync(`${this.path}/package.json`);
    return JSON.parse(text).scripts[name].split(" ");
  }
}

async function testSeats(example: Example): Promise<void> {
  await using _server = example.start("start");
  assertStringIncludes(await (await example.fetch("/")).text(), "Seats");
  const reserve = async (visitor: string) => {
    const init = { method: "PUT", body: visitor };
    const response = await example.fetch("/seats/A1", init);
    await response.body?.cancel();
    return response.status;
  };
  assertEquals([await reserve("Ann"), await reserve("Bob")], [201, 409]);
  const events = (await example.fetch("/seats")).body!.getReader();
  const { value } = await events.read();
  const text = new TextDecoder().decode(value);
  assertEquals(text, `data: {"seat":"A1","visitor":"Ann"}\n\n`);
  await events.cancel();
}

/**
 * The arguments of npx. With `exec`, Bun replaces the shell, and so gets the signal that ends it.
 */
function onBun(file: string): string[] {
  return ["--call", `exec bun ${file}`];
}

/** Logs Ann in to a shop, and returns her cookie. */
async function logIn(
  example: Example,
  shop: string,
  { cookie = "" } = {},
): Promise<string> {
  const init = { method: "POST", headers: { cookie } };
  const login = await example.fetch(`/login/${shop}/ann`, init);
  await login.text();
  return login.headers.get("set-cookie")!.split(";")[0]!;
}

/** A new shop has its own orders and limits, shares the worker, and can be erased. */
async function testSecondShop(example: Example, kv: Client): Promise<void> {
  const headers = { cookie: await logIn(example, "globex") };
  const send = async (method: string, path: string) =>
    await (await example.fetch(path, { method, headers })).json();
  const { id } = await send("POST", "/orders/fig");
  assertEquals((await send("GET", "/orders")).entries.length, 1);
  await eventually(
    "the receipt",
    async () => await kv.get(`shop-globex/receipts/${id}`) !== null,
  );
  await send("DELETE", "/shop");
  const late = await example.fetch("/orders/fig", { method: "POST", headers });
  assertEquals(
    [late.status, await late.text()],
    [410, "This shop has closed\n"],
  );
  assertEquals(await kv.count({ prefix: "shop-globex/" }), 0);
}

/** Places more orders than the limit allows, and kills the leader in between. */
async function testShop(example: Example, cluster: TestCluster): Promise<void> {
  await using server = example.start("start");
  const { path: cwd } = example;
  const bun = await outcomeOf(["install", "--no-save", BUN], {
    command: "npm",
    cwd,
  });
  if (!bun.success) {
    console.log("Bun can't be installed, so Node runs the worker");
  }
  await using _worker = bun.success
    ? new Program("npx", { args: onBun("worker.js"), cwd })
    : example.start("worker");
  const price = async () => await (await example.fetch("/prices/pear")).text();
  const firstPrice = await price();
  const oldLogin = { cookie: await logIn(example, "initech") };
  const cookie = await logIn(example, "acme", oldLogin);
  const order = async (headers: HeadersInit) => {
    const init = { method: "POST", headers };
    const response = await example.fetch("/orders/pear", init);
    return { status: response.status, text: await response.text() };
  };
  assertEquals((await order({})).status, 401);
  assertEquals((await order(oldLogin)).status, 401);
  const leader = await cluster.leader();
  const orders: string[] = [];
  await Promise.all(Array.from({ length: 8 }, async () => {
    while (true) {
      const { status, text } = await order({ cookie });
      if (status === 429) return;
      assertEquals(status, 201, text);
      if (orders.push(JSON.parse(text).id) === 40) await cluster.kill(leader);
    }
  }));
  assertEquals(orders.length, 100);
  assertEquals(await price(), firstPrice);
  await using kv = await connect(cluster.addresses);
  const receipts = () =>
    Array.fromAsync(kv.prefix("shop-acme/receipts/").list(), ({ key }) => key);
  orders.sort();
  await eventually(
    "all receipts",
    async () => (await receipts()).length >= orders.length,
  );
  assertEquals(await receipts(), orders);
  await testSecondShop(example, kv);
  await server[Symbol.asyncDispose]();
  const runtimes = [
    ["deno", "run", "-qA", "server.js"],
    ...bun.success ? [["npx", ...onBun("server.js")]] : [],
  ];
  for (const [command = "", ...args] of runtimes) {
    await using _ = new Program(command, { args, cwd });
    const own = await example.fetch("/orders", { headers: { cookie } });
    type Order = { key: string; value: { createdAt: string } };
    const { entries }: { entries: Order[] } = await own.json();
    assertEquals(entries.map(({ key }) => key).sort(), orders, command);
    const times = entries.map(({ value }) => Date.parse(value.createdAt));
    assertEquals(times, times.toSorted((a, b) => b - a), "newest first");
  }
  cluster.launch(leader);
  await cluster.ready(leader);
}

/** Installs Deno into the project as `examples/README.md` says, and runs its tests with it. */
async function testTesting({ path: cwd }: Example): Promise<void> {
  const text = Deno.readTextFileSync(`${EXAMPLES}/README.md`);
  let output = "";
  for (const line of ["npm install deno", "npm test"]) {
    assertStringIncludes(text, line);
    const [command = "", ...args] = line.split(" ");
    const { success, stdout, stderr } = await outcomeOf(args, { command, cwd });
    assert(success, stdout + stderr);
    output = stdout;
  }
  assertStringIncludes(output, "1 passed");
  // npm prefers this copy to a global installation.
  Deno.lstatSync(`${cwd}/node_modules/.bin/deno`);
}

async function testConfiguration(
  example: Example,
  cluster: TestCluster,
): Promise<void> {
  await using kv = await connect(cluster.addresses);
  await using _server = example.start("start");
  const text = async () => await (await example.fetch("/")).text();
  assertEquals(await text(), "Hello\n");
  await kv.put("settings/greeting", "Good evening");
  await eventually("new text", async () => await text() === "Good evening\n");
  await kv.delete("settings/greeting");
  await eventually("old text", async () => await text() === "Hello\n");
}

const TESTS: Readonly<
  Record<string, (example: Example, cluster: TestCluster) => Promise<void>>
> = {
  "configuration": testConfiguration,
  "seats": testSeats,
  "shop": testShop,
  "testing": testTesting,
};

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "examples: each project works",
  async (t) => {
    await using dir = await tempDir();
    if (!await packInto(`${dir.path}/dist`, t)) return;
    await using cluster = await TestCluster.start();
    const endpoints = cluster.addresses.join();
    for (const [name, test] of Object.entries(TESTS)) {
      await t.step(name, async () => {
        const options = { dir: dir.path, endpoints };
        const example = await Example.install(name, options);
        await example.check();
        await test(example, cluster);
      });
    }
  },
);

programTest(
  ["chromium", "node"],
  "examples: the chat outlasts a restart of its server",
  async (t) => {
    await using dir = await tempDir();
    if (!await packInto(`${dir.path}/dist`, t)) return;
    await using cluster = await TestCluster.start({ nodes: 1 });
    const address = cluster.address("node1");
    const { path, url } = await Example.install("chat", {
      dir: dir.path,
      endpoints: address,
    });
    await outputOf(["run", "check"], { command: "npm", cwd: path });
    const output = await outputOf([
      ...["run", "-qA", "--lock=tests/projects/browser/deno.lock", "--frozen"],
      ...[
        "--config=deno.json",
        "tests/projects/chat/visit.ts",
        path,
        url,
        `http://${address}/metrics`,
      ],
    ]);
    assertEquals(output, "done\n");
  },
);

programTest(
  ["postgres", "node"],
  "examples: the table for reports equals its collection after kills and a split",
  async (t) => {
    await using dir = await tempDir();
    if (!await packInto(`${dir.path}/dist`, t)) return;
    await using cluster = await TestCluster.start();
    const endpoints = `dkv://${cluster.addresses}/${DATABASE}`;
    const options = { dir: dir.path, endpoints };
    const { path } = await Example.install("reporting", options);
    await testReporting(path, cluster);
  },
);

needs(
  ["read"],
  "examples: the chat has the lines for React that the manual shows",
  () => {
    const squeezed = (text: string) => text.replace(/\s+/g, "");
    const chat = squeezed(
      filesOf("chat").map(({ name }) =>
        Deno.readTextFileSync(`${EXAMPLES}/chat/${name}`)
      ).join(""),
    );
    const parts = blocksOf(Deno.readTextFileSync(`${ROOT}docs/live.md`), "tsx")
      .flatMap((block) => block.split(/^\/\/.*/m));
    assertEquals(parts.map((part) => chat.includes(squeezed(part))), [
      true,
      true,
      true,
    ]);
  },
);

needs(["read"], "examples: each one is tested, short and typed", () => {
  const folders = Array.from(Deno.readDirSync(EXAMPLES))
    .filter(({ isDirectory }) => isDirectory).map(({ name }) => name).sort();
  // The folder `python` is tested by python_example_interop_test.ts.
  assertEquals(
    folders,
    [...Object.keys(TESTS), "chat", "python", "reporting"].sort(),
  );
  for (const folder of folders) {
    let lines = 0;
    for (const { name } of filesOf(folder)) {
      const text = Deno.readTextFileSync(`${EXAMPLES}/${folder}/${name}`);
      assert(
        !/\bany\b/.test(text.replace(/^\s*(\*|\/\/|\/\*).*$/gm, "")),
        name,
      );
      lines += text.split("\n").length;
    }
    assert(
      lines <= (LONGER_EXAMPLES[folder] ?? LINES_MAX),
      `${folder} has ${lines} lines`,
    );
  }
});
