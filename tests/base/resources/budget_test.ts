import { assertEquals, assertThrows } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { Budget } from "../../../base/resources/budget.ts";
import { GroupBudgets } from "../../../base/resources/resources.ts";

Deno.test("budget: waiters keep their order, and a full child delays no sibling", () => {
  const node = new Budget(10);
  const [a, b] = [node.child(6), node.child(6)];
  let order = "";
  a.acquire(6, () => order += "1");
  a.acquire(6, () => order += "2");
  b.acquire(3, () => order += "3");
  const cancel = b.acquire(3, () => order += "x");
  b.acquire(1, () => order += "4");
  assertEquals([order, node.tryAcquire(1)], ["13", false]);
  cancel();
  node.charge(1);
  a.release(6);
  assertEquals(order, "134", "the child has room, but the node has none");
  node.release(1);
  assertEquals([order, node.used], ["1342", 10]);
});

Deno.test("budget: an amount above the limit runs alone, however many wait", () => {
  const budget = new Budget(1);
  budget.charge(1);
  const used: number[] = [];
  for (let at = 0; at < 20_000; at++) {
    budget.acquire(5, () => {
      used.push(budget.used);
      budget.release(5);
    });
  }
  budget.release(1);
  assertEquals(used, Array(20_000).fill(5));
});

Deno.test("budget: one database can't fill the node, and more databases don't enlarge it", () => {
  const node = new GroupBudgets();
  for (const name of Object.keys(node) as (keyof GroupBudgets)[]) {
    const fill = () => {
      const budget = new GroupBudgets(node)[name];
      budget.check(budget.limit, name);
      budget.charge(budget.limit);
    };
    fill();
    fill();
    assertEquals(assertThrows(fill, DkvError).code, "OVERLOADED");
  }
});
