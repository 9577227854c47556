/** Checks identities and refusals, as functions and with real nodes. */

import {
  assert,
  assertEquals,
  assertMatch,
  assertNotEquals,
  assertStringIncludes,
  assertThrows,
} from "@std/assert";
import { DkvError, type ErrorCode } from "../../../base/errors.ts";
import {
  asMember,
  type IdentityOptions,
  KnownMembers,
  type MemberIdentity,
  openIdentity,
  retire,
  saveIdentity,
} from "../../../cluster/peer/identity.ts";
import { ManualJsonDisk } from "../../base/files/manual_json_disk.ts";
import { NodeProcess, type NodeSpec } from "../../../cli/launch/launcher.ts";
import { parseConfig } from "../../../base/config.ts";
import { clusterTest, eventually, TestCluster } from "../../harness/cluster.ts";
import { CLUSTER_NEEDS, directoryTest, needs } from "../../harness/needs.ts";
import { CLUSTER_VERSION_MAX } from "../../../base/version.ts";

function options(
  directory: string,
  changes: Partial<IdentityOptions> = {},
): IdentityOptions {
  return {
    directory,
    cluster: "test",
    founders: ["node1", "node2"],
    nodeId: "node1",
    ...changes,
  };
}

/** The identity of a new directory whose node has bootstrapped a cluster. */
function bootstrap(directory: string): MemberIdentity {
  const identity = openIdentity(options(directory));
  const member = asMember(identity, { isInitialMember: true });
  saveIdentity(directory, member);
  return member;
}

/** Asserts that `run` throws an error with this code, whose message contains all of `says`. */
function assertRefuses(
  run: () => unknown,
  { code, says }: { code: ErrorCode; says: readonly string[] },
): void {
  const error = assertThrows(run, DkvError);
  assertEquals(error.code, code, error.message);
  for (const part of says) assertStringIncludes(error.message, part);
}

directoryTest("identity: a directory keeps its identity", (root) => {
  const directory = `${root}/a/b`;
  const first = openIdentity(options(directory));
  assertEquals(first.memberId, null);
  assertMatch(first.incarnation, /^[0-9a-f]{32}$/);
  assertEquals(openIdentity(options(directory)), first);
  // Without data, the directory follows the configuration file.
  const nodes = ["node1"];
  const { founders, incarnation } = openIdentity(
    options(directory, { founders: nodes }),
  );
  assertEquals([founders, incarnation], [nodes, first.incarnation]);
  const member = bootstrap(directory);
  assertEquals(member, {
    ...first,
    memberId: "node1",
    format: CLUSTER_VERSION_MAX,
  });
  assertEquals(openIdentity(options(directory)), member);
  const other = openIdentity(options(`${root}/c`));
  assertNotEquals(other.incarnation, first.incarnation);
});

directoryTest(
  "identity: other users of the machine can't read a data directory",
  (root) => {
    const [created, existing] = [`${root}/a/b`, `${root}/c`];
    Deno.mkdirSync(existing, { mode: 0o755 });
    for (const directory of [created, existing]) {
      // The least strict one. It applies to the whole process, so only for a moment.
      const umask = Deno.umask(0);
      try {
        openIdentity(options(directory));
      } finally {
        Deno.umask(umask);
      }
      const { mode } = Deno.statSync(directory);
      assertEquals((mode ?? 0) & 0o777, 0o700, directory);
    }
  },
);

directoryTest(
  "identity: a directory of another node is refused, naming both",
  (directory) => {
    bootstrap(directory);
    const cases: [Partial<IdentityOptions>, string[]][] = [
      [{ nodeId: "node2" }, ["node1", "node2"]],
      [{ cluster: "other" }, ["test", "other"]],
    ];
    for (const [changes, says] of cases) {
      assertRefuses(() => openIdentity(options(directory, changes)), {
        code: "IDENTITY_MISMATCH",
        says: [directory, ...says],
      });
    }
  },
);

directoryTest(
  "identity: a directory keeps its initial members when the configuration file lists more nodes",
  (directory) => {
    const path = `${directory}/identity.json`;
    const first = bootstrap(directory);
    assertEquals(first.founders, ["node1", "node2"]);
    const grown = options(directory, { founders: ["node3", "node2", "node1"] });
    assertEquals(openIdentity(grown), first);
    const wrong = { ...first, founders: ["node1"] };
    Deno.writeTextFileSync(path, JSON.stringify(wrong));
    assertRefuses(() => openIdentity(grown), {
      code: "DATA_CORRUPT",
      says: [path, "founders"],
    });
  },
);

directoryTest(
  "identity: a node that joins gets a member id of its own, and keeps it",
  (directory) => {
    const identity = openIdentity(options(directory));
    const first = asMember(identity, { isInitialMember: false });
    saveIdentity(directory, first);
    assertEquals(first.memberId, `node1/${first.incarnation.slice(0, 12)}`);
    assertEquals(openIdentity(options(directory)), first);
  },
);

directoryTest(
  "identity: a damaged file is refused and not overwritten",
  (directory) => {
    const path = `${directory}/identity.json`;
    const identity = bootstrap(directory);
    const damaged: [string, ErrorCode][] = [
      ["", "DATA_CORRUPT"],
      ["{", "DATA_CORRUPT"],
      ["null", "DATA_CORRUPT"],
      ["[]", "DATA_CORRUPT"],
      ["{}", "DATA_CORRUPT"],
      [JSON.stringify({ ...identity, incarnation: "" }), "DATA_CORRUPT"],
      [JSON.stringify({ ...identity, memberId: "node2" }), "DATA_CORRUPT"],
      [JSON.stringify({ ...identity, format: 99 }), "FORMAT_UNSUPPORTED"],
    ];
    for (const [text, code] of damaged) {
      Deno.writeTextFileSync(path, text);
      assertRefuses(() => openIdentity(options(directory)), {
        code,
        says: [directory],
      });
      assertEquals(Deno.readTextFileSync(path), text);
    }
    Deno.removeSync(path);
    for (const name of ["default.db", "default.db-log.12"]) {
      Deno.writeTextFileSync(`${directory}/${name}`, "");
      assertRefuses(() => openIdentity(options(directory)), {
        code: "DATA_CORRUPT",
        says: [directory, `${name},`, "identity.json"],
      });
      Deno.removeSync(`${directory}/${name}`);
    }
  },
);

directoryTest(
  "identity: a retired directory is refused, with the reason",
  (directory) => {
    openIdentity(options(directory));
    for (const code of ["DATA_CORRUPT", "MEMBERSHIP_REFUSED"] as const) {
      retire(directory, new DkvError(code, "never again"));
      assertRefuses(() => openIdentity(options(directory)), {
        code,
        says: ["never again"],
      });
    }
  },
);

directoryTest(
  "identity: a member with a new data directory is refused",
  async (directory) => {
    const known = new KnownMembers(directory);
    const first = { incarnation: "aa", position: 3 };
    const other = { incarnation: "bb", position: 3 };
    assertEquals(known.refusalOf("node2", first), null);
    await new Promise((resolve) => known.remember("node2", first, resolve));
    assertEquals(known.refusalOf("node2", first), null);
    assertStringIncludes(known.refusalOf("node2", other) ?? "", "new data");
    assertEquals(known.refusalOf("node2/bb", other), null);
    // The same after a restart.
    const again = new KnownMembers(directory);
    assertEquals(again.refusalOf("node2", first), null);
    assertStringIncludes(again.refusalOf("node2", other) ?? "", "node2");
    // An older copy of the directory.
    again.advance("node2", 5);
    again.advance("node2", 4);
    assertStringIncludes(again.refusalOf("node2", first) ?? "", "older copy");
    assertEquals(again.positionOf("aa"), 5);
    again.close();
    assertEquals(new KnownMembers(directory).positionOf("aa"), 5);
    again.bootstrap(new Map([["node1", "dd"], ["node2", "ee"]]));
    assertEquals(
      [...new KnownMembers(directory).founders],
      [["node1", "dd"], ["node2", "ee"]],
    );
    for (const text of ["", "[]", "null", '{"node2":1}', '{"node2":""}']) {
      Deno.writeTextFileSync(`${directory}/peers.json`, text);
      assertRefuses(() => new KnownMembers(directory), {
        code: "DATA_CORRUPT",
        says: [`${directory}/peers.json`],
      });
    }
  },
);

Deno.test("identity: a node with a full disk admits a new member, and saves it once it has space", () => {
  const disk = new ManualJsonDisk();
  const known = new KnownMembers("data", disk);
  known.remember("node4/aa", { incarnation: "aa", position: 3 }, () => {});
  assertEquals(known.isSaving("node4/aa"), true);
  disk.endWrite(Object.assign(new Error("full"), { code: "ENOSPC" }));
  assertEquals(known.isSaving("node4/aa"), false);
  assertEquals(known.positionOf("aa"), 3);
  known.save(() => {});
  disk.endWrite();
  assertEquals(new KnownMembers("data", disk).positionOf("aa"), 3);
});

// ------------------------------------------------------------------ real nodes

/** Starts a node that must refuse to run. Returns its only line of output. */
async function refusalOf(spec: NodeSpec): Promise<string> {
  const process = new NodeProcess(spec);
  const timer = setTimeout(() => process.kill("SIGKILL"), 20_000);
  const { code, signal } = await process.exited;
  clearTimeout(timer);
  const text = process.lines.join("\n");
  assertEquals([code, signal], [1, null], text);
  assertEquals(process.lines.length, 1, text);
  return text;
}

function specOf(
  cluster: TestCluster,
  id: string,
  changes: Partial<NodeSpec> & { text?: (text: string) => string } = {},
): NodeSpec {
  const { text = (same: string) => same, ...rest } = changes;
  const path = cluster.path(`${id}-${crypto.randomUUID()}.json`);
  Deno.writeTextFileSync(
    path,
    text(Deno.readTextFileSync(cluster.configPath)),
  );
  const config = parseConfig(Deno.readTextFileSync(path), path);
  return { config, id, dataDir: cluster.dataDir(id), ...rest };
}

clusterTest(
  "identity: a node that cannot start prints one line with the reason, and exits with 1",
  { inProcess: true },
  async (cluster) => {
    // Another process uses both the data directory and the address.
    const arriving = `${cluster.dataDir("node1")}/incoming-0a.db`;
    Deno.writeTextFileSync(arriving, "");
    const used = await refusalOf(specOf(cluster, "node1"));
    assertStringIncludes(used, cluster.dataDir("node1"));
    assertMatch(used, /another process/);
    // The running node and its files are unaffected.
    assertEquals(cluster.running().length, 3);
    assert(Deno.statSync(arriving).isFile);

    await cluster.stop("node3");
    const starts: [NodeSpec, RegExp][] = [
      [
        specOf(cluster, "node3", { dataDir: cluster.dataDir("node1") }),
        /node1.*node3/,
      ],
      [
        specOf(cluster, "node3", {
          text: (text) => text.replace('"node2"', '"node4"'),
        }),
        /member node2/,
      ],
      [
        specOf(cluster, "node3", {
          text: (text) =>
            text.replace(cluster.address("node3"), cluster.address("node2"))
              .replace(cluster.address("node2"), "127.0.0.1:1"),
        }),
        /Cannot listen on .*another process/,
      ],
    ];
    const remembered = () =>
      Deno.readTextFileSync(`${cluster.dataDir("node3")}/address.json`);
    const before = remembered();
    for (const [spec, says] of starts) assertMatch(await refusalOf(spec), says);
    assertEquals(remembered(), before);
    await cluster.restart("node3");
    await cluster.agreed();
  },
);

needs(
  CLUSTER_NEEDS,
  "identity: nodes of two clusters refuse each other, and both log the reason",
  async () => {
    await using cluster = await TestCluster.start({ inProcess: true });
    await using foreign = await TestCluster.start({ inProcess: true });
    // The leader's second entry sets the cluster id.
    await eventually(
      "node1 knows its cluster id",
      async () => (await foreign.status("node1")).appliedIndex >= 2,
    );
    await foreign.stop("node1");
    // The other cluster has the same node ids. Its node1 now connects to node2 and node3 of this
    // cluster.
    const text = (text: string) =>
      text.replace(foreign.address("node2"), cluster.address("node2"))
        .replace(foreign.address("node3"), cluster.address("node3"));
    const stray = new NodeProcess(specOf(foreign, "node1", { text }));
    try {
      const line = await stray.waitForLine("cluster id", 20_000);
      assertStringIncludes(line, "another cluster");
      const theirs = await cluster.logLine("node2", "cluster id");
      assertStringIncludes(theirs, "node1");
      assertEquals((await cluster.agreed()).length, 3);
    } finally {
      await stray.stop();
    }
    // Another cluster name is refused first.
    const named = new NodeProcess(specOf(foreign, "node1", {
      text: (same) => text(same).replace('"test"', '"other"'),
      dataDir: foreign.path("fresh"),
    }));
    try {
      await named.waitForLine("node2: it belongs to the cluster test", 20_000);
    } finally {
      await named.stop();
    }
    await cluster.agreed();
  },
  { sanitizeOps: false, sanitizeResources: false },
);
