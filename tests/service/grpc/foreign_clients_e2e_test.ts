/**
 * Clients in other languages and on other runtimes. `etcdctl`, which uses grpc-go, is tested in
 * `tests/service/etcd/etcdctl_interop_test.ts`.
 */

import { assertEquals } from "@std/assert";
import { fileURLToPath } from "node:url";
import { needs, NODE_NEEDS, tempDir } from "../../harness/needs.ts";
import { cannotFetch, outcomeOf } from "../../harness/outcome.ts";
import { programTest } from "../../harness/programs.ts";
import { startTestServer } from "./test_service.ts";

/** What the programs print. */
const EXPECTED = {
  unary: true,
  large: true,
  gzip: true,
  collect: true,
  chat: true,
  many: true,
  broken: ["ABORTED", "broken off", {}],
  failed: ["FAILED_PRECONDITION", "Schlüssel, 100 %\n", {}],
  metadata: ["FAILED_PRECONDITION", "", { "x-text": "a, b" }],
  deadline: "DEADLINE_EXCEEDED",
  missing: "UNIMPLEMENTED",
};

function pathOf(name: string): string {
  return fileURLToPath(new URL(name, import.meta.url));
}

async function testClient(program: string, path: string): Promise<void> {
  await using server = await startTestServer();
  const { stdout, stderr } = await new Deno.Command(program, {
    args: [path, server.address],
    stdin: "null",
  }).output();
  const decoder = new TextDecoder();
  const text = decoder.decode(stdout);
  assertEquals(text === "" ? decoder.decode(stderr) : "", "");
  assertEquals(JSON.parse(text), EXPECTED);
}

programTest(
  ["python3-grpcio"],
  "grpc server: a client in Python",
  () => testClient("python3-grpcio", pathOf("grpcio.py")),
);

needs(
  [...NODE_NEEDS, "run", "node"],
  "grpc server: grpc-js on Node",
  async (t) => {
    await using dir = await tempDir();
    const config = `${dir.path}/deno.json`;
    const program = `${dir.path}/client.mjs`;
    const imports = Deno.readTextFileSync(pathOf("../../../imports.json"));
    Deno.writeTextFileSync(
      config,
      JSON.stringify({ nodeModulesDir: "auto", ...JSON.parse(imports) }),
    );
    Deno.copyFileSync(pathOf("node_client.mjs"), program);
    // Makes the directory node_modules, where Node finds grpc-js.
    const cache = ["cache", "-q", `--config=${config}`, program];
    if (await cannotFetch(t, await outcomeOf(cache))) return;
    await testClient("node", program);
  },
);
