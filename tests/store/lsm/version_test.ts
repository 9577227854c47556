/** Tests how V8 stores the versions of keys. */

import { assertEquals } from "@std/assert";
import { needs } from "../../harness/needs.ts";
import { outputOf } from "../../harness/outcome.ts";

/** It runs in a process of its own, in which no large number has changed a hidden class yet. */
const PROGRAM = `
  import { ByteReader } from "./store/lsm/buffers.ts";
  import { readVersion } from "./store/lsm/version.ts";
  const read = (bytes) => readVersion(new ByteReader(new DataView(bytes.buffer)), "key");
  const small = read(Uint8Array.of(1, 1, 0));
  const large = read(Uint8Array.of(1, 128, 128, 128, 128, 128, 1, 0));
  console.log(String(eval("%HaveSameMap(small, large)")));
`;

needs(
  ["run"],
  "version: a large number doesn't replace the hidden class",
  async () => {
    const args = ["eval", "--v8-flags=--allow-natives-syntax", PROGRAM];
    assertEquals(await outputOf(args), "true\n");
  },
);
