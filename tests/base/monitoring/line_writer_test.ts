import { assertEquals } from "@std/assert";
import {
  LineWriter,
  WAITING_CHARACTERS_MAX,
} from "../../../base/monitoring/line_writer.ts";

/** A file with limited room, whose writes wait for a gate. */
class TestFile {
  text = "";
  roomBytes = Infinity;
  gate = Promise.resolve();

  async write(bytes: Uint8Array): Promise<number> {
    await this.gate;
    if (this.roomBytes === 0) throw new Error("No space left on device");
    const taken = bytes.subarray(0, this.roomBytes);
    this.roomBytes -= taken.length;
    this.text += new TextDecoder().decode(taken);
    return taken.length;
  }
}

Deno.test("line writer: after a full disk, the next line is whole", async () => {
  const file = new TestFile(), writer = new LineWriter(file);
  file.roomBytes = 6;
  assertEquals(await writer.write("one"), true);
  assertEquals(await writer.write("two"), false);
  assertEquals(await writer.write("three"), false);
  file.roomBytes = Infinity;
  assertEquals(await writer.write("four"), true);
  assertEquals(file.text, "one\ntw\nfour\n");
});

Deno.test("line writer: a limited number of lines waits for a slow reader, in order", async () => {
  const file = new TestFile(), writer = new LineWriter(file);
  const reading = Promise.withResolvers<void>();
  file.gate = reading.promise;
  const lines = Array.from({ length: 2000 }, (_, at) => `${at}`.padEnd(1023));
  const outcomes: Promise<boolean>[] = [];
  for await (const line of lines) outcomes.push(writer.write(line));
  writer.write("the end", { isImportant: true });
  reading.resolve();
  await writer[Symbol.asyncDispose]();
  // The first line is being written, and doesn't count as waiting.
  const kept = 1 + WAITING_CHARACTERS_MAX / 1024;
  assertEquals(file.text, [...lines.slice(0, kept), "the end\n"].join("\n"));
  assertEquals(await Promise.all(outcomes), lines.map((_, at) => at < kept));
});
