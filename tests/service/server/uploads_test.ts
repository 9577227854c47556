import { assertEquals } from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { Budget } from "../../../base/resources/budget.ts";
import { Uploads } from "../../../service/server/uploads.ts";

const { initialWindowBytes: SMALL, wideWindowBytes: WIDE } = LIMITS;

Deno.test("uploads: a connection has a wide window while it has a slot, and no request waits", () => {
  const slots = new Budget(1);
  const connect = () => {
    const windows: number[] = [];
    const resize = (bytes: number) => windows.push(bytes);
    const budgets = { own: new Budget(100), proxied: new Budget(100) };
    const uploads = new Uploads<object>(budgets, { slots, resize });
    const upload = () => {
      uploads.add({}, { bytes: 40, isProxied: false }, () => {});
      uploads.widen();
    };
    return { windows, uploads, upload };
  };
  const [first, second] = [connect(), connect()];
  first.upload();
  first.upload();
  second.upload();
  assertEquals([first.windows, second.windows], [[WIDE], []]);
  first.upload();
  second.upload();
  assertEquals([first.windows, second.windows], [[WIDE, SMALL], [WIDE]]);
  for (let tick = 0; tick < 100; tick++) second.uploads.tick();
  assertEquals([second.windows, slots.used], [[WIDE, SMALL], 0]);
});
