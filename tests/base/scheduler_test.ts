import { assertEquals } from "@std/assert";
import { StrangerInput } from "../../server/stranger_input.ts";
import { StrangerPacer } from "../../server/stranger_pacer.ts";
import { ManualClock } from "../harness/manual_clock.ts";

Deno.test("stranger pacer: a break is nine times the turn, with its promise callbacks", async () => {
  const clock = new ManualClock();
  const refuse = async () => {
    for (let at = 0; at < 9; at++) await Promise.resolve(clock.timeMs++);
  };
  let steps = 0;
  const step = () => {
    clock.timeMs++;
    void refuse();
    return ++steps < 2;
  };
  new StrangerPacer(clock).run({ step }, {});
  await clock.finish();
  assertEquals(clock.breaksMs, [0, 90, 90]);
});

Deno.test("stranger pacer: connections take turns, and a new one goes first", async () => {
  const clock = new ManualClock();
  const pacer = new StrangerPacer(clock);
  let order = "";
  const open = (name: string, bytes: number) => {
    const handle = () => {
      order += name;
      if (order === "aba") open("c", 100);
    };
    new StrangerInput({
      pacer,
      connection: {},
      isUnauthenticated: () => true,
      handle,
    })
      .push(new Uint8Array(bytes));
  };
  open("a", 3000);
  open("b", 3000);
  await clock.finish();
  assertEquals(order, "abacbab");
});
