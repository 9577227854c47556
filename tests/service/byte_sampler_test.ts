import { assert, assertEquals } from "@std/assert";
import { ByteSampler } from "../../service/byte_sampler.ts";

Deno.test("byte sampler: few samples add up to the bytes of each size of transfer", () => {
  const sampler = new ByteSampler();
  const sums = new Map([[100, 0], [10_000, 0]]);
  let samples = 0;
  for (let second = 0; second < 100; second++) {
    for (let at = 0; at < 10_100; at++) {
      const bytes = at < 100 ? 10_000 : 100;
      const weight = sampler.weigh(bytes);
      sums.set(bytes, sums.get(bytes)! + weight);
      if (weight > 0) samples++;
    }
    sampler.tick();
  }
  assert(samples < 100 * 120, `${samples} samples`);
  // The standard deviation is below 2e6.
  for (const sum of sums.values()) assert(Math.abs(sum - 1e8) < 15e6, `${sum}`);
});

Deno.test("byte sampler: a burst gives a bounded number of samples, and a quiet node is exact", () => {
  const sampler = new ByteSampler();
  let samples = 0;
  for (let at = 0; at < 1e6; at++) samples += Math.sign(sampler.weigh(1e6));
  assert(samples < 2500, `${samples} samples`);
  sampler.tick();
  assertEquals(sampler.weigh(1e12), 1e12);
  sampler.tick();
  assertEquals(sampler.weigh(3), 3);
});
