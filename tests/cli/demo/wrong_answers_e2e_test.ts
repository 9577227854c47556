/**
 * Each ✓ of the demo fails if the cluster answers wrongly. The demo's own steps run on real nodes,
 * and the test falsifies the answers on their way to the steps.
 */

import { assert, assertEquals, assertMatch, assertRejects } from "@std/assert";
import { setTimeout as delay } from "node:timers/promises";
import { DkvError } from "../../../base/errors.ts";
import { DemoCluster, type DemoNode } from "../../../cli/demo/cluster.ts";
import { crash } from "../../../cli/demo/crash.ts";
import { StepFailed } from "../../../cli/demo/report.ts";
import * as steps from "../../../cli/demo/steps.ts";
import type { NodeProcess } from "../../../cli/launch/launcher.ts";
import { listIterator } from "../../../client/calls/list_iterator.ts";
import type { Change, Client, Entry } from "../../../client/client.ts";
import { startNode } from "../../../mod.ts";
import { PATIENT, type TestCluster } from "../../harness/cluster.ts";
import { clusterSteps } from "../../harness/steps.ts";

/** For a wait that is meant to time out. */
const SHORT_WAIT_MS = 200;
/** Slows the demo's writers down, because several demos write at the same time. */
const PUT_PAUSE_MS = 100;

/** One way to answer wrongly. */
interface Lie {
  /** The line with a ✓ that the demo must not print. */
  readonly claim: RegExp;
  /** The demo's error, if it doesn't quote the claim. */
  readonly error?: RegExp;
  readonly waitMsMax?: number;
  /** Falsifies the answers of certain nodes. */
  tell?(nodes: Record<"first" | "last", DemoNode>): unknown;
  /** Falsifies the answers that any client of the demo gets. */
  tellClient?(client: Client, demo: LiedToDemo): void;
}

/** The demo's view of a running cluster. It takes node1 for the leader, and kills no node. */
class LiedToDemo extends DemoCluster {
  hasKilled = false;
  readonly #lie: Partial<Lie>;

  constructor(lie: Partial<Lie>) {
    super(lie.waitMsMax ?? 60_000);
    this.#lie = lie;
    this.launcher.node = () => ({ pid: 0 }) as NodeProcess;
    this.launcher.restart = () => Promise.resolve();
    this.launcher.kill = () => {
      this.hasKilled = true;
      return Promise.resolve({ code: 137, signal: "SIGKILL" });
    };
  }

  override leader(nodes: readonly DemoNode[] = this.nodes): Promise<string> {
    return Promise.resolve(nodes[0]!.id);
  }

  override async client(addresses: readonly string[]): Promise<Client> {
    const client = await super.client(addresses);
    const put = client.put.bind(client);
    client.put = (...args) => delay(PUT_PAUSE_MS).then(() => put(...args));
    this.#lie.tellClient?.(client, this);
    return client;
  }
}

/** A copy of an entry or a change, with other fields. */
function altered<T extends object>(original: T, fields: Partial<T>): T {
  return new Proxy(original, {
    get(target, name) {
      const value = Reflect.get(name in fields ? fields : target, name);
      return typeof value === "function" ? value.bind(target) : value;
    },
  });
}

type PlainGet = DemoNode["plain"]["get"];
type PlainEntry = Awaited<ReturnType<PlainGet>>["entry"];

function falsifyPlainGets(
  { plain }: DemoNode,
  change: (
    entry: PlainEntry,
    options: NonNullable<Parameters<PlainGet>[1]>,
  ) => PlainEntry,
): void {
  const get = plain.get.bind(plain);
  plain.get = async (key, options = {}) => ({
    entry: change((await get(key, options)).entry, options),
  });
}

/** Makes a node return the last entry that it has returned, in place of "not found". */
function keepDeleted(node: DemoNode, { allowStale }: { allowStale: boolean }) {
  let last: PlainEntry = null;
  falsifyPlainGets(node, (entry, options) => {
    last = entry ?? last;
    return (options.allowStale ?? false) === allowStale ? last : entry;
  });
}

function falsifyLists(
  { client }: DemoNode,
  change: (entries: Entry[]) => Entry[],
): void {
  const list = client.list.bind(client);
  async function* changed(...options: Parameters<typeof list>) {
    yield* change(await list(...options).toArray());
  }
  client.list = (options) => listIterator(changed(options));
}

/** Replaces the first two changes of each watch. */
function falsifyWatches(change: (a: Change, b: Change) => Change[]) {
  return (client: Client) => {
    const open = client.watch.bind(client);
    client.watch = (options) => {
      const watch = open(options);
      const next = watch.next.bind(watch);
      let first: Change[] | undefined;
      watch.next = async () => {
        first ??= change((await next()).value!, (await next()).value!);
        return first.length > 0 ? { value: first.shift()! } : await next();
      };
      return watch;
    };
  };
}

function falsifyStatus({ client }: DemoNode, fields: object): void {
  const status = client.status.bind(client);
  client.status = async (...args) => ({ ...await status(...args), ...fields });
}

const SAME_VALUES = /all 3 nodes return the same values/;
const DELETED = /no node returns the key/;
const ONE_WINNER = /exactly one client has booked/;
const WINNER = /every node returns \w+, version 1/;
const ALL_CHANGES = /the watch has received all 7 changes/;
const SAME_STATE = /all nodes have the same state at the same index/;

const LIES_ABOUT_KEYS: Record<string, Lie> = {
  "a missing key": {
    claim: SAME_VALUES,
    tell: ({ last }) => falsifyPlainGets(last, () => null),
  },
  "another version": {
    claim: SAME_VALUES,
    tell: ({ last }) =>
      falsifyPlainGets(last, (entry) => ({ ...entry!, version: 9 })),
  },
  "another revision": {
    claim: SAME_VALUES,
    tell: ({ last }) =>
      falsifyPlainGets(last, (entry) => ({ ...entry!, modRevision: 0 })),
  },
  "a deleted key": {
    claim: DELETED,
    tell: ({ last }) => keepDeleted(last, { allowStale: false }),
  },
  "a deleted key in a stale read": {
    claim: DELETED,
    tell: ({ last }) => keepDeleted(last, { allowStale: true }),
  },
  "no history": {
    claim: /every node can still read it/,
    tell: ({ last }) =>
      falsifyPlainGets(last, (entry, { revision }) => revision ? null : entry),
  },
  "no winner": {
    claim: ONE_WINNER,
    tellClient(client, { prefix }) {
      // The demo opens its watch before its first step.
      const open = client.watch.bind(client);
      client.watch = (options) => {
        const watch = open(options);
        const started = watch.started.bind(watch);
        watch.started = () =>
          client.put(`${prefix}seat/12A`, "eve").then(() => started());
        return watch;
      };
    },
  },
  "a node without the winner": {
    claim: WINNER,
    tell: ({ last }) => last.client.get = () => Promise.resolve(null),
  },
  "changes out of order": {
    claim: ALL_CHANGES,
    tellClient: falsifyWatches((a, b) => [b, a]),
  },
  "a change that never arrives": {
    claim: ALL_CHANGES,
    waitMsMax: SHORT_WAIT_MS,
    tellClient: falsifyWatches((a) => [a]),
  },
  "another state": {
    claim: SAME_STATE,
    tell: ({ last }) => falsifyStatus(last, { stateHash: "0" }),
  },
  "the status of another node": {
    claim: SAME_STATE,
    error: /expected node3 of .* but found node1/,
    tell: ({ last }) => falsifyStatus(last, { nodeId: "node1" }),
  },
};

const SURVIVOR = /node\d has all [\d,]+ acknowledged writes?/;
const EVERY_WRITE = /a watch has received every write once and in order/;
const CAUGHT_UP = /node1 caught up within/;
const RESTARTED = /node1 has all acknowledged writes too/;

const LIES_ABOUT_THE_CRASH: Record<string, Lie> = {
  "no write after the kill": {
    claim: /writes paused for .*, then continued/,
    error: /Timed out .* writes are acknowledged again/,
    waitMsMax: SHORT_WAIT_MS,
    tellClient(client, demo) {
      const put = client.put.bind(client);
      client.put = async (...args) => {
        const result = await put(...args);
        if (demo.hasKilled) throw new DkvError("NO_LEADER", "No leader");
        return result;
      };
    },
  },
  "a survivor with one write twice, and another one not at all": {
    claim: SURVIVOR,
    tell: ({ last }) =>
      falsifyLists(last, ([a, , ...rest]) => [a!, a!, ...rest]),
  },
  "a survivor with another value": {
    claim: SURVIVOR,
    tell: ({ last }) =>
      falsifyLists(
        last,
        ([a, ...rest]) => [altered(a!, { text: () => "" }), ...rest],
      ),
  },
  "a lost change": {
    claim: EVERY_WRITE,
    tellClient: falsifyWatches((a) => [a]),
  },
  "changes out of order": {
    claim: EVERY_WRITE,
    tellClient: falsifyWatches((a, b) => [b, a]),
  },
  "a change with another value": {
    claim: EVERY_WRITE,
    tellClient: falsifyWatches((a, b) => [altered(a, { entry: b.entry }), b]),
  },
  "a restarted node with another state": {
    claim: CAUGHT_UP,
    tell: ({ first }) => falsifyStatus(first, { stateHash: "0" }),
  },
  "a restarted node without a write": {
    claim: RESTARTED,
    tell: ({ first }) => falsifyLists(first, (entries) => entries.slice(1)),
  },
};

/** The steps of the demo in a running cluster. */
async function useKeys(demo: DemoCluster): Promise<void> {
  await using watch = demo.at(2).client.watch({ prefix: demo.prefix });
  await watch.started();
  await steps.checkWatch(demo, watch, [
    ...await steps.putAndRead(demo),
    await steps.deleteAndRead(demo),
    await steps.compete(demo),
  ]);
  await steps.compare(demo);
}

/**
 * Runs some steps once for each lie, and once with true answers. Each lie must end its run at its
 * claim, and each ✓ of the true run must have a lie.
 */
async function assertAllNoticed(
  cluster: TestCluster,
  run: (demo: DemoCluster) => Promise<void>,
  { lies, isConcurrent }: { lies: Record<string, Lie>; isConcurrent: boolean },
): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const lines: string[] = [];
  const { log } = console;
  stack.defer(() => void (console.log = log));
  console.log = (line) => lines.push(line);
  const runWith = async (lie: Partial<Lie>) => {
    const demo = stack.adopt(new LiedToDemo(lie), (demo) => demo.close());
    await demo.join(cluster.addresses);
    lie.tell?.({ first: demo.at(0), last: demo.at(2) });
    await run(demo);
  };
  const runs: Promise<void>[] = [];
  for (const [name, lie] of Object.entries(lies)) {
    const failure = runWith(lie).then(() => "passed", String);
    runs.push(
      failure.then((text) =>
        assertMatch(`${name}: ${text}`, lie.error ?? lie.claim)
      ),
    );
    if (!isConcurrent) await runs.at(-1);
  }
  await Promise.all(runs);

  lines.length = 0;
  await runWith({});
  const claims = lines.filter((line) => /^ +\S*✓/.test(line));
  const patterns = Object.values(lies).map(({ claim }) => claim);
  assert(claims.length > 0, lines.join("\n"));
  assertEquals(
    claims.filter((claim) => !patterns.some((pattern) => pattern.test(claim))),
    [],
  );
}

clusterSteps(
  "demo with wrong answers",
  { inProcess: true, settings: PATIENT },
  {
    // The last step needs a cluster in which nobody else writes.
    "each check of keys fails": ({ cluster }) =>
      assertAllNoticed(cluster, useKeys, {
        lies: LIES_ABOUT_KEYS,
        isConcurrent: false,
      }),

    "each check of the crash fails": ({ cluster }) =>
      assertAllNoticed(cluster, crash, {
        lies: LIES_ABOUT_THE_CRASH,
        isConcurrent: true,
      }),

    async "no other node answers for a node that is down, or in another cluster"(
      { cluster },
    ) {
      const id = (await cluster.followers())[0]!;
      const demo = new DemoCluster();
      await using _ = { [Symbol.asyncDispose]: () => demo.close() };
      // The demo cleans up through its first node.
      const others = cluster.addresses.filter((one) =>
        one !== cluster.address(id)
      );
      await demo.join([...others, cluster.address(id)]);
      const { client } = demo.at(2);
      await cluster.stop(id);
      await assertRejects(() => demo.statuses(), DkvError);
      await assertRejects(() => client.get("k", { timeoutMs: 500 }), DkvError);
      await using _empty = await startNode({
        id,
        nodes: [{ id, address: cluster.address(id) }],
        directory: cluster.path("empty"),
      });
      await assertRejects(
        () => demo.agreed(),
        StepFailed,
        `but found ${id} of cluster`,
      );
    },
  },
);
