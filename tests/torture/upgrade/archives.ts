/**
 * Runs `dkv backup --follow` during an upgrade, and checks that its archive restores.
 *
 * @module
 */

import { assertEquals, assertStringIncludes } from "@std/assert";
import type { Client } from "../../../client/client.ts";
import { connect } from "../../../client/client.ts";
import { eventually, ONE_NODE, TestCluster } from "../../harness/cluster.ts";
import { OutputReader, run, start } from "../../harness/dkv.ts";
import { DATABASES, ordersOf } from "./programs.ts";
import { outputOfSuccess, type Release, rootEnv, Site } from "./site.ts";

/** What the databases had at a time when nobody wrote. */
export interface Moment {
  readonly name: string;
  /** A Unix time, by the clock of the cluster. */
  readonly timeMs: number;
  readonly contents: Contents;
}

/** By database. */
type Contents = Record<string, {
  /** The key, the value and the version of each entry. */
  readonly entries: readonly string[];
  /** The keys of the records, in the order of an index. */
  readonly indexed: readonly string[];
  readonly waitingJobs: number;
}>;

/** A process of `dkv backup --follow`. */
export class Follower implements AsyncDisposable {
  readonly #child: Deno.ChildProcess;
  readonly #log: OutputReader;
  #exitCode: number | null = null;

  constructor(
    site: Site,
    { release, archive }: { release: Release; archive: string },
  ) {
    const args = ["backup", archive, "--follow", "--retain", "24h"];
    this.#child = start(args, site.commandOptions(release));
    this.#log = new OutputReader(this.#child.stderr);
    this.#child.status.then(({ code }) => this.#exitCode = code);
  }

  /** Waits until the archive has caught up with the cluster. */
  async following(): Promise<void> {
    await this.#log.until(/ following\n/);
  }

  /** Stops the process, which must have been running until now. */
  async stop(): Promise<void> {
    if (this.#exitCode === null) this.#child.kill("SIGTERM");
    const log = await this.#log.rest();
    assertEquals((await this.#child.status).code, 0, log);
  }

  /** Waits until the process exits because it can't read the cluster's backups. */
  async refused(): Promise<void> {
    await eventually("the old follower fails", () => (this.#exitCode ?? 0) > 0);
    assertStringIncludes(await this.#log.rest(), "has format");
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#exitCode === null) this.#child.kill("SIGKILL");
    await this.#child.status;
  }
}

/** Reads all databases. Nobody may write meanwhile. */
export async function momentOf(site: Site, name: string): Promise<Moment> {
  await using root = await site.connect("new");
  const { timeMs } = await root.status();
  return { name, timeMs, contents: await contentsOf(site.cluster) };
}

/** Restores a moment into a new cluster, and compares all databases. */
export async function checkRestore(
  archive: string,
  { name, timeMs, contents }: Moment,
): Promise<void> {
  await using cluster = await TestCluster.start({ ...ONE_NODE, secure: true });
  const args = ["restore", archive, "--at", new Date(timeMs).toISOString()];
  outputOfSuccess(await run(args, { env: rootEnv(cluster) }));
  assertEquals(await contentsOf(cluster), contents, `${archive}, ${name}`);
}

/** Checks that an archive with changes of a finalized cluster can't reach the last release. */
export async function checkOldClusterRefuses(
  archive: string,
  oldCheckout: string,
): Promise<void> {
  await using site = await Site.start({ oldCheckout, zones: ["east"] });
  const advice = { old: "or newer", new: "dkv upgrade finalize" };
  for (const release of ["old", "new"] as const) {
    const { code, err } = await site.dkv(release, ["restore", archive]);
    assertEquals(code > 0, true, `The ${release} release has restored it`);
    assertStringIncludes(err, advice[release]);
  }
}

async function contentsOf(cluster: TestCluster): Promise<Contents> {
  const contents: Contents = {};
  for (const database of DATABASES) {
    const { addresses, tls } = cluster;
    await using kv = await connect(addresses, { tls, database });
    contents[database] = await contentsOfDatabase(kv);
  }
  return contents;
}

async function contentsOfDatabase(kv: Client): Promise<Contents[string]> {
  const entries = await kv.list({ prefix: "" }).toArray();
  const records = await ordersOf(kv).by("total").list().toArray();
  return {
    entries: entries.map((one) => `${one.key} ${one.text()} ${one.version}`),
    indexed: records.map(({ key }) => key),
    waitingJobs: (await kv.queue("waiting").status()).ready,
  };
}
