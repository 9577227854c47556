import { assertEquals } from "@std/assert";
import { HeldMessages } from "../../cluster/held_messages.ts";
import type { Hello, Messages } from "../../proto/generated/peer.ts";

Deno.test("held messages: a frame that waits holds up the later frames of its node only", () => {
  let version = 13;
  const delivered: number[] = [];
  const held = new HeldMessages({
    mustWait: (_sender, { clusterVersion }) => clusterVersion! > version,
    deliver: (_sender, { position }) => delivered.push(position),
  });
  const frames = [["a", 13], ["a", 14], ["b", 13], ["a", 13]] as const;
  for (const [position, [nodeId, clusterVersion]] of frames.entries()) {
    held.receive({ nodeId } as Hello, { position, clusterVersion } as Messages);
  }
  held.release();
  assertEquals(delivered, [0, 2]);
  version = 14;
  held.release();
  assertEquals(delivered, [0, 2, 1, 3]);
});
