import { assertEquals, assertRejects } from "@std/assert";
import { DkvError } from "../../base/errors.ts";
import type { CatalogueChange } from "../../proto/generated/entry.ts";
import { UNLIMITED } from "../../store/catalogue/catalogue.ts";
import { TRUSTED } from "../../store/users/caller.ts";
import { startSingle } from "./single.ts";

const CALL = { caller: TRUSTED, timeoutMs: null };

Deno.test("admin_service: only members can be drained", async () => {
  const { admin, group } = startSingle({
    state: () => ({
      timeMs: 0,
      groups: [],
      nodes: [{
        host: "n1/1",
        machine: "m",
        zone: null,
        downSinceMs: null,
        isDraining: false,
        isDiskFull: false,
      }],
    }),
  });
  await admin.databaseChanges.change(
    { type: "drain", node: "n1", isDraining: true },
    CALL,
  );
  const error = await assertRejects(
    () =>
      admin.databaseChanges.change(
        { type: "drain", node: "n9", isDraining: true },
        CALL,
      ),
    DkvError,
  );
  assertEquals(error.code, "MEMBERSHIP_REFUSED");
  // It may have been removed since then.
  await admin.databaseChanges.change(
    { type: "drain", node: "n9", isDraining: false },
    CALL,
  );
  assertEquals(group.store.catalogue.drainingNodes(), ["n1"]);
});

Deno.test("admin_service: a database is placed again if a removal overtakes its creation", async () => {
  const location = { zone: null, downSinceMs: null };
  const { admin, group } = startSingle({
    state() {
      const [host = "n1"] = group.configuration.learners;
      if (host === "n2") group.membership.request({ remove: [host] });
      const node = {
        host,
        machine: host,
        isDraining: false,
        isDiskFull: false,
      };
      return { timeMs: 0, nodes: [{ ...node, ...location }], groups: [] };
    },
  });
  await admin.members({ ...CALL, allowStale: false });
  group.membership.request({ addLearners: ["n2"] });
  await admin.members({ ...CALL, allowStale: false });
  assertEquals(group.configuration.learners, ["n2"]);
  const quota = { bytes: 0, keys: 0, requestsPerSecond: 0 };
  await admin.databaseChanges.change({
    type: "create",
    name: "d",
    shards: 0,
    replicas: 1,
    quota,
  }, CALL);
  assertEquals(group.store.catalogue.group("g1")?.replicas[0]?.host, "n1");
});

Deno.test("admin_service: the reason for giving up a split goes away after an hour", async () => {
  let timeMs = 0;
  const { admin, group } = startSingle({
    state: () => ({ timeMs, nodes: [], groups: [] }),
  });
  const change = (change: CatalogueChange) =>
    new Promise((settle) =>
      group.requests.propose(
        { type: "changeCatalogue", change },
        { ...CALL, writeId: null, settle },
      )
    );
  await admin.members({ ...CALL, allowStale: false });
  await change({
    type: "createDatabase",
    name: "events",
    isSharded: true,
    replicas: 1,
    shards: [{ hosts: ["n1"] }],
    quota: UNLIMITED,
  });
  await change({ type: "beginSplit", name: "events", cut: 7 });
  const error = { code: "DISK_FULL", message: "No space" };
  const step = { database: "events", group: "g2", error };
  await change({ type: "advanceSplit", step: "abort", ...step });
  const shownAfter = async (minutes: number) => {
    timeMs = group.logTimeMs + minutes * 60_000;
    const { databases } = await admin.databaseList.list(CALL);
    return databases.find(({ name }) => name === "events")!.splitError?.code;
  };
  assertEquals(await shownAfter(59), error.code);
  assertEquals(await shownAfter(61), undefined);
});

Deno.test("admin_service: logins expire by the cluster's time, not by the clock of the node", () => {
  let wallMs = 1_000_000;
  const { admin, group } = startSingle({}, undefined, () => wallMs);
  assertEquals(admin.wallMs(), wallMs);
  wallMs += 50;
  group.tick();
  assertEquals(admin.wallMs(), wallMs);
});
