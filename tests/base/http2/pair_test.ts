import { forEachSeed, SEED } from "../../harness/seed.ts";
import { Random } from "../../sim/random.ts";
import { Pair } from "./pair.ts";

Deno.test("http2: a client and a server exchange everything once, in order and completely", () => {
  forEachSeed([1, 2, 3, 4, 5].map((offset) => SEED + offset), (seed) => {
    const pair = new Pair(new Random(seed, "http2"));
    for (let step = 0; step < 2000; step++) pair.step();
    pair.finish();
  });
});
