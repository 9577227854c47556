/**
 * Runs other projects' servers and clients, which tests use where they are installed.
 *
 * @module
 */

import { CLUSTER_NEEDS, mayRun, needs } from "./needs.ts";
import { type Outcome, outcomeOf, type OutcomeOptions } from "./outcome.ts";

/** `.ci/programs` installs most of them. h2spec is at github.com/summerwind/h2spec. */
export type Program =
  | "curl"
  | "bash"
  | "buf"
  | "chromium"
  | "docker-compose"
  | "etcd"
  | "etcdctl"
  | "etcdutl"
  | "git"
  | "grpcurl"
  | "h2load"
  | "h2spec"
  | "kube-apiserver"
  | "kube-controller-manager"
  | "kubeadm"
  | "haproxy"
  | "mongod"
  | "nghttp"
  | "nginx"
  | "node"
  /** The oldest version of Node that the packages support. */
  | "node-oldest"
  | "openssl"
  /** It comes with `initdb`. */
  | "postgres"
  | "prometheus"
  | "promtool"
  | "rclone"
  /** It comes with `valkey-server`. */
  | "redis-cli"
  | "valkey-server"
  | "strace"
  | "systemd-analyze"
  | "traefik"
  /** SeaweedFS, an S3 server. */
  | "weed"
  /** The compiler in Python's package grpcio-tools. The `python` beside it has that package. */
  | "python-grpc-tools-protoc"
  /** Python with the library grpcio. `.ci/run` makes it from Debian's package of this name. */
  | "python3-grpcio";

/** How to ask the programs that don't know `--version`. */
const VERSION_ARGS: Partial<Record<Program, string[]>> = {
  etcdctl: ["version"],
  etcdutl: ["version"],
  kubeadm: ["version"],
  haproxy: ["-v"],
  nginx: ["-v"],
  openssl: ["version"],
  traefik: ["version"],
  weed: ["version"],
};

/** The reason why a program cannot be run; null if it can. */
export function missingProgram(program: Program): string | null {
  const reason = `needs ${program} and --allow-run`;
  if (!mayRun(program)) return reason;
  const args = VERSION_ARGS[program] ?? ["--version"];
  const command = new Deno.Command(program, { args, stdin: "null" });
  const { success, stdout } = command.outputSync();
  if (!success) return reason;
  return program.startsWith("etcd") ? wrongVersion(program, stdout) : null;
}

/** Even patch releases of etcd differ in their permissions and watches. */
function wrongVersion(program: Program, output: Uint8Array): string | null {
  const [version = "", patch] =
    new TextDecoder().decode(output).match(/\d+\.\d+\.(\d+)/) ?? [];
  return version.startsWith("3.5.") && Number(patch) >= 30
    ? null
    : `needs ${program} 3.5.30 or a later 3.5, not ${version}`;
}

/** Registers a test that is ignored where the programs that it needs are missing. */
export function programTest(
  programs: readonly Program[],
  name: string,
  fn: (t: Deno.TestContext) => Promise<void>,
): void {
  const reasons = programs.flatMap((program) => missingProgram(program) ?? []);
  if (reasons.length === 0) return needs(CLUSTER_NEEDS, name, fn);
  Deno.test.ignore(`${name} (ignored: ${reasons.join(", ")})`, fn);
}

/** Runs a program to its end. */
export function run(
  command: Program,
  args: readonly string[],
  options: OutcomeOptions = {},
): Promise<Outcome> {
  return outcomeOf(args, { ...options, command });
}
