import { assertEquals, assertRejects } from "@std/assert";
import { BUILT_IN_ZONES } from "../../base/time/built_in_zones.ts";
import { connect, DkvError } from "../../mod.ts";
import { tzifFile } from "../base/time/tzif_file.ts";
import { clusterTest, eventually } from "../harness/cluster.ts";

const HOUR_MS = 3_600_000;

clusterTest(
  "time zones: a running node takes an update of tzdata, and corrects the schedules of an idle database",
  { nodes: 1, zoneinfo: "zoneinfo" },
  async (cluster) => {
    await using admin = await connect(cluster.addresses);
    await admin.databases.create("jobs");
    await using kv = await connect(cluster.addresses, { database: "jobs" });
    const queue = kv.queue("reports");
    // Half a year ahead, because a time that is about to come isn't corrected.
    const month = (new Date().getUTCMonth() + 6) % 12 + 1;
    const cron = `0 9 15 ${month} *`;
    const nextAtMs = async () => (await queue.schedules())[0]!.nextAtMs;
    await queue.schedule("tokyo", "", { cron, timeZone: "Asia/Tokyo" });
    const oldMs = await eventually(
      "the first time",
      async () => await nextAtMs() || undefined,
    );
    assertEquals(
      (await admin.status()).timeZoneVersion,
      BUILT_IN_ZONES.version,
    );
    const declareNewZone = () =>
      queue.schedule("zeta", "", { cron, timeZone: "Asia/Zeta" });
    await assertRejects(declareNewZone, DkvError, "isn't in tzdata");

    const directory = cluster.path("zoneinfo");
    await Deno.mkdir(`${directory}/Asia`, { recursive: true });
    for (const name of ["Tokyo", "Zeta"]) {
      await Deno.writeFile(
        `${directory}/Asia/${name}`,
        tzifFile("<+10>-10", [[0, 10]]),
      );
    }
    await Deno.writeTextFile(`${directory}/tzdata.zi`, "# version 2999a\n");
    await cluster.node(cluster.ids[0]!).waitForLine("tzdata 2999a");
    await eventually("the correction", async () => await nextAtMs() !== oldMs);
    assertEquals(await nextAtMs(), oldMs - HOUR_MS);
    assertEquals((await admin.status()).timeZoneVersion, "2999a");
    await declareNewZone();
  },
);
