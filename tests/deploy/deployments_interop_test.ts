/**
 * The files in `config/deploy/` pass the checks of their tools, and their commands and probes run a
 * cluster.
 */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { Buffer } from "node:buffer";
import { LISTENING } from "../../base/monitoring/log.ts";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { freeAddresses } from "../harness/ports.ts";
import { NODE_VARIABLES } from "../../cli/launch/node_flags.ts";
import { eventually } from "../harness/cluster.ts";
import { denoArgs, shellWord } from "../harness/dkv.ts";
import { ControlPlane } from "../harness/kubernetes.ts";
import { blocksOf, sectionsOf } from "../harness/markdown.ts";
import { needs, ROOT } from "../harness/needs.ts";
import { type Container, type Machines, machinesTest } from "./machines.ts";
import { writeSecretVolume } from "./secret_volume.ts";

const DEPLOY = `${shellWord(ROOT)}config/deploy`;
const ZONE_LABEL = "topology.kubernetes.io/zone";
const IDS = ["node1", "node2", "node3"];

function read(path: string): string {
  return Deno.readTextFileSync(`${ROOT}${path}`);
}

/** The shell scripts in a section of a page. */
function scriptsOf(page: string, heading: string): string[] {
  return blocksOf(new Map(sectionsOf(read(page))).get(heading)!, "sh");
}

/** The rest of all lines that start with `start`, joined by spaces. */
function valuesOf(path: string, start: string): string {
  return read(path).split("\n").filter((line) => line.startsWith(start))
    .map((line) => line.slice(start.length)).join(" ");
}

function variablesOf(text: string): Record<string, string> {
  return Object.fromEntries(
    text.matchAll(/(\w+)=(\S+)/g).map((match) => match.slice(1)),
  );
}

function image() {
  const value = (name: string) =>
    valuesOf("config/deploy/Dockerfile", `${name} `);
  return {
    entrypoint: JSON.parse(value("ENTRYPOINT")) as string[],
    command: JSON.parse(value("CMD")) as string[],
    env: variablesOf(value("ENV")),
    user: value("USER"),
  };
}

function unit(name: string): string {
  return valuesOf("config/deploy/dkv.service", `${name}=`);
}

async function listening(nodes: readonly Subprocess[]): Promise<void> {
  for (const node of nodes) await node.waitForLine(LISTENING);
}

needs(
  ["read"],
  "deploy: the image and the unit set the variables of a node",
  () => {
    for (const env of [image().env, variablesOf(unit("Environment"))]) {
      assertEquals(env, { ...env, ...NODE_VARIABLES });
    }
  },
);

machinesTest(
  ["systemd-analyze"],
  "systemd: the unit is valid and hardened, and runs a cluster that is installed as documented",
  async (machines) => {
    const [init = "", install = ""] = scriptsOf(
      "docs/deployment.md",
      "systemd",
    );
    await machines.shell(init);
    const nodes = [];
    for (const id of IDS) {
      await machines.add(id);
      const root = machines.rootOf(id);
      await machines.shell(
        `cp -r bin/dkv data/certs/${id} ${DEPLOY}/dkv.service machines/${id}`,
      );
      const state = `/var/lib/${unit("StateDirectory")}`;
      const own = install.replace(/node1(?!=)/g, id)
        .replace("10.0.0.1:8051", `${machines.addressOf(id)}:8051`);
      const script = `touch /etc/passwd /etc/group
        ${own}
        install -d -o ${unit("User")} -m ${
          unit("StateDirectoryMode")
        } ${state}`;
      await machines.run(id, { command: ["sh", "-ec", script] });
      const file = Deno.readTextFileSync(root + unit("EnvironmentFile"));
      nodes.push(machines.start(id, {
        command: unit("ExecStart").split(" "),
        user: unit("User"),
        env: variablesOf(`${unit("Environment")} ${file}`),
        mounts: [`${root}${state}:${state}:rw`],
        isReadOnly: true,
      }));
    }
    await listening(nodes);
    const analyze = (line: string) => {
      const script =
        `mkdir -p /run /tmp; systemd-analyze ${line} /etc/systemd/system/dkv.service`;
      return machines.run("node1", { command: ["sh", "-c", script] });
    };
    assertEquals(await analyze("verify"), "");
    assert(unit("MemoryMax"), "the unit has no memory limit");
    await analyze("security --offline=true --threshold=20");
    const status =
      "dkv status --wait 1m --endpoints 10.0.0.1,10.0.0.2,10.0.0.3";
    // With the certificate that the page has created.
    await machines.run("admin", {
      command: [...status.split(" "), "--certs", "/certs"],
      mounts: [`${machines.directory}/data/certs/admin:/certs:ro`],
    });
    for (const id of IDS) {
      const consoleUrl = `https://${machines.addressOf(id)}:8051/`;
      assertEquals(await machines.probe(consoleUrl), 200);
    }
    // Otherwise, systemd would report the unit as failed.
    assertEquals((await nodes[0]!.stop()).code, 0);
  },
);

/** The container of a backup job has a login, but not the right to change data. */
async function assertCannotWrite(
  machines: Machines,
  job: Container,
): Promise<void> {
  const put = { ...job, command: ["dkv", "put", "a", "1"] };
  await assertRejects(() => machines.run("admin", put), Error, "backup");
}

/** In the output of `docker-compose config`. */
interface Service {
  readonly entrypoint: string[] | null;
  readonly command: string[] | null;
  readonly user?: string;
  readonly working_dir?: string;
  readonly read_only?: boolean;
  readonly mem_limit?: string;
  readonly environment: Record<string, string>;
  readonly volumes: { source: string; target: string; read_only?: boolean }[];
  readonly ports: { target: number }[];
  readonly healthcheck: { test: ["CMD-SHELL", string] };
}

function containerOf(service: Service, directory: string): Container {
  const { entrypoint, command, env, user } = image();
  return {
    command: [
      ...service.entrypoint ?? entrypoint,
      ...service.command ?? command,
    ],
    user: service.user ?? user,
    env: { ...env, ...service.environment },
    isReadOnly: service.read_only ?? false,
    mounts: service.volumes.map((one) =>
      `${directory}/${one.source.replace(ROOT, "")}:${one.target}:${
        one.read_only ? "ro" : "rw"
      }`
    ),
  };
}

machinesTest(
  ["docker-compose"],
  "compose: the file is valid, and its services become healthy",
  async (machines) => {
    const { services } = JSON.parse(
      await machines.shell(
        `docker-compose -f ${DEPLOY}/compose.yaml --profile tools config --format json`,
      ),
    ) as { services: Record<string, Service> };
    const container = (name: string, changes: Partial<Service> = {}) =>
      containerOf({ ...services[name]!, ...changes }, machines.directory);
    // Docker creates missing folders, and gives a new volume the owner of its path in the image.
    const [owned] = read("config/deploy/Dockerfile").match(/install -d .* /)!;
    await machines.shell(
      `mkdir -p data/backups data/compose/{${IDS}}; ${owned} {${IDS}}`,
    );
    const tool = (name: string, changes: Partial<Service> = {}) =>
      machines.run("admin", container(name, changes));
    await tool("certs");
    assertEquals(await tool("certs"), "");
    const nodes = [];
    for (const id of IDS) {
      await machines.add(id);
      nodes.push(machines.start(id, container(id)));
    }
    await listening(nodes);
    await tool("dkv", { command: ["status", "--wait", "1m"] });
    const backup = `${services["dkv"]!.working_dir}/all.backup`;
    await tool("dkv", { command: ["backup", backup] });
    await machines.shell("test -s data/backups/all.backup");
    // Compose runs this service again with each start.
    for (let start = 0; start < 2; start++) await tool("backup-user");
    assertEquals(container("backup").user, image().user);
    await assertCannotWrite(machines, container("backup"));
    // The loop ends after its first backup. Compose replaces `$$` when it starts a container.
    const [loop = ""] = services["backup"]!.command!;
    await tool("backup", {
      command: [loop.replace("$$", "$").replace("sleep 1d", "break")],
    });
    await machines.shell("test -s data/backups/[A-Z]??.backup");
    for (const id of IDS) {
      const { healthcheck, ports, mem_limit } = services[id]!;
      assert(mem_limit, `${id} has no memory limit`);
      const check = container(id, {
        entrypoint: ["sh", "-c"],
        command: [healthcheck.test[1]],
      });
      await eventually(`${id} is healthy`, () => machines.run(id, check));
      for (const { target } of ports) {
        const url = `https://${machines.addressOf(id)}:${target}/livez`;
        assertEquals(await machines.probe(url), 200);
      }
    }
  },
);

type Probe = "startupProbe" | "livenessProbe" | "readinessProbe";

/** As the API server has stored it. */
interface PodSpec {
  readonly securityContext: Record<
    "runAsUser" | "runAsGroup" | "fsGroup",
    number
  >;
  readonly topologySpreadConstraints?: { topologyKey: string }[];
  readonly containers: [
    & Record<Probe, { httpGet: { scheme: string; port: number; path: string } }>
    & {
      command?: string[];
      env: {
        name: string;
        value?: string;
        valueFrom?: { fieldRef: { fieldPath: string } };
      }[];
      resources: { limits?: { memory?: string } };
      securityContext: { readOnlyRootFilesystem: boolean };
      volumeMounts: { name: string; mountPath: string; readOnly?: boolean }[];
    },
  ];
  readonly volumes: [{
    name: string;
    projected: {
      defaultMode: number;
      sources: {
        secret: { name: string; items: { key: string; path: string }[] };
      }[];
    };
  }];
}

/**
 * Starts a node and an API server that use kubeadm's certificates, as docs/security.md describes.
 */
async function startWithKubeadm(
  machines: Machines,
  stack: AsyncDisposableStack,
): Promise<ControlPlane> {
  const cwd = `${machines.directory}/kubeadm`;
  const addresses = freeAddresses(1);
  const nodes = `--nodes=store=${addresses}`;
  const [init = ""] = scriptsOf("docs/security.md", "kubeadm");
  await machines.shell(`mkdir kubeadm; cd kubeadm
    for name in etcd-ca apiserver-etcd-client; do
      kubeadm init phase certs $name --cert-dir "$PWD/pki" --kubernetes-version 1.34.3
    done
    ${init.trim().replace("/etc/kubernetes/", "")} ${nodes}`);
  const args = denoArgs([
    "node",
    "--id=store",
    nodes,
    "--data=data/store",
    "--certs=data/certs/store",
  ]);
  const node = new Subprocess(Deno.execPath(), { args, cwd });
  stack.defer(async () => void await node.stop());
  await node.waitForLine(LISTENING);
  return stack.use(
    await ControlPlane.start(addresses, [
      `--etcd-cafile=${cwd}/pki/etcd/ca.crt`,
      `--etcd-certfile=${cwd}/pki/apiserver-etcd-client.crt`,
      `--etcd-keyfile=${cwd}/pki/apiserver-etcd-client.key`,
    ]),
  );
}

async function backupPodOf(plane: ControlPlane): Promise<PodSpec> {
  const { spec } = await plane.request<
    { spec: { jobTemplate: { spec: { template: { spec: PodSpec } } } } }
  >("GET", "/apis/batch/v1/namespaces/default/cronjobs/dkv-backup");
  return spec.jobTemplate.spec.template.spec;
}

/** Prepares the volumes of a pod as the kubelet would, and returns its container. */
async function podOf(
  id: string,
  { pod, plane, machines }: {
    pod: PodSpec;
    plane: ControlPlane;
    machines: Machines;
  },
): Promise<Container> {
  const {
    containers: [container],
    volumes: [{ name, projected }],
    securityContext: owner,
  } = pod;
  const files: Record<string, string> = {};
  for (const { secret } of projected.sources) {
    const { data } = await plane.request(
      "GET",
      `/api/v1/namespaces/default/secrets/${secret.name}`,
    );
    for (const { key, path } of secret.items) {
      files[path] = Buffer.from(data![key]!, "base64").toString();
    }
  }
  const volumes = `${machines.directory}/${id}`;
  await writeSecretVolume(`${volumes}/${name}`, {
    files,
    mode: projected.defaultMode,
  });
  await machines.shell(
    `mkdir -m 2775 ${id}/data; chgrp -R ${owner.fsGroup} ${id}`,
  );
  const { entrypoint, command, env } = image();
  // The first pod's machine has no zone, so its variable for the missing label is empty.
  const fields: Record<string, string> = {
    "metadata.name": id,
    [`metadata.labels['${ZONE_LABEL}']`]: id === "dkv-0" ? "" : "eu-west-1a",
  };
  for (const { name, value = "", valueFrom } of container.env) {
    env[name] = valueFrom
      ? fields[valueFrom.fieldRef.fieldPath]!
      : value.replace(/\$\((\w+)\)/, (_, other) => env[other]!);
  }
  assert(container.resources.limits?.memory, `${id} has no memory limit`);
  return {
    command: container.command ?? [...entrypoint, ...command],
    env,
    user: `${owner.runAsUser}:${owner.runAsGroup}`,
    isReadOnly: container.securityContext.readOnlyRootFilesystem,
    mounts: container.volumeMounts.map((one) =>
      `${volumes}/${one.name}:${one.mountPath}:${one.readOnly ? "ro" : "rw"}`
    ),
  };
}

/** Adds the user for backups, and runs the job. `host` stands for a forwarded port. */
async function checkBackupJob(
  machines: Machines,
  { job, host }: { job: Container; host: string },
): Promise<void> {
  const [, addUser = ""] = scriptsOf("docs/deployment.md", "Kubernetes");
  await machines.run("admin", {
    command: ["sh", "-ec", addUser.replace("localhost", host)],
    mounts: [`${machines.directory}/data:/data:ro`],
  });
  await assertCannotWrite(machines, job);
  await machines.run("admin", job);
  await machines.shell("test -s backup/data/[A-Z]??.backup");
}

machinesTest(
  ["kube-apiserver", "kubeadm"],
  "kubernetes: an API server with kubeadm's certificates accepts the manifest, and its pods pass their probes",
  async (machines) => {
    await using stack = new AsyncDisposableStack();
    const plane = await startWithKubeadm(machines, stack);
    await machines.shell(`cp -r ${shellWord(ROOT)}config .
    kubectl() { command kubectl --kubeconfig ${
      shellWord(plane.kubeconfig)
    } --cache-dir cache --warnings-as-errors "$@"; }
    kubectl wait --for create namespace/default
    kubectl label namespace default pod-security.kubernetes.io/warn=restricted
    ${scriptsOf("docs/deployment.md", "Kubernetes")[0]}`);
    const { spec: { serviceName, replicas, template: { spec: pod } } } =
      await plane.request<
        {
          spec: {
            serviceName: string;
            replicas: number;
            template: { spec: PodSpec };
          };
        }
      >("GET", "/apis/apps/v1/namespaces/default/statefulsets/dkv");
    const pods = new Map<string, Container>();
    for (let at = 0; at < replicas; at++) {
      pods.set(
        `dkv-${at}.${serviceName}`,
        await podOf(`dkv-${at}`, { pod, plane, machines }),
      );
    }
    assertEquals(pod.topologySpreadConstraints?.[0]?.topologyKey, ZONE_LABEL);
    const backup = await podOf("backup", {
      pod: await backupPodOf(plane),
      plane,
      machines,
    });
    await stack.disposeAsync();
    const probe = (host: string, name: Probe) => {
      const { scheme, port, path } = pod.containers[0][name].httpGet;
      return machines.probe(
        `${scheme}://${machines.addressOf(host)}:${port}${path}`,
      );
    };
    const passes = (host: string, name: Probe) =>
      eventually(
        `${name} of ${host}`,
        async () => await probe(host, name) === 200,
        90_000,
      );
    const start = async (host: string) => {
      await machines.add(host);
      const node = machines.start(host, pods.get(host)!);
      await passes(host, "startupProbe");
      return node;
    };
    const [first = "", ...others] = pods.keys();
    const node = await start(first);
    await passes(first, "livenessProbe");
    assertEquals(await probe(first, "readinessProbe"), 503);
    for (const host of others) {
      await start(host);
    }
    for (const host of pods.keys()) await passes(host, "readinessProbe");
    // A pod returns with another address.
    await node.stop();
    await start(first);
    await passes(first, "readinessProbe");
    await checkBackupJob(machines, { job: backup, host: first });
  },
);
