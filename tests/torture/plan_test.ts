import { assertEquals, assertThrows } from "@std/assert";
import { imported, needs } from "../harness/needs.ts";

const { Plan } = await imported(() => import("./plan.ts"));

const planOf = (options: { only?: string; without?: string } = {}) =>
  new Plan({ only: "", without: "", ...options });

needs(
  ["env"],
  "torture/plan: only a name leaves out a fault that the machine can't inject",
  () => {
    const bare = { mayMount: false, fileSystems: [] };
    const obstacles = (options: Parameters<typeof planOf>[0]) =>
      planOf(options).obstaclesOn(bare).map((text) => text.split('"')[1]);
    const fullDisks = ["full disk", "full disks"];
    assertEquals(obstacles({}), [...fullDisks, "power loss", "power loss"]);
    assertEquals(obstacles({ without: "power loss" }), fullDisks);
    assertEquals(obstacles({ without: `${fullDisks},power loss` }), []);
    assertEquals(obstacles({ only: "kill" }), []);
    assertEquals(obstacles({ only: "kill,full disks" }), ["full disks"]);

    const withoutXfs = { mayMount: true, fileSystems: ["ext4"] } as const;
    assertEquals(planOf().obstaclesOn(withoutXfs).length, 1);
    assertEquals(planOf({ without: "xfs" }).obstaclesOn(withoutXfs), []);

    assertThrows(() => planOf({ without: "power" }), RangeError, "Unknown");
    assertThrows(() => planOf({ only: "wipe", without: "wipe" }), RangeError);
  },
);

needs(
  ["env"],
  "torture/plan: the shortest run has the storage for each fault",
  () => {
    const plan = planOf();
    assertEquals(plan.required, ["power loss", "full disk", "full disks"]);
    assertEquals(
      Array.from(
        { length: 2 * plan.roundsMin },
        (_, at) => plan.storageOf(at, 0),
      ),
      [
        "directories",
        "small disks",
        "ext4",
        "directories",
        "small disks",
        "xfs",
      ],
    );
    const named = planOf({ only: "lose new node,power loss", without: "ext4" });
    assertEquals(named.required, ["power loss", "lose new node"]);
    assertEquals(
      [named.storageOf(0, 0), named.storageOf(1, 0)],
      ["directories", "xfs"],
    );
  },
);
