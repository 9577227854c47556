/** Tests of `deno task bench api`: its requests, its table, and a short run. */

import { assertEquals, assertStringIncludes, assertThrows } from "@std/assert";
import {
  API_WORKLOADS,
  apiCells,
  framed,
  resultOf,
} from "../scripts/bench/api.ts";
import { ROOT, tempDir } from "./harness/needs.ts";
import { programTest } from "./harness/programs.ts";
import { outcomeOf } from "./harness/outcome.ts";

const OUTPUT = `
finished in 1.00s, 1889.50 req/s, 175.34KB/s
requests: 1889 total, 1890 started, 1889 done, 1889 succeeded, 0 failed, 0 errored, 0 timeout
status codes: 1889 2xx, 0 3xx, 0 4xx, 0 5xx
traffic: 175.34KB (179549) total, 3.70KB (3790) headers (space savings 94.72%), 62.72KB (64226) data
`;

Deno.test("bench api: the output of h2load is parsed", () => {
  assertEquals(resultOf(OUTPUT), {
    calls: 1889,
    perSecond: 1889.5,
    bytes: 64226,
  });
  assertThrows(() => resultOf(OUTPUT.replace("0 failed", "3 failed")));
  assertThrows(() => resultOf(""));
});

Deno.test("bench api: a message has a prefix with its length", () => {
  const bytes = framed(new Uint8Array(258).fill(7));
  assertEquals([...bytes.slice(0, 6)], [0, 0, 0, 1, 2, 7]);
  assertEquals(bytes.length, 263);
});

Deno.test("bench api: the table compares rates within each round", () => {
  const samples = (rates: readonly number[], cpuMs: number) =>
    rates.map((perSecond) => ({ calls: 1000, perSecond, cpuMs }));
  const rows = API_WORKLOADS.filter(({ name }) =>
    /^(put 256|get 64)$/.test(name)
  )
    .map((workload) => ({
      ...workload,
      dkv: samples([400, 100, 900], 20),
      etcd: samples([200, 100, 300], NaN),
    }));
  const cells = [400, 200, "2 (1 to 3)"];
  assertEquals(rows.map(apiCells).map(Object.values), [
    ["put 256", ...cells, "at least 3", "NO", 20, NaN],
    ["get 64", ...cells, "at least 2", "yes", 20, NaN],
  ]);
});

programTest(
  ["etcd", "h2load"],
  "bench api: a short run writes its table",
  async () => {
    await using dir = await tempDir();
    const readme = `${dir.path}/README.md`;
    await Deno.writeTextFile(readme, "<!-- api -->\n<!-- end of api -->\n");
    const { code, stdout, stderr } = await outcomeOf([
      ...["task", "bench", "api", "--seconds=0.1", "--rounds=1"],
      ...["--workloads=put 1,get 64", "--out", dir.path.slice(ROOT.length)],
    ]);
    assertEquals(code, 0, stderr);
    const text = await Deno.readTextFile(readme);
    assertStringIncludes(text, ", h2load 1.");
    for (const name of ["put 1", "get 64"]) {
      assertStringIncludes(text, `| ${name} |`, stdout);
    }
  },
);
