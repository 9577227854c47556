/** The built-ins that the client uses, against the oldest supported runtimes. */

import { assertEquals } from "@std/assert";
import { needs } from "../harness/needs.ts";
import { cannotFetch, outcomeOf } from "../harness/outcome.ts";
import { BUNDLER } from "../harness/packed.ts";

needs(
  ["read", "run"],
  "runtimes: the client uses no built-in that a supported runtime lacks",
  async (t) => {
    const program = [...BUNDLER, "--frozen", "scripts/pack/baseline.ts"];
    if (await cannotFetch(t, await outcomeOf(["cache", ...program]))) return;
    const { stdout, stderr, code } = await outcomeOf([
      "run",
      "-RE",
      ...program,
    ]);
    assertEquals({ stdout, code }, { stdout: "", code: 0 }, stderr);
  },
);
