/**
 * A real S3 server on loopback. Its user `owner` may do everything, and its user `backup` only what
 * the policy of a bucket allows. A user's name is also its key and its secret.
 *
 * @module
 */

import { assertEquals } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { eventually } from "./cluster.ts";
import { freeAddresses } from "./ports.ts";
import { run } from "./programs.ts";

const IDENTITIES = Object.entries({ owner: ["Admin"], backup: [] })
  .map(([name, actions]) => ({
    name,
    actions,
    credentials: [{ accessKey: name, secretKey: name }],
  }));

export class SeaweedFs implements AsyncDisposable {
  readonly #servers = ["s3", "master", "volume", "filer"].map((name) => {
    const [http, grpc] = freeAddresses(2).map((address) =>
      address.split(":")[1]
    );
    return { name, http, grpc };
  });
  /** The address of the S3 API. */
  readonly address = `127.0.0.1:${this.#servers[0]!.http}`;
  readonly #process: Subprocess;

  /** Starts the server in a new directory. */
  constructor(directory: string) {
    Deno.mkdirSync(directory);
    Deno.writeTextFileSync(
      `${directory}/s3.json`,
      JSON.stringify({ identities: IDENTITIES }),
    );
    this.#process = new Subprocess("weed", {
      cwd: directory,
      args: [
        "-logtostderr",
        "server",
        "-dir=.",
        "-ip=127.0.0.1",
        "-master.telemetry=false",
        "-master.peers=none",
        "-volume.max=30",
        "-volume.minFreeSpace=0",
        "-filer.localSocket=filer.sock",
        "-s3",
        "-s3.config=s3.json",
        "-s3.localSocket=s3.sock",
        "-s3.port.iceberg=0",
        ...this.#servers.flatMap((
          { name, http, grpc },
        ) => [`-${name}.port=${http}`, `-${name}.port.grpc=${grpc}`]),
      ],
    });
  }

  async ready(): Promise<void> {
    await eventually(
      () => `SeaweedFS:\n${this.#process.output}`,
      async () => (await this.#request("")).code === 0,
    );
  }

  async setPolicy(bucket: string, policy: string): Promise<void> {
    const put = ["-X", "PUT", "--json", policy];
    const { code, stdout } = await this.#request(`${bucket}?policy=`, put);
    assertEquals(code, 0, stdout);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#process[Symbol.asyncDispose]();
    // No option moves these sockets, and tests themselves may not write to their directory.
    const sockets = this.#servers.map(({ name, grpc }) =>
      `/tmp/seaweedfs-${name}-grpc-${grpc}.sock`
    );
    await run("bash", ["-c", `rm -f ${sockets.join(" ")}`]);
  }

  #request(path: string, args: readonly string[] = []) {
    return run("curl", [
      "--fail-with-body",
      ...["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "owner:owner"],
      ...["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"],
      ...args,
      `http://${this.address}/${path}`,
    ]);
  }
}
