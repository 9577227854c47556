import { assertEquals } from "@std/assert";
import { needs } from "../../harness/needs.ts";
import { TREE_MUTANTS } from "./mutants.ts";

needs(["read"], "tree: each assertion has a mutant", () => {
  const calls = ["store/lsm", "store/key_index"]
    .flatMap((folder) =>
      Array.from(Deno.readDirSync(folder), ({ name }) => `${folder}/${name}`)
    )
    .flatMap((path) =>
      Deno.readTextFileSync(path).match(/\bassert\(.*?\);\n/gs) ?? []
    );
  const mutantsOf = (call: string) =>
    TREE_MUTANTS.filter(({ assertion }) => call.includes(assertion));
  assertEquals(calls.filter((call) => mutantsOf(call).length !== 1), []);
  assertEquals(calls.length, TREE_MUTANTS.length);
});
