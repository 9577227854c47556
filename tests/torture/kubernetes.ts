/**
 * `deno task torture kubernetes`: runs the same scenario with Kubernetes' control plane on three
 * members of etcd and on three nodes of dkv, and compares the errors in its logs. It also moves the
 * control plane from etcd to dkv with a snapshot. `.ci/programs interop` installs the programs.
 *
 *     deno task torture kubernetes --megabytes 500
 *
 * @module
 */

import { assert, assertEquals, assertRejects } from "@std/assert";
import { randomBytes } from "node:crypto";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { type Etcd, startEtcd } from "../service/etcd/real_etcd.ts";
import { eventually, TestCluster, withOutput } from "../harness/cluster.ts";
import { runOn } from "../harness/dkv.ts";
import {
  ControlPlane,
  KubeError,
  type KubeObject,
} from "../harness/kubernetes.ts";
import { tempDir } from "../harness/needs.ts";
import { missingProgram } from "../harness/programs.ts";
import { optionsOf } from "../harness/options.ts";
import { outputOf } from "../harness/outcome.ts";

export const PROGRAMS = [
  "kube-apiserver",
  "kube-controller-manager",
  "kubeadm",
  "etcd",
  "etcdctl",
] as const;
/** Events expire and history is compacted while the scenario runs. */
const APISERVER_ARGS = [
  "--event-ttl=3s",
  "--etcd-compaction-interval=10s",
];
/** The apiserver leaves compaction to the store, as docs/etcd.md advises. */
export const WITHOUT_COMPACTION = [
  "--event-ttl=3s",
  "--etcd-compaction-interval=0",
];

const SECRET_BYTES = 500_000;
const WAIT_MS_MAX = 180_000;
const CORE = "/api/v1/namespaces/default";

/** A cluster of dkv or etcd. */
type Store = Pick<Etcd, "addresses" | "kill" | "restart">;

export function storeOf(cluster: TestCluster): Store {
  return {
    addresses: cluster.addresses,
    kill: (at) => cluster.kill(cluster.ids[at]!),
    restart: (at) => cluster.restart(cluster.ids[at]!),
  };
}

/**
 * Uses a running control plane, with `megabytes` of Secrets. Throws if a result is wrong. Returns
 * the number of elections before the first fault, which other programs on the machine can cause,
 * too. `compacts` is false for an apiserver that runs {@linkcode WITHOUT_COMPACTION}.
 */
export async function exercise(
  plane: ControlPlane,
  { store, megabytes, compacts = true }: {
    store: Store;
    megabytes: number;
    compacts?: boolean;
  },
): Promise<number> {
  const { term } = await leadership(store);
  plane.startControllers();
  const oldVersion = await changeObjects(plane, `${CORE}/configmaps`, {});
  await customResources(plane);
  await deployment(plane);
  const secrets = await fill(plane, megabytes);
  await checkLists(plane, secrets);
  if (compacts) {
    await eventually(
      "the history is compacted",
      () =>
        plane.list(
          `${CORE}/configmaps?resourceVersionMatch=Exact&resourceVersion=${oldVersion}`,
        )
          .then(() => false, (error) => error.status === 410),
      WAIT_MS_MAX,
    );
  }
  await plane.killControllers();
  await plane.killApiserver();
  await plane.startApiserver(
    store.addresses,
    compacts ? APISERVER_ARGS : WITHOUT_COMPACTION,
  );
  plane.startControllers();
  await checkLists(plane, secrets);
  await preflight(store);
  const elections = (await leadership(store)).term - term;
  await killLeaders(plane, store);
  await deployment(plane);
  await checkLists(plane, secrets);
  await plane.killControllers();
  return elections;
}

/** Moves a control plane from etcd to an empty cluster. Returns how many objects were compared. */
export async function migrate(
  plane: ControlPlane,
  { from, to }: { from: string; to: TestCluster },
): Promise<number> {
  const before = await resourceVersions(plane);
  await plane.killApiserver();
  await etcdctl([from], "snapshot", "save", to.path("etcd.db"));
  const { code, err } = await runOn(to, "restore", to.path("etcd.db"));
  assertEquals(code, 0, err);
  await plane.startApiserver(to.addresses, APISERVER_ARGS);
  const after = await resourceVersions(plane);
  const changed = [...before].filter(([name, one]) => after.get(name) !== one);
  assertEquals(changed, []);
  return before.size;
}

/**
 * The versions of all objects, except objects that a starting apiserver rewrites or that expire.
 */
async function resourceVersions(
  plane: ControlPlane,
): Promise<Map<string, string>> {
  type Groups = { groups: { preferredVersion: { groupVersion: string } }[] };
  type Resources = { resources: { name: string; verbs: string[] }[] };
  const { groups } = await plane.request<Groups>("GET", "/apis");
  const apis = groups.map((one) =>
    `/apis/${one.preferredVersion.groupVersion}`
  );
  const versions = new Map<string, string>();
  for (const api of ["/api/v1", ...apis]) {
    const { resources } = await plane.request<Resources>("GET", api);
    for (const { name, verbs } of resources) {
      if (!verbs.includes("watch") || /^(events|leases|endpoint)/.test(name)) {
        continue;
      }
      for (const { metadata } of (await plane.list(`${api}/${name}`)).items) {
        versions.set(
          `${name} ${metadata.name} ${metadata.uid}`,
          metadata.resourceVersion,
        );
      }
    }
  }
  return versions;
}

/** Creates, updates and deletes an object under a watch. Returns its first resource version. */
async function changeObjects(
  plane: ControlPlane,
  path: string,
  kind: object,
): Promise<string> {
  const { metadata } = await eventually(
    `${path} is served`,
    () => plane.list(path),
  );
  const events = await eventually(
    `${path} is cached`,
    () =>
      plane.watch(
        `${path}?fieldSelector=metadata.name=one&resourceVersion=${metadata.resourceVersion}`,
      ),
  );
  const created = await plane.request("POST", path, {
    ...kind,
    metadata: { name: "one" },
  });
  const update = (value: string) =>
    plane.request("PUT", `${path}/one`, { ...created, data: { value } });
  await update("new");
  assertEquals(
    (await assertRejects(() => update("stale"), KubeError)).status,
    409,
  );
  assertEquals((await plane.request("GET", `${path}/one`)).data, {
    value: "new",
  });
  await plane.request("DELETE", `${path}/one`);
  const types: string[] = [];
  for await (const { type } of events) if (types.push(type) === 3) break;
  assertEquals(types, ["ADDED", "MODIFIED", "DELETED"]);
  return created.metadata.resourceVersion;
}

async function customResources(plane: ControlPlane): Promise<void> {
  const openAPIV3Schema = {
    type: "object",
    "x-kubernetes-preserve-unknown-fields": true,
  };
  await plane.request(
    "POST",
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
    {
      metadata: { name: "widgets.example.com" },
      spec: {
        group: "example.com",
        scope: "Cluster",
        names: { plural: "widgets", kind: "Widget" },
        versions: [{
          name: "v1",
          served: true,
          storage: true,
          schema: { openAPIV3Schema },
        }],
      },
    },
  );
  await changeObjects(plane, "/apis/example.com/v1/widgets", {
    apiVersion: "example.com/v1",
    kind: "Widget",
  });
}

/** The controllers turn a Deployment into Pods, and remove them with it. Their Events expire. */
async function deployment(plane: ControlPlane): Promise<void> {
  const path = "/apis/apps/v1/namespaces/default/deployments";
  const labels = { app: "web" };
  const count = (resource: string, wanted: number) =>
    eventually(
      `${wanted} ${resource}`,
      async () =>
        (await plane.list(`${CORE}/${resource}`)).items.length === wanted,
      WAIT_MS_MAX,
    );
  await count("serviceaccounts", 1);
  await plane.request("POST", path, {
    metadata: { name: "web" },
    spec: {
      replicas: 10,
      selector: { matchLabels: labels },
      template: {
        metadata: { labels },
        spec: { containers: [{ name: "web", image: "web" }] },
      },
    },
  });
  await count("pods", 10);
  // A controller that still updates the status of a deleted ReplicaSet logs an error, with any
  // store.
  await eventually(
    "the status has all Pods",
    async () => {
      type Deployment = { status: { replicas?: number } };
      const { status } = await plane.request<Deployment>("GET", `${path}/web`);
      return status.replicas === 10;
    },
    WAIT_MS_MAX,
  );
  await plane.request("DELETE", `${path}/web`);
  await count("pods", 0);
  await count("events", 0);
}

/** Returns the names of the new Secrets, in order. */
async function fill(plane: ControlPlane, megabytes: number): Promise<string[]> {
  const length = Math.ceil(megabytes * 1e6 / SECRET_BYTES);
  const names = Array.from({ length }, (_, at) => `secret-${at}`).sort();
  const left = names.values();
  await Promise.all(Array.from({ length: 4 }, async () => {
    for (const name of left) {
      await plane.request("POST", `${CORE}/secrets`, {
        metadata: { name, labels: { name } },
        data: { value: randomBytes(SECRET_BYTES).toString("base64") },
      });
    }
  }));
  return names;
}

/** Lists the Secrets in each way that the apiserver serves differently. */
async function checkLists(
  plane: ControlPlane,
  names: readonly string[],
): Promise<void> {
  const list = (query: string) => plane.list(`${CORE}/secrets?${query}`);
  const namesOf = ({ items }: KubeObject) =>
    items.map((one) => one.metadata.name);
  assertEquals(namesOf(await list("")), names);
  assertEquals(namesOf(await list("resourceVersion=0")), names);
  assertEquals(namesOf(await list(`labelSelector=name=${names[0]}`)), [
    names[0],
  ]);
  // The cache of Secrets reaches the revision of another resource only through progress
  // notifications.
  const { metadata } = await plane.request("POST", `${CORE}/configmaps`, {
    metadata: { generateName: "mark-" },
  });
  const fresh = await list(
    `resourceVersionMatch=NotOlderThan&resourceVersion=${metadata.resourceVersion}`,
  );
  assertEquals(namesOf(fresh), names);
  const paged: string[] = [];
  for (let next: string | undefined = ""; next !== undefined;) {
    const page: KubeObject = await list(`limit=50&continue=${next}`);
    paged.push(...namesOf(page));
    next = page.metadata.continue;
  }
  assertEquals(paged, names);
  const streamed: string[] = [];
  const query =
    "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
  for await (
    const { type, object } of await plane.watch(`${CORE}/secrets?${query}`)
  ) {
    if (type === "BOOKMARK") break;
    assertEquals(type, "ADDED", JSON.stringify(object));
    streamed.push(object.metadata.name);
  }
  assertEquals(streamed.sort(), names);
}

/** A watch sees each object once that was created while two leaders died. */
async function killLeaders(plane: ControlPlane, store: Store): Promise<void> {
  const path = `${CORE}/configmaps`;
  const { metadata } = await plane.list(path);
  const events = await plane.watch(
    `${path}?labelSelector=failover&resourceVersion=${metadata.resourceVersion}`,
  );
  const names: string[] = [];
  const create = async () => {
    for (let count = 0; count < 20; count++) {
      const name = `failover-${names.length}`;
      names.push(name);
      await eventually(
        `${name} exists`,
        () =>
          plane.request("POST", path, {
            metadata: { name, labels: { failover: "" } },
          })
            .catch((error) => error.status === 409),
        WAIT_MS_MAX,
      );
    }
  };
  for (let round = 0; round < 2; round++) {
    const { at } = await leadership(store);
    await Promise.all([create(), store.kill(at)]);
    await Promise.all([create(), store.restart(at)]);
  }
  const seen: string[] = [];
  for await (const { object } of events) {
    if (seen.push(object.metadata.name) === names.length) break;
  }
  assertEquals(seen, names);
}

/** kubeadm finds fault with a machine without a kubelet, but must not with the store. */
async function preflight({ addresses }: Store): Promise<void> {
  await using dir = await tempDir();
  const apiVersion = "kubeadm.k8s.io/v1beta4";
  const documents = [
    {
      apiVersion,
      kind: "InitConfiguration",
      localAPIEndpoint: { advertiseAddress: "192.0.2.1" },
    },
    {
      apiVersion,
      kind: "ClusterConfiguration",
      kubernetesVersion: "v1.34.3",
      etcd: {
        external: { endpoints: addresses.map((one) => `http://${one}`) },
      },
    },
  ];
  await Deno.writeTextFile(
    `${dir.path}/kubeadm.yaml`,
    documents.map((one) => JSON.stringify(one)).join("\n---\n"),
  );
  const kubeadm = new Subprocess("kubeadm", {
    args: [
      "init",
      "phase",
      "preflight",
      "--dry-run",
      "--config=kubeadm.yaml",
      "--ignore-preflight-errors=all",
      "-v=1",
    ],
    cwd: dir.path,
    env: { KUBEADM_INIT_DRYRUN_DIR: dir.path },
  });
  await kubeadm.exited;
  const { output } = kubeadm;
  assert(output.includes("validating the external etcd version"), output);
  assert(!output.includes("ExternalEtcdVersion"), output);
}

/** The index and the term of the leader, once all members respond. */
function leadership(
  { addresses }: Store,
): Promise<{ at: number; term: number }> {
  return eventually("a leader", async () => {
    type Status = {
      header: { member_id: number };
      leader: number;
      raftTerm: number;
    };
    const all: { Status: Status }[] = JSON.parse(
      await etcdctl(addresses, "endpoint", "status", "-w=json"),
    );
    const at = all.findIndex(({ Status }) =>
      Status.header.member_id === Status.leader
    );
    return at >= 0 && { at, term: all[at]!.Status.raftTerm };
  }, WAIT_MS_MAX);
}

function etcdctl(
  addresses: readonly string[],
  ...args: string[]
): Promise<string> {
  return outputOf([`--endpoints=${addresses}`, ...args], {
    command: "etcdctl",
  });
}

/** Groups log lines by the place in the source that logged them, and by gRPC's status. */
function kindsOf(lines: readonly string[]): Map<string, string[]> {
  return Map.groupBy(
    lines,
    (line) =>
      `${line.match(/\w+\.go:\d+/)} ${line.match(/code = (\w+)/)?.[1] ?? ""}`,
  );
}

/** Runs the scenario, and reports it. */
async function report(
  name: string,
  plane: ControlPlane,
  options: Parameters<typeof exercise>[1],
) {
  const elections = await exercise(plane, options);
  const kinds = kindsOf(plane.problems);
  console.log(
    `${name}: ${elections} elections without a fault, ${kinds.size} kinds of warnings and errors`,
  );
  return { elections, kinds };
}

async function onEtcd(megabytes: number): Promise<Map<string, string[]>> {
  await using store = await startEtcd({ names: ["etcd1", "etcd2", "etcd3"] });
  await using plane = await ControlPlane.start(store.addresses, APISERVER_ARGS);
  const { kinds } = await report("etcd", plane, { store, megabytes });
  await using to = await TestCluster.start();
  const objects = await migrate(plane, { from: store.address, to });
  console.log(`moved to dkv: ${objects} objects kept their resourceVersion`);
  return kinds;
}

async function onDkv(megabytes: number): Promise<Map<string, string[]>> {
  await using cluster = await TestCluster.start();
  const store = storeOf(cluster);
  await using plane = await ControlPlane.start(store.addresses, APISERVER_ARGS);
  const { elections, kinds } = await report("dkv", plane, { store, megabytes })
    .catch((error) => Promise.reject(withOutput(error, cluster)));
  if (elections > 0) {
    console.error(cluster.output());
    Deno.exitCode = 1;
  }
  return kinds;
}

if (import.meta.main) {
  const { megabytes } = optionsOf({ megabytes: 500 });
  const missing = PROGRAMS.flatMap((program) => missingProgram(program) ?? []);
  if (missing.length > 0) {
    console.error(
      `Cannot run Kubernetes: ${
        missing.join(", ")
      }. Run PATH=$(.ci/programs interop) first`,
    );
    Deno.exit(1);
  }
  const found = await onDkv(megabytes);
  const expected = await onEtcd(megabytes);
  for (const [kind, lines] of found) {
    if (expected.has(kind)) continue;
    console.log(`only on dkv, ${lines.length} times: ${lines[0]}`);
    Deno.exitCode = 1;
  }
}
