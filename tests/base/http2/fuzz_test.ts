import { SEED } from "../../harness/seed.ts";
import { fuzz } from "./fuzz.ts";

Deno.test("http2: random bytes cause no exception, no hang and no growth", () => {
  fuzz({ bytes: 700_000, seed: SEED });
});
