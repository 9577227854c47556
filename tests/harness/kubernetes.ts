/**
 * Runs Kubernetes' control plane, without nodes, on dkv or etcd.
 *
 *     await using plane = await ControlPlane.start(cluster.addresses);
 *     await plane.request("GET", "/api/v1/namespaces");
 *
 * @module
 */

import { generateKeyPairSync } from "node:crypto";
import { setTimeout as delay } from "node:timers/promises";
import { Subprocess } from "../../cli/launch/launcher.ts";
import { freeAddresses } from "./ports.ts";
import { eventually } from "./cluster.ts";
import { type TempDir, tempDir } from "./needs.ts";
import { linesOf } from "./lines.ts";

/** The fields of objects and lists that tests read. */
export interface KubeObject {
  readonly metadata: {
    readonly name: string;
    readonly uid: string;
    readonly resourceVersion: string;
    readonly continue?: string;
  };
  readonly items: readonly KubeObject[];
  readonly data?: Readonly<Record<string, string>>;
}

export interface KubeEvent {
  readonly type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK" | "ERROR";
  readonly object: KubeObject;
}

/** A response with an error status. */
export class KubeError extends Error {
  status = 0;
}

const READY_MS_MAX = 240_000;

export class ControlPlane implements AsyncDisposable {
  /** The file for `kubectl --kubeconfig`. */
  readonly kubeconfig: string;
  /** The warnings and errors that its programs have logged. */
  readonly problems: string[] = [];
  readonly #dir: TempDir;
  readonly #address = freeAddresses(1)[0]!;
  readonly #token = crypto.randomUUID();
  #client: Deno.HttpClient | null = null;
  #apiserver: Subprocess | null = null;
  #controllers: Subprocess | null = null;

  private constructor(dir: TempDir) {
    this.#dir = dir;
    this.kubeconfig = `${dir.path}/kubeconfig`;
  }

  /** Starts `kube-apiserver`, as {@linkcode startApiserver} does. */
  static async start(
    addresses: readonly string[],
    args: readonly string[] = [],
  ): Promise<ControlPlane> {
    await using stack = new AsyncDisposableStack();
    const plane = stack.use(new ControlPlane(await tempDir()));
    await plane.#writeFiles();
    await plane.startApiserver(addresses, args);
    stack.move();
    return plane;
  }

  /**
   * Starts it on the store at `addresses`, over TLS if `args` has `--etcd-cafile`. Waits until it
   * is ready.
   */
  async startApiserver(
    addresses: readonly string[],
    args: readonly string[] = [],
  ): Promise<void> {
    const isSecure = args.some((arg) => arg.startsWith("--etcd-cafile"));
    const urls = addresses.map((one) => `http${isSecure ? "s" : ""}://${one}`);
    const apiserver = this.#apiserver = this.#spawn("kube-apiserver", [
      `--etcd-servers=${urls}`,
      "--bind-address=127.0.0.1",
      `--secure-port=${this.#address.split(":")[1]}`,
      "--advertise-address=192.0.2.1", // It refuses loopback here, and only stores the address.
      "--service-cluster-ip-range=10.0.0.0/24",
      "--tls-cert-file=server.crt",
      "--tls-private-key-file=server.key",
      "--token-auth-file=tokens.csv",
      "--service-account-issuer=https://localhost",
      "--service-account-key-file=accounts.key",
      "--service-account-signing-key-file=accounts.key",
      ...args,
    ]);
    await apiserver.waitForLine("Serving securely", READY_MS_MAX);
    await eventually(
      "kube-apiserver is ready",
      async () => (await this.#fetch("/readyz", {})).text(),
      READY_MS_MAX,
    );
  }

  async killApiserver(): Promise<void> {
    await this.#apiserver?.[Symbol.asyncDispose]();
  }

  /** Starts `kube-controller-manager`. It would exit with a lost election, so it holds none. */
  startControllers(): void {
    this.#controllers = this.#spawn("kube-controller-manager", [
      `--kubeconfig=${this.kubeconfig}`,
      "--secure-port=0",
      "--flex-volume-plugin-dir=volumes",
      "--leader-elect=false",
    ]);
  }

  async killControllers(): Promise<void> {
    await this.#controllers?.[Symbol.asyncDispose]();
  }

  /** @throws {KubeError} */
  async request<Response = KubeObject>(
    method: "GET" | "POST" | "PUT" | "DELETE",
    path: string,
    object?: object,
  ): Promise<Response> {
    const body = object === undefined ? null : JSON.stringify(object);
    return await (await this.#fetch(path, { method, body })).json();
  }

  /** Lists objects without their contents. The apiserver still reads all of them. */
  async list(path: string): Promise<KubeObject> {
    const headers = acceptOnly("PartialObjectMetadataList");
    const list = await (await this.#fetch(path, { headers })).json();
    return { ...list, items: list.items ?? [] };
  }

  /** Opens a watch. `path` has a query, and the objects of the events have no contents. */
  async watch(path: string): Promise<AsyncGenerator<KubeEvent>> {
    const headers = acceptOnly("PartialObjectMetadata");
    return eventsOf(await this.#fetch(`${path}&watch=true`, { headers }));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.killControllers();
    await this.killApiserver();
    this.#client?.close();
    await this.#dir[Symbol.asyncDispose]();
  }

  async #fetch(
    path: string,
    init: RequestInit,
    retries = 10,
  ): Promise<Response> {
    const response = await fetch(`https://${this.#address}${path}`, {
      ...init,
      client: this.#client!,
      headers: {
        authorization: `Bearer ${this.#token}`,
        "content-type": "application/json",
        "accept-encoding": "identity",
        ...init.headers,
      },
    });
    if (response.ok) return response;
    // As Kubernetes' clients do. The apiserver fills the cache of a custom resource at its first
    // use.
    if (response.status === 429 && retries > 0) {
      await response.body?.cancel();
      await delay(1000 * Number(response.headers.get("retry-after") ?? 1));
      return await this.#fetch(path, init, retries - 1);
    }
    const error = new KubeError(`${path}: ${await response.text()}`);
    error.status = response.status;
    throw error;
  }

  #spawn(program: string, args: string[]): Subprocess {
    const process = new Subprocess(program, { args, cwd: this.#dir.path });
    process.follow((line) => {
      // Kubernetes logs with klog, and etcd's client in JSON.
      if (line?.match(/^[EWF]\d{4} |^\{"level":"(warn|error)"/)) {
        this.problems.push(line);
      }
    });
    return process;
  }

  async #writeFiles(): Promise<void> {
    const issuer = await import("../../base/tls/issuer.ts");
    const authority = await issuer.createAuthority("kubernetes");
    const server = await issuer.createCertificate(
      { type: "node", id: "apiserver", hosts: ["127.0.0.1"] },
      authority,
    );
    const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
    const cluster = {
      server: `https://${this.#address}`,
      "certificate-authority": "ca.crt",
    };
    const files = {
      "ca.crt": authority.certificate,
      "server.crt": server.certificate,
      "server.key": server.key,
      "accounts.key": String(
        privateKey.export({ type: "sec1", format: "pem" }),
      ),
      "tokens.csv": `${this.#token},admin,1,system:masters`,
      kubeconfig: JSON.stringify({
        clusters: [{ name: "test", cluster }],
        users: [{ name: "admin", user: { token: this.#token } }],
        contexts: [{
          name: "test",
          context: { cluster: "test", user: "admin" },
        }],
        "current-context": "test",
      }),
    };
    for (const [name, text] of Object.entries(files)) {
      await Deno.writeTextFile(`${this.#dir.path}/${name}`, text);
    }
    this.#client = Deno.createHttpClient({ caCerts: [authority.certificate] });
  }
}

function acceptOnly(kind: string): Record<string, string> {
  return { accept: `application/json;as=${kind};g=meta.k8s.io;v=v1` };
}

async function* eventsOf({ body }: Response): AsyncGenerator<KubeEvent> {
  for await (const line of linesOf(body!, { isCut: true })) {
    yield JSON.parse(line);
  }
}
