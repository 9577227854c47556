/** Runs the recipes of docs/frameworks.md with the real Next.js and Vitest. */

import { assertEquals, assertMatch } from "@std/assert";
import { dirname } from "node:path";
import { eventually, ONE_NODE, TestCluster } from "../harness/cluster.ts";
import { ClusterTask as Program } from "../harness/cluster_task.ts";
import { blocksOf } from "../harness/markdown.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../harness/needs.ts";
import { PackedProject } from "../harness/packed.ts";
import { freeAddresses } from "../harness/ports.ts";

const PACKAGES = [
  "next@16.5.3",
  "react@19.3.1",
  "react-dom@19.3.1",
  "typescript@7.1.2",
  "@types/node@26.6.13",
  "@types/react@19.3.5",
  "vitest@5.1.2",
];

/** A route that tells which edit of `lib/kv.ts` has loaded, and how many clients it has seen. */
const PROBE = `import { edit, kv } from "../../lib/kv";
export function GET() {
  const clients = (globalThis.clients ??= new Set()).add(kv);
  return Response.json({ edit, clients: clients.size });
}`;

/** The files that the page shows, by the paths in their first lines. */
function filesOfPage(): ReadonlyMap<string, string> {
  return new Map(
    blocksOf(Deno.readTextFileSync(`${ROOT}docs/frameworks.md`), "ts")
      .map((text) => [text.match(/^\/\/ (\S+)/)![1]!, text]),
  );
}

function write(project: PackedProject, path: string, text: string): void {
  Deno.mkdirSync(dirname(`${project.path}/${path}`), { recursive: true });
  project.write(path, text);
}

/** Runs the page's test files at the same time, with a copy of the file for a shared client. */
async function testVitest(project: PackedProject): Promise<void> {
  write(
    project,
    "app/visits/copy.test.ts",
    filesOfPage().get("app/visits/route.test.ts")!,
  );
  const options = [
    "--maxWorkers=2",
    "--testTimeout=60000",
    "--hookTimeout=60000",
  ];
  const output = await project.run(
    "npx",
    "--no-install",
    "vitest",
    "run",
    ...options,
  );
  assertMatch(output, /Tests +6 passed/);
}

async function testNext(project: PackedProject): Promise<void> {
  await using cluster = await TestCluster.start(ONE_NODE);
  const editClient = (edit: number) =>
    project.write(
      "lib/kv.ts",
      `${filesOfPage().get("lib/kv.ts")}export const edit = ${edit};\n`,
    );
  editClient(0);
  write(project, "app/probe/route.js", PROBE);
  const [address = ""] = freeAddresses(1);
  const [host = "", port = ""] = address.split(":");
  await using next = new Program("node", {
    args: ["node_modules/next/dist/bin/next", "dev", "-H", host, "-p", port],
    cwd: project.path,
    env: {
      DKV_ENDPOINTS: cluster.addresses.join(),
      NEXT_TELEMETRY_DISABLED: "1",
    },
  });
  await next.waitForLine("Ready in");
  const call = async (path: string, method = "GET") => {
    const response = await fetch(`http://${address}${path}`, { method });
    const text = await response.text();
    assertEquals(response.status, 200, next.output);
    return JSON.parse(text);
  };
  assertEquals(await call("/edge"), { last: null });
  assertEquals(await call("/visits", "POST"), { visits: 1 });
  await eventually(
    "the listener's write",
    async () => (await call("/edge")).last !== null,
  );
  await call("/probe");
  editClient(1);
  await eventually("the reload", async () => (await call("/probe")).edit === 1);
  assertEquals(await call("/probe"), { edit: 1, clients: 1 });
  assertEquals(await call("/visits", "POST"), { visits: 2 });
}

needs(
  [...CLUSTER_NEEDS, "node", "npm"],
  "frameworks: the recipes work",
  async (t) => {
    await using dir = await tempDir();
    const project = await PackedProject.create(t, dir);
    if (project === null) return;
    for (const [path, text] of filesOfPage()) write(project, path, text);
    const install =
      "npm install --prefix . --no-audit --prefer-offline ./*.tgz";
    await project.run("bash", "-c", [install, ...PACKAGES].join(" "));
    await t.step("Vitest", () => testVitest(project));
    await t.step("Next.js", () => testNext(project));
  },
);
