import { assertEquals } from "@std/assert";
import * as fc from "fast-check";
import "../../harness/seed.ts";
import { crc32 } from "node:zlib";
import { joinBytes } from "../../../base/encoding/bytes.ts";
import { MessageReader, prefixOf } from "../../../base/http2/message_reader.ts";
import { borrow, giveBack } from "../../../base/resources/buffer_pool.ts";
import { RequestQueue } from "../../../service/server/request_input.ts";

Deno.test("request queue: small and large messages stay intact and in order while buffers are reused", async () => {
  const sizes = fc.array(fc.constantFrom(0, 3, 20_000, 70_000, 600_000));
  const steps = fc.array(
    fc.tuple(fc.constantFrom(1, 4, 900, 200_000), fc.boolean()),
  );
  await fc.assert(fc.property(sizes, steps, (sizes, someSteps) => {
    const sent = sizes.map((bytes, at) => new Uint8Array(bytes).fill(at + 1));
    const input = joinBytes(sent.flatMap((one) => [prefixOf(one.length), one]));
    const reader = new MessageReader(600_000);
    reader.allocator = borrow;
    const queue = new RequestQueue(reader);
    const checksums: number[] = [];
    const handle = () => {
      const message = queue.shift();
      if (message === undefined) return;
      checksums.push(crc32(message));
      giveBack(message);
    };
    const steps = [...someSteps, [16_384, false] as const];
    for (let at = 0, step = 0; at < input.length; step++) {
      const [bytes, hasTime] = steps[step % steps.length]!;
      queue.push(input.subarray(at, at += bytes));
      if (hasTime) handle();
    }
    while (!queue.isEmpty) handle();
    assertEquals(checksums, sent.map((one) => crc32(one)));
    assertEquals(queue.bytes + reader.partialBytes, 0);
  }));
});
