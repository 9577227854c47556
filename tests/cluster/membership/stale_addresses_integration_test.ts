/**
 * Data directories that start at other addresses: as copies, or because their nodes have moved. All
 * clusters here have grown from one node, so they have stored the addresses of node2 and node3.
 */

import { cpSync } from "node:fs";
import { assert, assertEquals } from "@std/assert";
import { parseConfig } from "../../../base/config.ts";
import { splitHostPort } from "../../../base/network/host_port.ts";
import { SYSTEM_CLOCK } from "../../../base/time/clock.ts";
import { Admin } from "../../../client/admin.ts";
import { connect } from "../../../client/client.ts";
import { eventually, eventuallyMatches } from "../../harness/cluster.ts";
import { InProcessNode } from "../../harness/in_process.ts";
import { CLUSTER_NEEDS, needs, tempDir } from "../../harness/needs.ts";
import { freeAddresses } from "../../harness/ports.ts";
import { Proxy } from "../../harness/proxy.ts";
import { EtcdClient } from "../../service/etcd/client.ts";

const IDS = ["node1", "node2", "node3"] as const;
type Id = typeof IDS[number];
type Addresses = Record<Id, string>;

const OPTIONS = { timeoutMs: 30_000, followMembers: false };
/** Few enough that a node with an empty directory needs a snapshot. */
const CATCH_UP_ENTRIES = 10;

function newAddresses(): Addresses {
  const [node1 = "", node2 = "", node3 = ""] = freeAddresses(IDS.length);
  return { node1, node2, node3 };
}

/** Nodes in this process, each of which can have its own list of nodes. */
class Site implements AsyncDisposable {
  readonly directory: string;
  readonly #nodes = new Map<Id, InProcessNode>();

  constructor(directory: string) {
    this.directory = directory;
  }

  /** Starts or restarts a node. */
  async start(
    id: Id,
    { listen, ...addresses }: Partial<Addresses> & { listen?: string },
  ): Promise<void> {
    await this.stop(id);
    const nodes = Object.entries(addresses).map(([other, address]) => (
      { id: other, address, ...other === id && { listen } }
    ));
    const settings = { catchUpEntries: CATCH_UP_ENTRIES };
    const text = JSON.stringify({ cluster: "test", nodes, settings });
    const config = parseConfig(text, "nodes.json");
    const dataDir = `${this.directory}/${id}`;
    this.#nodes.set(id, new InProcessNode({ id, config, dataDir }));
    await this.#nodes.get(id)!.started;
  }

  async startAll(addresses: Addresses): Promise<void> {
    await Promise.all(IDS.map((id) => this.start(id, addresses)));
  }

  /** Starts node1 alone, and adds the others. `stored` has the addresses for `addMember`. */
  async grow(addresses: Addresses, stored = addresses): Promise<void> {
    await this.start("node1", { node1: addresses.node1 });
    await using kv = await connect(addresses.node1, OPTIONS);
    for (const id of ["node2", "node3"] as const) {
      await new Admin(kv).addMember(id, stored[id]);
      await this.start(id, addresses);
    }
    await this.allVote(addresses);
  }

  /**
   * Waits until each node is connected to three voters, and no change of the voters is under way.
   * A status lists a new voter as soon as its change begins. Until the change has ended, the
   * cluster also needs a majority of the former two voters, so it can't lose either of them.
   */
  async allVote(addresses: Addresses): Promise<void> {
    for (const id of IDS) {
      await eventually(`three voters at ${id}`, async () => {
        const voters = (await membersAt(addresses[id]))
          .filter(({ connected, suffrage }) =>
            connected && suffrage === "voter"
          );
        const applied = this.log(id).match(/configuration in effect.*/g)?.at(
          -1,
        );
        return voters.length === IDS.length &&
          !/outgoing=|learners=/.test(applied ?? "");
      });
    }
  }

  log(id: Id): string {
    return this.#nodes.get(id)!.lines.join("\n");
  }

  async stop(id: Id): Promise<void> {
    await this.#nodes.get(id)?.stop();
  }

  async stopAll(): Promise<void> {
    await Promise.all(IDS.map((id) => this.stop(id)));
    // A node closes its last dials a moment after it has stopped. They must not reach a test that
    // listens at the nodes' addresses next.
    await new Promise<void>((resolve) => SYSTEM_CLOCK.afterPoll(resolve));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stopAll();
  }
}

function siteTest(name: string, fn: (site: Site) => Promise<void>): void {
  needs(CLUSTER_NEEDS, `stale addresses: ${name}`, async () => {
    await using dir = await tempDir();
    await using site = new Site(`${dir.path}/data`);
    await fn(site);
  });
}

async function membersAt(address: string) {
  await using kv = await connect(address, OPTIONS);
  return (await kv.status()).members;
}

/** Checks the addresses that a node gives to clients of dkv and of etcd. */
async function assertReports(node: string, expected: Addresses): Promise<void> {
  const addresses = Object.values(expected);
  const members = await membersAt(node);
  assertEquals(members.map(({ address }) => address), addresses);
  using etcd = await EtcdClient.open(node);
  const listed = await etcd.members();
  const urls = addresses.filter(Boolean).map((one) => `http://${one}`).sort();
  assertEquals(listed.flatMap(({ clientURLs }) => clientURLs).sort(), urls);
  assertEquals(listed.flatMap(({ peerURLs }) => peerURLs).sort(), urls);
}

async function write(address: string, count = 1): Promise<void> {
  await using kv = await connect(address, OPTIONS);
  for (let at = 0; at < count; at++) await kv.put("key", "value");
}

/** Listens at the addresses of stopped nodes, and notes each connection. */
function watchAddresses(addresses: Addresses) {
  const dialed: string[] = [];
  const listeners = Object.values(addresses).map((address) => {
    const { host: hostname, port } = splitHostPort(address);
    const listener = Deno.listen({ hostname, port });
    void (async () => {
      for await (const connection of listener) {
        dialed.push(address);
        connection.close();
      }
    })();
    return listener;
  });
  const close = () => listeners.forEach((listener) => listener.close());
  return { dialed, [Symbol.dispose]: close };
}

siteTest(
  "copies neither dial nor report the original's nodes",
  async (site) => {
    const [original, own] = [newAddresses(), newAddresses()];
    await site.grow(original);
    {
      await using kv = await connect(original.node1, OPTIONS);
      await kv.databases.create("single", { replicas: 1 });
    }
    await site.stopAll();
    await using copy = new Site(`${site.directory}-copy`);
    cpSync(site.directory, copy.directory, { recursive: true });
    using watch = watchAddresses(original);
    const assertApart = async () => {
      await site.allVote(own);
      for (const id of IDS) {
        await assertReports(own[id], own);
        // Two of the nodes pass this call on to the third.
        await using kv = await connect(own[id], {
          ...OPTIONS,
          database: "single",
        });
        await kv.put("key", id);
      }
      assertEquals(watch.dialed, []);
    };
    await copy.startAll(own);
    await assertApart();

    await copy.stopAll();
    await copy.startAll(own);
    await assertApart();

    // The cluster now expects node2 where it is, and still has the original's address of node3.
    {
      await using kv = await connect(own.node1, OPTIONS);
      await new Admin(kv).replaceMember("node2", own.node2);
    }
    await write(own.node2);
    await copy.start("node2", own);
    await assertApart();
  },
);

siteTest(
  "an empty directory among copies ignores the addresses in its snapshot",
  async (site) => {
    const [original, own] = [newAddresses(), newAddresses()];
    await site.grow(original);
    await write(original.node1, 20 * CATCH_UP_ENTRIES);
    await site.stopAll();
    Deno.removeSync(`${site.directory}/node3`, { recursive: true });
    using watch = watchAddresses(original);
    await site.startAll(own);
    await site.allVote(own);
    assert(IDS.some((id) => site.log(id).includes("sending a snapshot")));
    await assertReports(own.node3, own);
    await site.start("node3", own);
    await site.allVote(own);
    await assertReports(own.node3, own);
    assertEquals(watch.dialed, []);
  },
);

siteTest(
  "a copy names the members that its configuration lacks",
  async (site) => {
    const [original, own] = [newAddresses(), newAddresses()];
    await site.grow(original);
    await site.stopAll();
    using watch = watchAddresses(original);
    await site.start("node1", { node1: own.node1 });
    await eventuallyMatches(() => site.log("node1"), /add node2 and node3 to/);
    await eventuallyMatches(
      async () => await (await fetch(`http://${own.node1}/readyz`)).text(),
      /node3 \(not in this node's configuration\)/,
    );
    await site.start("node2", own);
    await write(own.node1);
    await assertReports(own.node1, { ...own, node2: "", node3: "" });
    assertEquals(watch.dialed, []);
  },
);

siteTest(
  "a grown cluster moves by its files, and survives its first node",
  async (site) => {
    const [before, after] = [newAddresses(), newAddresses()];
    await site.grow(before);
    await site.stopAll();
    await site.startAll(after);
    await site.allVote(after);
    await site.stop("node1");
    await write(after.node2);
  },
);

siteTest("the nodes move by their files, one at a time", async (site) => {
  const [addresses, after] = [newAddresses(), newAddresses()];
  await site.grow(addresses);
  for (const id of IDS) {
    addresses[id] = after[id];
    await site.start(id, addresses);
    await site.allVote(addresses);
    await write(addresses[id]);
  }
});

siteTest(
  "after a replacement, a node needs no list of the members",
  async (site) => {
    const before = newAddresses();
    const after = { ...before, node1: newAddresses().node1 };
    await site.grow(before);
    await site.stop("node1");
    await using kv = await connect(before.node2, OPTIONS);
    await new Admin(kv).replaceMember("node1", after.node1);
    await site.start("node1", { node1: after.node1 });
    await site.allVote(after);
    for (const id of IDS) await assertReports(after[id], after);
    await site.stop("node2");
    await write(after.node1);
  },
);

siteTest(
  "a stored forwarder stays in use, also if its node listens elsewhere",
  async (site) => {
    const addresses = newAddresses();
    await using forwarder = new Proxy(addresses.node2);
    const stored = { ...addresses, node2: forwarder.address };
    await site.grow(addresses, stored);
    await site.stopAll();
    const listen = forwarder.target = newAddresses().node2;
    await Promise.all([
      site.start("node1", { node1: addresses.node1 }),
      site.start("node2", { ...addresses, listen }),
      site.start("node3", addresses),
    ]);
    await site.allVote(stored);
    for (const id of IDS) await assertReports(stored[id], stored);
  },
);

siteTest(
  "a directory of 0.3.0 takes the address of its first start as its own",
  async (site) => {
    const [original, own] = [newAddresses(), newAddresses()];
    await site.grow(original);
    await site.stopAll();
    for (const id of IDS) {
      Deno.removeSync(
        `${site.directory}/${id}/address.json`,
      );
    }
    await site.start("node1", { node1: original.node1 });
    await site.start("node2", original);
    await write(original.node1);
    await assertReports(original.node1, original);
    await site.stopAll();
    // Only node3 has never run with this release.
    await site.startAll(own);
    await write(own.node1);
    await assertReports(own.node1, own);
    await assertReports(own.node3, { ...original, node1: own.node1 });
  },
);
