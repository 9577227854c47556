/**
 * Uses `startNode` and `openKv` on Node or Bun. The arguments: a free address, and a folder from
 * `dkv certs`.
 */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import process from "node:process";
import { openKv } from "@dkv/client/kv";
import { DkvError } from "@dkv/client";
import { connect, startNode } from "dkv";

const [address, certs] = process.argv.slice(2);
const lines = [];
const options = {
  id: "n",
  nodes: [{ id: "n", address }],
  directory: "own-data",
  certificates: `${certs}/n`,
  log: (line) => lines.push(line),
};
await assert.rejects(
  startNode({ ...options, id: "other" }),
  (error) => error instanceof DkvError && error.code === "CONFIG_INVALID",
);
const node = await startNode(options);
const [ca, cert, key] = ["ca.crt", "client.crt", "client.key"]
  .map((name) => readFileSync(`${certs}/admin/${name}`));
const tls = { ca, cert, key };
const kv = await connect(node.address, { tls });
await kv.put("a", "b");
await kv.close();

const serializer = {
  serialize: (value) => new TextEncoder().encode(JSON.stringify(value)),
  deserialize: (bytes) => JSON.parse(new TextDecoder().decode(bytes)),
};
if (process.versions.bun) {
  await assert.rejects(openKv(node.address, { tls }), /serializer/);
}
const denoKv = await openKv(node.address, { tls, serializer });
await denoKv.set(["a"], { b: 1 });
assert.deepEqual((await denoKv.get(["a"])).value, { b: 1 });
await denoKv[Symbol.asyncDispose]();

await node.stop();
assert.equal(await node.ended, undefined);
assert(lines.some((line) => line.includes("listening")));
