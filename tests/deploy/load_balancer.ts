/**
 * Runs HAProxy or nginx in front of a test cluster, with its configuration from `config/deploy/`.
 *
 * @module
 */

import { assert } from "@std/assert";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { eventually, type TestCluster } from "../harness/cluster.ts";
import { freeAddresses } from "../harness/ports.ts";
import { ROOT } from "../harness/needs.ts";
import { run } from "../harness/programs.ts";

/** Replaces the idle timeouts of about a minute, so that a test reaches them. */
const IDLE = "2s";

export interface LoadBalancer extends AsyncDisposable {
  /** The addresses for clients. */
  readonly tcp: string;
  readonly grpc: string;
  readonly denoKv: string;
  /** Its output reports timeouts and rejected requests. */
  readonly process: Subprocess;
  /**
   * Reloads the configuration, and waits until the old worker has exited. From the first reload on,
   * idle timeouts are short. Before, nginx would take a node for dead that needs as long for a
   * burst of calls.
   */
  reload(): Promise<void>;
}

/** The shipped file lacks this mode, which is unsafe for other clients than dkv's own. */
const HAPROXY_GRPC_MODE = `
listen dkv-grpc
    mode http
    bind 0.0.0.0:443 ssl crt /etc/dkv/proxy.pem alpn h2
    server node1 10.0.0.1:50051 ssl alpn h2
    server node2 10.0.0.2:50051 ssl alpn h2
    server node3 10.0.0.3:50051 ssl alpn h2
`;

const PROGRAMS = {
  haproxy: {
    file: "haproxy.cfg",
    grpcMode: () => HAPROXY_GRPC_MODE,
    args: ["-W", "-db", "-f"],
    reloadSignal: "SIGUSR2",
    adapt: (text: string, idle: string) =>
      `global\n maxconn 1000\n hard-stop-after ${IDLE}\n log stderr format raw daemon\n` +
      text.replaceAll("50s", idle)
        .replace("mode tcp", "$&\n log global\n option tcplog")
        .replace("mode http", "$&\n option httplog"),
  },
  nginx: {
    file: "nginx.conf",
    grpcMode: () =>
      deployFile("nginx-grpc.conf").replace(/.*\n(?=http \{)/s, ""),
    args: ["-e", "stderr", "-p", ".", "-c"],
    reloadSignal: "SIGHUP",
    adapt: async (text: string, idle: string) =>
      "daemon off; pid nginx.pid; error_log stderr info;\n" +
      text.replace("60s", IDLE)
        .replace("/usr/lib", `${await nginxRoot()}/usr/lib`)
        // dkv's client must also work without it.
        .replace("client_max_body_size 0;", "")
        .replace("stream {", `$& proxy_timeout ${idle};`)
        .replace(
          "http {",
          [
            `$& access_log /dev/stderr; grpc_read_timeout ${idle}; client_body_timeout ${idle};`,
            ...["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
              .map((name) => `${name}_temp_path nginx;`),
          ].join("\n"),
        ),
  },
} as const;

function deployFile(name: string): string {
  return Deno.readTextFileSync(`${ROOT}config/deploy/${name}`);
}

/** Empty if nginx is installed, or else the folder into which `.ci/run` has unpacked it. */
async function nginxRoot(): Promise<string> {
  const { stdout } = await run("bash", ["-c", "command -v nginx"]);
  return stdout.replace(
    /(\/usr)?\/s?bin\/nginx\n/,
    "",
  );
}

/** The cluster needs the options `secure` and `kvConnect`. */
export async function startLoadBalancer(
  name: keyof typeof PROGRAMS,
  cluster: TestCluster,
): Promise<LoadBalancer> {
  const { file, grpcMode, args, reloadSignal, adapt } = PROGRAMS[name];
  const [tcp = "", grpc = "", denoKv = ""] = freeAddresses(3);
  const { createCertificate } = await import("../../base/tls/issuer.ts");
  const owner = { type: "node", id: "proxy", hosts: ["127.0.0.1"] } as const;
  const own = await createCertificate(owner, cluster.authority!);
  Deno.writeTextFileSync(cluster.path("proxy.pem"), own.certificate + own.key);
  const text = deployFile(file)
    .concat(grpcMode())
    .replace("0.0.0.0:50051", tcp)
    .replace("0.0.0.0:443", grpc)
    .replace("0.0.0.0:8051", denoKv)
    .replace(/10\.0\.0\.(\d):50051/g, (_, at) => cluster.address(`node${at}`))
    .replace(
      /10\.0\.0\.(\d):8051/g,
      (_, at) => new URL(cluster.httpUrl(`node${at}`)).host,
    )
    .replaceAll("/etc/dkv/certs", cluster.path("data/certs/ca"))
    .replaceAll("/etc/dkv/", cluster.path(""));
  Deno.writeTextFileSync(cluster.path(file), await adapt(text, "50s"));
  const process = new Subprocess(name, {
    args: [...args, cluster.path(file)],
    cwd: cluster.path("."),
  });
  let exits = 0;
  process.follow((line) => exits += Number(/exited with code/.test(`${line}`)));
  await eventually(`${name} listens`, async () => {
    assert(process.exit === null, process.output);
    (await Deno.connect({ port: Number(grpc.split(":")[1]) })).close();
    return true;
  });
  return {
    tcp,
    grpc,
    denoKv,
    process,
    async reload() {
      Deno.writeTextFileSync(cluster.path(file), await adapt(text, IDLE));
      const before = exits;
      process.kill(reloadSignal);
      await eventually("the old worker exits", () => exits > before);
    },
    // SIGKILL would leave the worker running.
    [Symbol.asyncDispose]: async () => void await process.stop(),
  };
}
