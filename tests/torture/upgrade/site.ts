/**
 * A cluster that began with the last release, and the tools of its operator.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import type { Client, ConnectOptions } from "../../../client/client.ts";
import { PATIENT, TestCluster } from "../../harness/cluster.ts";
import {
  endpoints,
  type Result,
  run,
  type RunOptions,
} from "../../harness/dkv.ts";
import { connectOf } from "../../harness/other_checkout.ts";

/** The last release, or this checkout. */
export type Release = "old" | "new";

/** Long enough for a busy machine. */
const CALL_MS = 20_000;

interface SiteOptions {
  /** The absolute path of a checkout of the last release. */
  readonly oldCheckout: string;
  /** The zone of each node. */
  readonly zones: readonly string[];
}

/** The variables with which a command connects to a secure cluster, as root. */
export function rootEnv(cluster: TestCluster): Record<string, string> {
  return {
    ...endpoints(cluster),
    DKV_CA: cluster.path("data/certs/admin/ca.crt"),
    DKV_CERT: cluster.path("data/certs/admin/client.crt"),
    DKV_KEY: cluster.path("data/certs/admin/client.key"),
  };
}

/** Returns the standard output of a command, which must have succeeded. */
export function outputOfSuccess({ code, out, err }: Result): string {
  assertEquals(code, 0, out + err);
  return out;
}

export class Site implements AsyncDisposable {
  readonly cluster: TestCluster;
  readonly #oldCheckout: string;
  /** The nodes that run the new release. */
  readonly #upgraded: Set<string>;

  private constructor(
    cluster: TestCluster,
    { oldCheckout, upgraded }: { oldCheckout: string; upgraded: Set<string> },
  ) {
    this.cluster = cluster;
    this.#oldCheckout = oldCheckout;
    this.#upgraded = upgraded;
  }

  /** Starts nodes of the last release, with TLS and authentication. */
  static async start({ oldCheckout, zones }: SiteOptions): Promise<Site> {
    const upgraded = new Set<string>();
    const cluster = await TestCluster.start({
      nodes: zones.length,
      zones,
      secure: true,
      settings: PATIENT,
      checkout: (id) => upgraded.has(id) ? undefined : oldCheckout,
    });
    return new Site(cluster, { oldCheckout, upgraded });
  }

  releaseOf(id: string): Release {
    return this.#upgraded.has(id) ? "new" : "old";
  }

  /** Restarts a node with a release, and waits for the cluster as the runbook says. */
  async install(id: string, release: Release): Promise<void> {
    assertEquals(await this.cluster.stop(id), { code: 0, signal: null });
    if (release === "new") this.#upgraded.add(id);
    else this.#upgraded.delete(id);
    await this.cluster.restart(id);
    outputOfSuccess(await this.dkv(release, ["status", "--wait"]));
  }

  /** Connects the client library of a release. Default: as root. */
  async connect(
    release: Release,
    options: ConnectOptions = {},
  ): Promise<Client> {
    const connect = await connectOf(this.#checkoutOf(release));
    const { addresses, tls } = this.cluster;
    return await connect(addresses, { tls, timeoutMs: CALL_MS, ...options });
  }

  /** Connects the new client library to one node, and to no other, as root. */
  connectTo(id: string): Promise<Client> {
    const { tls } = this.cluster;
    return this.cluster.connectTo(id, { tls, timeoutMs: CALL_MS });
  }

  /** Runs the command line of a release, as root. */
  dkv(release: Release, args: readonly string[]): Promise<Result> {
    const timeout = ["--timeout", `${CALL_MS}ms`];
    return run([...args, ...timeout], this.commandOptions(release));
  }

  /** Rejects unless a release can read a backup. */
  async verifyBackup(release: Release, path: string): Promise<void> {
    const args = ["backup", "--verify", path];
    outputOfSuccess(await run(args, this.commandOptions(release)));
  }

  commandOptions(release: Release): RunOptions {
    return { env: rootEnv(this.cluster), checkout: this.#checkoutOf(release) };
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.cluster[Symbol.asyncDispose]();
  }

  #checkoutOf(release: Release): string | undefined {
    return release === "old" ? this.#oldCheckout : undefined;
  }
}
