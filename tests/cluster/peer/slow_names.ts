/**
 * The part of `names_e2e_test.ts` that runs in its own network namespace: two name servers, of
 * which the first is silent, three nodes, and a client. The argument is a directory for the data.
 *
 * @module
 */

import { assertEquals, assertMatch } from "@std/assert";
import { Buffer } from "node:buffer";
import { createSocket } from "node:dgram";
import { Subprocess } from "../../../cli/launch/launcher.ts";
import { connect } from "../../../mod.ts";
import { runHere } from "../../harness/dkv.ts";

// The format of DNS is in RFC 1035, section 4.1.
const HEADER_BYTES = 12;
const TYPE_A = 1;
/** The name of the question has the address 127.0.1.1, as a machine's own name has on Debian. */
const ANSWER = Buffer.from("c00c000100010000001e00047f000101", "hex");

let clientLookups = 0;

function responseTo(query: Buffer): Buffer {
  const typeAt = query.indexOf(0, HEADER_BYTES) + 1;
  const head = Buffer.from(query.subarray(0, typeAt + 4)).fill(
    0,
    6,
    HEADER_BYTES,
  );
  head.writeUInt16BE(0x8580, 2); // An authoritative response, without an error.
  if (query.readUInt16BE(typeAt) !== TYPE_A) return head;
  head.writeUInt16BE(1, 6); // One answer.
  return Buffer.concat([head, ANSWER]);
}

createSocket("udp4").bind(53, "127.0.0.2").on("message", (query) => {
  if (query.includes("client") && responseTo(query).includes(ANSWER)) {
    clientLookups++;
  }
});
const server = createSocket("udp4").bind(53, "127.0.0.3");
server.on(
  "message",
  (query, { port, address }) => server.send(responseTo(query), port, address),
);

const ids = ["node1", "node2", "node3"];
const listed = ids.map((id, at) => `${id}=${id}.dkv.test:${7001 + at}`);
const nodes = ids.map((id) =>
  new Subprocess(Deno.execPath(), {
    args: [
      ...["task", "-q", "node", "--id", id, "--nodes", listed.join()],
      ...["--insecure", "--data", `${Deno.args[0]}/${id}`],
    ],
  })
);
for (const node of nodes) {
  await node.waitForLine(" ready");
  assertMatch(node.output, /loopback address 127\.0\.1\.1 .* --listen/);
}
const kv = await connect("client.dkv.test:7001", {
  timeoutMs: 30_000,
  followMembers: false,
});
await kv.put("key", "value");
assertEquals(clientLookups, 1);
// A look-up takes longer than the command waits for the status of a node.
const endpoints = listed.map((node) => node.split("=")[1]).join();
const status = await runHere(["status", "--endpoints", endpoints]);
assertMatch(status.out, /node1 .*(leader|follower)/, status.err);
// This timeout ends after the client's first query of the nodes, and before the look-up.
const hasty = await runHere([
  "get",
  "key",
  "--timeout=3s",
  "--endpoints",
  endpoints,
]);
assertMatch(hasty.err, /DNS/);
// The end of the namespace's first process also ends the nodes.
Deno.exit(0);
