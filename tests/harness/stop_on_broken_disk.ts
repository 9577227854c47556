/**
 * Stops a node whose disk fails, and starts it again in the same process. Prints what happens.
 *
 * Arguments: the address of the node, its data directory.
 *
 * @module
 */

import { connect, startNode } from "../../mod.ts";
import { breakDisks } from "./broken_disk.ts";

const [address = "", directory = ""] = Deno.args;
const options = { id: "node1", nodes: [{ id: "node1", address }], directory };
/** On a busy machine, a node may take longer to start than the default timeout allows. */
const timeoutMs = 60_000;

let ended: unknown;
// If the node's regular commit comes between the put and the stop, the stop has nothing to write.
for (let round = 0; round < 10 && ended === undefined; round++) {
  const node = await startNode(options);
  {
    await using kv = await connect(address, { timeoutMs });
    await kv.put("a", "1");
  }
  using _ = breakDisks();
  await node.stop();
  ended = await node.ended;
}
console.log(`ended: ${ended}`);

await using _again = await startNode(options);
await using kv = await connect(address, { timeoutMs });
console.log(`a: ${(await kv.get("a"))?.text()}`);
