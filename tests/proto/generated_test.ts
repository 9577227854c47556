/**
 * Properties of all messages in `proto/generated/`. protobufjs is the reference for their bytes.
 */

import { assert, assertEquals, assertThrows } from "@std/assert";
import * as fc from "fast-check";
import "../harness/seed.ts";
import protobuf from "protobufjs";
import { encode, Reader, type Writer } from "../../base/encoding/protobuf.ts";
import { DkvError } from "../../base/errors.ts";
import { SOURCES_HASH } from "../../proto/generated/descriptors.ts";
import { generateConsoleFiles } from "../../scripts/generate/console_files.ts";
import { hashOfSources } from "../../scripts/generate/descriptors.ts";
import { moduleText } from "../../scripts/generate/module.ts";
import { Schema } from "../../scripts/generate/schema.ts";
import { type Target, TARGETS } from "../../scripts/generate/targets.ts";
import { generateModules } from "../../scripts/generate/used_codecs.ts";
import { needs, ROOT } from "../harness/needs.ts";
import { runs } from "../store/arbitrary.ts";
import { anyOf } from "./arbitrary.ts";

interface Message {
  readonly type: protobuf.Type;
  readonly messages: fc.Arbitrary<unknown>;
  read(reader: Reader): unknown;
  write(writer: Writer, message: unknown): void;
}

const completeModules = new Map<Target, string>();

/** The URL of a module with both halves of each codec. A saved module has only the used half. */
function completeModule(target: Target): string {
  const known = completeModules.get(target);
  if (known !== undefined) return known;
  const folder = new URL("../../proto/generated/", import.meta.url);
  const text = moduleText(target).replace(
    /(?<=^import .* from ")[^"]+/gm,
    (path) =>
      path.startsWith("./")
        ? completeModule(target.imports!)
        : new URL(path, folder).href,
  );
  const url = URL.createObjectURL(
    new Blob([text], { type: "application/typescript" }),
  );
  completeModules.set(target, url);
  return url;
}

async function* allMessages(): AsyncGenerator<Message> {
  for (const target of TARGETS) {
    const schema = new Schema(target);
    const module = await import(completeModule(target));
    for (const type of schema.definitions) {
      if (!(type instanceof protobuf.Type)) continue;
      const read = module[schema.nameOf(type, "read")];
      const write = module[schema.nameOf(type, "write")];
      yield { type, messages: anyOf(type, schema), read, write };
    }
  }
}

needs(["read"], "generated: the modules are current", () => {
  const stale = [...generateModules()].filter(([name, text]) =>
    text !== Deno.readTextFileSync(`${ROOT}proto/generated/${name}.ts`)
  );
  assertEquals(stale.map(([name]) => name), [], "Run: deno task generate");
});

needs(
  ["read"],
  "generated: the list of the console's scripts is current",
  () => {
    const path = `${ROOT}proto/generated/console_files.ts`;
    const saved = Deno.readTextFileSync(path);
    assertEquals(saved, generateConsoleFiles(), "Run: deno task generate");
  },
);

needs(["read"], "generated: the descriptors are current", () => {
  assertEquals(SOURCES_HASH, hashOfSources(), "Run: deno task generate");
});

needs(
  ["read"],
  "generated: every message survives a trip through protobufjs",
  async () => {
    for await (const { type, messages, read, write } of allMessages()) {
      const property = fc.property(messages, (message) => {
        const theirs = type.encode(type.decode(encode(write, message)))
          .finish();
        assertEquals(read(new Reader(theirs).strict()), message, type.fullName);
      });
      await fc.assert(property, runs(10));
    }
  },
);

needs(
  ["read"],
  "generated: damaged messages cause only DkvErrors, and strict readers refuse new fields",
  async () => {
    for await (const { messages, read, write } of allMessages()) {
      const property = fc.property(
        messages,
        fc.nat(),
        fc.nat(255),
        (message, at, byte) => {
          const data = encode(write, message);
          const withNewField = Uint8Array.of(...data, 0xf8, 0x7f, 1);
          assertEquals(read(new Reader(withNewField)), message);
          assertThrows(
            () => read(new Reader(withNewField).strict()),
            DkvError,
            "field 2047",
          );
          at %= data.length + 1;
          const changed = withNewField.with(at, byte);
          for (const damaged of [changed, data.subarray(0, at)]) {
            try {
              read(new Reader(damaged));
            } catch (error) {
              assert(error instanceof DkvError, `${error}`);
            }
          }
        },
      );
      await fc.assert(property, runs(5));
    }
  },
);
