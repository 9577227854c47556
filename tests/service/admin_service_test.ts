import { assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import type { Admission } from "../../service/admission.ts";
import type { Audit } from "../../service/audit.ts";
import type { ClusterState } from "../../placement/planned_cluster.ts";
import { DatabaseService } from "../../service/admin_service.ts";
import type { CatalogueReader } from "../../store/catalogue.ts";

Deno.test("database_service: where a new user of Deno KV finds a database", () => {
  const isShardedByName = new Map([
    ["default", false],
    ["shop", false],
    ["events", true],
    ["twice", false],
  ]);
  const catalogue: Partial<CatalogueReader> = {
    database: (name) => {
      const isSharded = isShardedByName.get(name);
      const quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };
      return isSharded === undefined
        ? null
        : { name, groups: ["g1"], isSharded, replicas: 1, quota };
    },
  };
  const unused = undefined as never;
  const service = new DatabaseService({
    admission: unused,
    audit: unused,
    state: unused,
    change: unused,
    catalogue: () => catalogue as CatalogueReader,
    denoKvDatabases: ["default", "forum", "twice"],
  });
  const placeOf = (name: string) => {
    try {
      return service.isInCatalogue(name) ? "catalogue" : "configuration file";
    } catch (error) {
      return (error as DkvError).code;
    }
  };
  assertEquals(placeOf("default"), "configuration file");
  assertEquals(placeOf("forum"), "configuration file");
  assertEquals(placeOf("shop"), "catalogue");
  assertEquals(placeOf("events"), "DATABASE_INVALID");
  assertEquals(placeOf("unknown"), "DATABASE_NOT_FOUND");
  assertEquals(
    placeOf("twice"),
    "DATABASE_EXISTS",
    "programs could mix them up",
  );
});

Deno.test("database_service: only members can be drained", async () => {
  const drained: string[] = [];
  const host = "node1/1";
  const service = new DatabaseService({
    admission: { checkNow: () => Promise.resolve() } as unknown as Admission,
    audit: {
      run: (_action: string, _options: unknown, run: () => Promise<void>) =>
        run(),
    } as unknown as Audit,
    state: () => ({ nodes: [{ host }] }) as unknown as ClusterState,
    change: (change) => {
      if (change.type === "drainNode") drained.push(change.node);
      return Promise.resolve();
    },
    catalogue: undefined as never,
    denoKvDatabases: [],
  });
  const options = undefined as never;
  await service.drain("node1", true, options);
  await assertRejects(
    () => service.drain("node9", true, options),
    DkvError,
    'The cluster has no node "node9"',
  );
  // It may have been removed since then.
  await service.drain("node9", false, options);
  assertEquals(drained, ["node1", "node9"]);
});
