import { assert, assertEquals, assertRejects } from "@std/assert";
import {
  isAddress,
  isLoopback,
  isSameAddress,
} from "../../../base/network/address.ts";
import { DkvError, startNode } from "../../../mod.ts";
import { needs, NODE_NEEDS, tempDir } from "../../harness/needs.ts";

Deno.test("address: a name is not loopback because it looks like a loopback address", () => {
  const remote = [
    ...["127.kv.test", "127.0.0.1.kv.test", "127.0.0.1.", "127.0.0.256"],
    ...["localhost.kv.test", "kv.localhost", "128.0.0.1", "::2", "127::1"],
  ];
  assertEquals(remote.filter(isLoopback), []);
  const local = ["127.0.0.1", "127.9.8.7", "LocalHost", "::1", "0:0::1"];
  assertEquals(local.filter(isLoopback), local);
});

Deno.test("address: a node needs a host that others can reach, and a port", () => {
  const good = ["127.0.0.1:1", "[::1]:65535", "a-b.example:50051"];
  assertEquals(good.filter(isAddress), good);
  const bad = [
    ...["", "host", ":1", "h:0", "h:65536", "a b:1", "[::1]", "[1:2]:1"],
    ...["0.0.0.0:1", "0.0:1", "[0::0]:1", "[::ffff:0.0.0.0]:1", "[abc]:1"],
  ];
  assertEquals(bad.filter(isAddress), []);
});

Deno.test("address: spellings of one address are the same", () => {
  assert(isSameAddress("localhost:1", "127.0.0.1:1"));
  assert(isSameAddress("Host.:1", "host:1"));
  assert(isSameAddress("[fd00:0::A]:1", "[fd00::a]:1"));
  assert(!isSameAddress("host:1", "host:2"));
  assert(!isSameAddress("", "host:2"));
});

needs(
  NODE_NEEDS,
  "address: a node with a name like a loopback address needs certificates",
  async () => {
    await using dir = await tempDir();
    const nodes = [{ id: "a", address: "127.kv.test:50051" }];
    const start = () => startNode({ id: "a", nodes, directory: dir.path });
    await assertRejects(start, DkvError, "insecure");
  },
);
