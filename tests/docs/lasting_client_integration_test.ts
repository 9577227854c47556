/** A reader copies the line that connects from a page, and adds a server or a worker below it. */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { connect } from "../../client/client.ts";
import { openKv } from "../../client/denokv/kv.ts";
import { clusterTest, ONE_NODE, type TestCluster } from "../harness/cluster.ts";
import { ROOT } from "../harness/needs.ts";

const PAGES: readonly string[] = [
  "README.md",
  "docs/tutorial.md",
  "docs/guide.md",
  "docs/queues.md",
];
const TIMEOUT_MS = 60_000;

/** The different words with which the first examples of the pages declare their clients. */
function declarations(): Set<string> {
  return new Set(PAGES.map((path) => {
    const page = Deno.readTextFileSync(ROOT + path);
    const [, words] = page.match(/^(.*) kv = await connect\(/m) ?? [];
    assert(words !== undefined, `${path} doesn't connect`);
    return words;
  }));
}

/** Starts a program that declares its client `kv` with `declaration`, and goes on with `rest`. */
function start(
  cluster: TestCluster,
  { declaration, rest }: { declaration: string; rest: string },
): Subprocess {
  const path = cluster.path(`${crypto.randomUUID()}.ts`);
  Deno.writeTextFileSync(
    path,
    `import { connect } from "${import.meta.resolve("../../client/client.ts")}";
    ${declaration} kv = await connect("${cluster.addresses}", { timeoutMs: ${TIMEOUT_MS} });
    ${rest}`,
  );
  return new Subprocess(Deno.execPath(), {
    args: ["run", "-q", "--no-prompt", "--allow-net=127.0.0.1", path],
    cwd: ROOT,
  });
}

/** The answer of a web server that counts visits, or reports the error of its client. */
async function visit(cluster: TestCluster, declaration: string) {
  const rest = `const { addr } = Deno.serve({
      hostname: "127.0.0.1",
      port: 0,
      onListen() {},
      onError: (error) => new Response(String(error), { status: 500 }),
    }, async () => Response.json(await kv.increment("visits")));
    console.log("http://127.0.0.1:" + addr.port);`;
  await using server = start(cluster, { declaration, rest });
  const response = await fetch(await server.waitForLine("http://"));
  return { status: response.status, text: await response.text() };
}

clusterTest(
  "docs: a server below the line that connects answers",
  ONE_NODE,
  async (cluster) => {
    for (const declaration of declarations()) {
      const { status, text } = await visit(cluster, declaration);
      assertEquals(status, 200, `${declaration}: ${text}`);
    }
  },
);

clusterTest(
  "docs: a worker below the line that connects runs its job",
  ONE_NODE,
  async (cluster) => {
    await using kv = await connect(cluster.addresses, {
      timeoutMs: TIMEOUT_MS,
    });
    const rest =
      `await kv.queue("photos").listen((job) => console.log("resizing", job.text()));
    console.log("the last line has run");`;
    for (const declaration of declarations()) {
      await using worker = start(cluster, { declaration, rest });
      await worker.waitForLine("the last line has run");
      await kv.queue("photos").enqueue("cat.jpg");
      await worker.waitForLine("resizing cat.jpg");
    }
  },
);

clusterTest(
  "docs: the error of a closed client names `await using`",
  ONE_NODE,
  async (cluster) => {
    const { status, text } = await visit(cluster, "await using");
    assertEquals([status, text.includes("`await using`")], [500, true], text);

    const denoKv = await openKv(cluster.addresses.join());
    await denoKv[Symbol.asyncDispose]();
    await assertRejects(
      () => denoKv.get(["visits"]),
      Deno.errors.BadResource,
      "`await using`",
    );
  },
);
