/** `deno task demo`, in a private cluster and in a running one. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertStringIncludes,
} from "@std/assert";
import { clusterTest } from "../../harness/cluster.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { CLUSTER_NEEDS, needs, ROOT, tempDir } from "../../harness/needs.ts";
import { type Outcome, outcomeOf } from "../../harness/outcome.ts";

const DEMO = ["task", "-q", "demo", "--"];

function demo(...args: readonly string[]): Promise<Outcome> {
  return outcomeOf([...DEMO, ...args]);
}

/** The directories of demos that still exist. */
function demoDirectories(): string[] {
  try {
    return Array.from(Deno.readDirSync(`${ROOT}.tmp`), ({ name }) => name)
      .filter((name) => name.startsWith("dkv-demo-"));
  } catch (error) {
    if (error instanceof Deno.errors.NotFound) return [];
    throw error;
  }
}

needs(
  CLUSTER_NEEDS,
  "demo: in a private cluster, which it deletes",
  async () => {
    const before = demoDirectories();
    // A shell with a path for libraries, and with another program that is called deno.
    await using bin = await tempDir();
    Deno.writeTextFileSync(`${bin.path}/deno`, "#!/bin/sh\nexit 1\n", {
      mode: 0o755,
    });
    const { code, stdout, stderr } = await outcomeOf([...DEMO, "--private"], {
      env: { LD_LIBRARY_PATH: "/opt/lib", PATH: bin.path },
    });
    assertEquals({ code, stderr }, { code: 0, stderr: "" }, stdout);
    assertEquals(demoDirectories(), before);
    // deno-lint-ignore no-control-regex
    assert(!/\x1b/.test(stdout), "no colors, because this isn't a terminal");
    assertMatch(stdout, /earth +blue +1 +2 +✓ +✓ +✓\n/);
    assertMatch(stdout, /mars +rusty red +2 +\d+ +✓ +✓ +✓\n/);
    assertMatch(stdout, /now( +not found){3}\n/);
    assertMatch(stdout, /(ann|bob) +node\d +taken +(ann|bob) has it since/);
    assertStringIncludes(
      stdout,
      "the watch has received all 7 changes in order",
    );
    assertMatch(stdout, /Kill the leader, node\d/);
    assertMatch(stdout, /writes paused for \d+\.\d\d s/);
    assertMatch(stdout, /node\d has all [\d,]+ acknowledged writes/);
    assertMatch(
      stdout,
      /caught up within \d+\.\d\d s: all nodes have the same state/,
    );
    const lastTable = stdout.slice(stdout.lastIndexOf("NODE "));
    assertEquals(lastTable.match(/node\d(?= +(leader|follower))/g), [
      "node1",
      "node2",
      "node3",
    ]);
    assertMatch(stdout, /✓ 6 steps, all results verified/);
    assertEquals(stdout.match(/✗|\bat .*:\d+:\d+|\binfo\b|\bwarn\b/g), null);
  },
);

clusterTest(
  "demo: in a running cluster it kills no node and deletes its keys",
  { inProcess: true },
  async (cluster) => {
    const bytes = new TextEncoder().encode("kept");
    await cluster.call(
      "node1",
      "KeyValue.Put",
      { key: bytes, value: bytes },
      { timeoutMs: 30_000 },
    );
    const { code, stdout, stderr } = await demo(
      "--endpoints",
      cluster.addresses.join(","),
    );
    assertEquals({ code, stderr }, { code: 0, stderr: "" }, stdout);
    assertStringIncludes(stdout, "no node is killed");
    assertStringIncludes(stdout, "deno task demo -- --private");
    assertStringIncludes(
      stdout,
      "all nodes have the same state at the same index",
    );
    assertMatch(stdout, /✓ 5 steps, all results verified/);
    assertEquals(cluster.running(), cluster.ids);
    for (const { keys } of await cluster.agreed()) assertEquals(keys, 1);
  },
);

needs(
  CLUSTER_NEEDS,
  "demo: invalid arguments point to the help",
  async () => {
    for (const args of [["--nodes=3"], ["--endpoints="], ["extra"]]) {
      const { code, stdout, stderr } = await demo(...args);
      assertEquals({ code, stdout }, { code: 2, stdout: "" });
      assertMatch(stderr, /See: dkv demo --help/);
    }
  },
);

needs(
  CLUSTER_NEEDS,
  "demo: an unreachable cluster is reported in one line",
  async () => {
    const { code, stdout, stderr } = await demo(
      `--endpoints=${freeAddresses(1)}`,
    );
    assertEquals({ code, stderr }, { code: 1, stderr: "" });
    assertMatch(stdout.trim(), /^✗ [^\n]*127\.0\.0\.1:\d+[^\n]*$/);
  },
);
