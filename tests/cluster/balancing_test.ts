/** When the leader of `default` replaces the replica of a node that is down. */

import { assertEquals } from "@std/assert";
import { parseConfig } from "../../base/config.ts";
import { Logger } from "../../base/monitoring/log.ts";
import { Balancing } from "../../cluster/balancing.ts";
import type { CatalogueChange } from "../../proto/generated/entry.ts";
import { simpleConfiguration } from "../../replicate/members.ts";
import { Catalogue, UNLIMITED } from "../../store/catalogue/catalogue.ts";
import { emptyBase, TEST_LIMITS } from "../store/fake_rows.ts";

const nodes = [{ id: "n1", address: "n1:50051" }];
const { settings } = parseConfig(JSON.stringify({ cluster: "c", nodes }), "");

/** n1 of four nodes, whose proposals take effect at once. n3 has a replica, and is down. */
class Node {
  readonly catalogue = new Catalogue(emptyBase(TEST_LIMITS));
  readonly member = "n1";
  readonly appliedConfiguration = simpleConfiguration(["n1", "n2", "n3", "n4"]);
  leader: string | null = null;
  ticks = 0;
  logTimeMs = 0;
  down = ["n3"];
  readonly #balancing = new Balancing({
    main: this,
    addresses: {
      isUp: (host) => !this.down.includes(host),
      of: (node) => `${node}:50051`,
      zoneOf: () => null,
    },
    ownAddress: "n1:50051",
    logger: new Logger({ node: "n1", sink: () => {} }),
    settings,
  });

  constructor() {
    this.changeCatalogue({
      type: "createDatabase",
      name: "shop",
      isSharded: false,
      replicas: 3,
      shards: [{ hosts: ["n1", "n2", "n3"] }],
      quota: UNLIMITED,
    });
  }

  get isLeader(): boolean {
    return this.leader === this.member;
  }

  get hasRepaired(): boolean {
    return this.catalogue.groups().some(({ replicas }) =>
      replicas.some(({ host }) => host === "n4")
    );
  }

  changeCatalogue(change: CatalogueChange): void {
    this.catalogue.apply(change);
  }

  preferLeader(): void {}

  run(seconds: number, leader: string | null): void {
    this.leader = leader;
    for (let ms = 0; ms < seconds * 1000; ms += settings.tickMs) {
      this.ticks++;
      if (leader !== null) this.logTimeMs += settings.tickMs;
      this.#balancing.tick();
    }
  }
}

/** Lets n1 lead, and checks that the repair begins after about this many seconds. */
function repairsAfter(node: Node, seconds: number): void {
  node.run(seconds - 5, "n1");
  assertEquals(node.hasRepaired, false, "too early");
  node.run(10, "n1");
  assertEquals(node.hasRepaired, true, "too late");
}

Deno.test("balancing: elections don't postpone a repair", () => {
  const node = new Node();
  for (const leader of ["n1", "n2", "n1", "n2"]) node.run(60, leader);
  repairsAfter(node, 60);
});

Deno.test("balancing: a node that has just started waits the whole time", () => {
  const node = new Node();
  node.run(2, "n2");
  node.logTimeMs += 3_600_000; // It catches up.
  repairsAfter(node, 298);
});

Deno.test("balancing: a node that was cut off doesn't count that time", () => {
  const node = new Node();
  node.run(600, null);
  repairsAfter(node, 300);
});

Deno.test("balancing: the time begins anew when a node has been back", () => {
  const node = new Node();
  node.run(200, "n2");
  node.down = [];
  node.run(2, "n2");
  node.down = ["n3"];
  repairsAfter(node, 300);
});
