/** What the loss of a zone would stop, as a node computes it from a real catalogue and reports. */

import { assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { Redundancy } from "../../../cluster/placement/redundancy.ts";
import { simpleConfiguration } from "../../../replicate/members.ts";
import type { Configuration } from "../../../replicate/message.ts";
import { Catalogue, UNLIMITED } from "../../../store/catalogue.ts";
import { emptyBase } from "../../store/fake_rows.ts";

/** A cluster whose nodes are named a, b, c and so on. Each letter of `zones` is a node's zone. */
class ZonedCluster {
  zones: string;
  readonly hosts: readonly string[];
  configuration: Configuration;
  readonly catalogue = new Catalogue(emptyBase(LIMITS));
  readonly down = new Set<string>();
  /** The hosts whose replicas of databases are still copying the data. */
  readonly copying = new Set<string>();
  readonly #redundancy: Redundancy;

  constructor(zones: string) {
    this.zones = zones;
    this.hosts = [..."abcdefg".slice(0, zones.length)];
    this.configuration = simpleConfiguration(this.hosts);
    this.#redundancy = new Redundancy({
      host: "a",
      configuration: () => this.configuration,
      catalogue: () => this.catalogue,
      isUp: (host) => !this.down.has(host),
      zoneOf: (host) => this.zoneOf(host),
      votesIn: () => true,
      isVerifying: () => false,
      coreOf: () => undefined,
      isFull: () => false,
      lacksCopyRoom: () => false,
    });
  }

  zoneOf(host: string): string {
    return this.zones[this.hosts.indexOf(host)]!;
  }

  /** Creates a database with the hosts of each of its shards. */
  create(name: string, shards: readonly (readonly string[])[]): void {
    this.catalogue.apply({
      type: "createDatabase",
      name,
      isSharded: shards.length > 1,
      replicas: shards[0]!.length,
      shards: shards.map((hosts) => ({ hosts })),
      quota: UNLIMITED,
    });
  }

  /** What node a computes once all running nodes have reported. */
  get losses() {
    const ids = this.catalogue.groups().map(({ id }) => id);
    const followers = ["default", ...ids]
      .map((group) => ({ group, term: 1, behind: [], silent: [] }));
    this.#redundancy.tick();
    for (const host of this.hosts) {
      this.#redundancy.receive(host, {
        epoch: this.catalogue.epoch,
        notVoting: new Set(this.copying.has(host) ? ids : []),
        verifying: new Set(),
        isFull: false,
        followers: host === "a" ? followers : [],
      });
    }
    return this.#redundancy.zoneLosses;
  }

  /** The zones that a group needs, such as `X:orders`. */
  get needed(): string {
    return this.losses.filter(({ stoppedShard }) => stoppedShard !== "")
      .map(({ zone, stoppedShard }) => `${zone}:${stoppedShard}`).join(" ");
  }
}

/** Six nodes in three zones, with a replica of orders in each zone. */
function spreadCluster(): ZonedCluster {
  const cluster = new ZonedCluster("XXYYZZ");
  cluster.create("orders", [["a", "c", "e"]]);
  assertEquals(cluster.needed, "");
  return cluster;
}

Deno.test("zone loss: a replica that is copying or down makes the other zones necessary", () => {
  const cluster = spreadCluster();
  cluster.copying.add("c");
  assertEquals(cluster.needed, "X:orders Z:orders");
  cluster.copying.clear();
  assertEquals(cluster.needed, "");
  cluster.down.add("e");
  assertEquals(cluster.needed, "X:default Y:default");
});

Deno.test("zone loss: during a move, both the old and the new replicas need a majority", () => {
  const cluster = spreadCluster();
  const { catalogue } = cluster;
  const moveTo = (hosts: string[]) => {
    const group = "g1";
    catalogue.apply({
      type: "placeGroup",
      group,
      hosts,
      epoch: catalogue.epoch,
    });
    const during = cluster.needed;
    const members = catalogue.group(group)!.replicas.map(({ id }) => id);
    catalogue.apply({
      type: "settleGroup",
      group,
      members,
      epoch: catalogue.epoch,
    });
    return [during, cluster.needed];
  };
  assertEquals(moveTo(["a", "b", "e"]), ["X:orders", "X:orders"]);
  assertEquals(moveTo(["a", "d", "e"]), ["X:orders", ""]);
});

Deno.test("zone loss: learners don't count, and outgoing voters need a majority, too", () => {
  const cluster = spreadCluster();
  const neededWith = (voters: string, outgoing = "") => {
    cluster.configuration = {
      ...simpleConfiguration([...voters]),
      votersOutgoing: [...outgoing],
      learners: cluster.hosts.filter((host) =>
        !(voters + outgoing).includes(host)
      ),
    };
    return cluster.needed;
  };
  assertEquals(neededWith("abc"), "X:default");
  assertEquals(neededWith("ace", "abc"), "X:default");
  assertEquals(neededWith("ace"), "");
});

Deno.test("zone loss: names the shard, also after a node has changed its zone", () => {
  const cluster = new ZonedCluster("XXYYZZ");
  cluster.create("events", [["a", "d", "e"], ["a", "c", "f"]]);
  assertEquals(cluster.needed, "");
  cluster.zones = "XYXYZZ";
  assertEquals(cluster.needed, "X:events#1");
});
