import { assertEquals } from "@std/assert";
import type { Step } from "../../../base/resources/scheduler.ts";
import type { Request } from "../../../store/command.ts";
import { singleGroup } from "../../service/single.ts";
import { changeUsers, put, transact } from "../../store/requests.ts";
import { runCycle } from "./cycle.ts";

Deno.test("lookahead: a read of the users passes a long command, but not a change of the users", () => {
  const paused: Step[] = [];
  const group = singleGroup(undefined, undefined, {
    runJob(step, priority) {
      if (priority === "bulk") paused.push(step);
      else while (step());
      return priority !== "bulk";
    },
  });
  const passTicks = () => {
    for (let tick = 0; tick < 10; tick++) {
      group.tick();
      runCycle(group);
    }
  };
  passTicks(); // A new leader first gives the cluster its id.
  const ended: string[] = [];
  const readAfter = (
    request: Request,
    name: string,
    { skipsData = true } = {},
  ) => {
    group.requests.proposeOwn(request);
    passTicks();
    group.requests.read((error) => ended.push(error?.code ?? name), 60_000, {
      skipsData,
    });
    passTicks();
  };
  readAfter(
    transact(...Array.from({ length: 3000 }, (_, at) => put(`${at}`))),
    "keys",
    { skipsData: false },
  );
  readAfter(put("later"), "old users");
  readAfter(changeUsers({ type: "addRole", role: "r" }), "new users");
  assertEquals(ended, ["old users"]);
  while (paused[0]!());
  passTicks();
  assertEquals(ended, ["old users", "keys", "new users"]);
});
