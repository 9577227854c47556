import { assertEquals } from "@std/assert";
import { apiText } from "../../scripts/api_text.ts";

const PRINTED: Readonly<Record<string, string>> = {
  "mod.ts": `class Collection<A extends B<C>> extends Reader<A, B<C>>
  Writes.

class Lock extends Holding

class Users
`,
  "scripts/referenced_types.ts": `abstract class Holding

class Named

class Reader<A, B extends C = C> extends Named
  Reads.

interface Options
`,
};

Deno.test("API text: a class is followed by those that it extends", async () => {
  const text = await apiText((path) => Promise.resolve(PRINTED[path] ?? ""));
  assertEquals(
    text.match(/(?<=^(?:abstract class|class|interface) )\w+|Writes|Reads/gm),
    [
      ...["Collection", "Writes", "Reader", "Reads", "Named"],
      ...["Lock", "Holding", "Users", "Options"],
    ],
  );
});
