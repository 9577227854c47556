/** A node passes calls on to the leader while it can't serve them itself. */

import { assertEquals } from "@std/assert";
import type * as Grpc from "@grpc/grpc-js";
import { Buffer } from "node:buffer";
import { LIMITS } from "../../base/limits.ts";
import { DkvError } from "../../base/errors.ts";
import type { ProxyTarget } from "../../service/database_router.ts";
import type { ServerCall } from "../../service/server/server_call.ts";
import { needs, NODE_NEEDS } from "../harness/needs.ts";
import { RawClient, rawMethod } from "../harness/raw_http2.ts";

const itself = (bytes: Buffer) => bytes;

const SERVICE = {
  Get: rawMethod("/kvstore.v1.KeyValue/Get"),
  Status: rawMethod("/kvstore.v1.Cluster/Status"),
};

needs(
  NODE_NEEDS,
  "proxy: calls that need the current state go to the leader",
  async () => {
    const grpc = await import("@grpc/grpc-js");
    const { GrpcServer } = await import("../../service/server/server.ts");
    let target: ProxyTarget | null = null;
    const sawHeader: string[] = [];
    const start = async (name: string) => {
      const server = new GrpcServer({
        proxyTo: ({ hop }) => {
          if (hop === null) return target;
          assertEquals(hop.via, ["a", "b"]);
          if (hop.epoch > 5) {
            throw new DkvError("NO_LEADER", `${name} ${hop.epoch}`);
          }
          return null;
        },
      });
      const respond = (
        call:
          & Grpc.ServerUnaryCall<Buffer, Buffer>
          & Partial<Pick<ServerCall, "header">>,
        callback: Grpc.sendUnaryData<Buffer>,
      ) => {
        if (call.header!("x-example")) sawHeader.push(name);
        if (call.request.length > 0) return callback(null, Buffer.from(name));
        const metadata = new grpc.Metadata();
        metadata.set("dkv-code", "KEY_EMPTY");
        callback({
          code: grpc.status.INVALID_ARGUMENT,
          details: name,
          metadata,
        });
      };
      server.addService(SERVICE, { Get: respond, Status: respond });
      const host = "127.0.0.1";
      const port = await server.listen({ address: host, host, port: 0 });
      return { server, address: `${host}:${port}` };
    };
    const [follower, leader] = [await start("follower"), await start("leader")];
    const credentials = grpc.credentials.createInsecure();
    const client = new grpc.Client(follower.address, credentials);
    const call = (name: keyof typeof SERVICE, request = "key") => {
      const { promise, resolve } = Promise.withResolvers<string>();
      const { path } = SERVICE[name];
      const bytes = Buffer.from(request);
      client.makeUnaryRequest(
        path,
        itself,
        itself,
        bytes,
        (error, response) =>
          resolve(
            error
              ? `${error.details} ${error.metadata.get("dkv-code")}`
              : String(response),
          ),
      );
      return promise;
    };
    try {
      assertEquals(await call("Get"), "follower");
      // Both nodes point to the leader, which must serve the call and not pass it on.
      target = {
        address: leader.address,
        epoch: 6,
        via: ["a", "b"],
        nodeId: "c",
      };
      assertEquals(await call("Get"), "leader 6 NO_LEADER");
      target = { ...target, epoch: 5, via: ["a", "b"], nodeId: "c" };
      assertEquals(await call("Get"), "leader");
      assertEquals(await call("Get", ""), "leader KEY_EMPTY");
      assertEquals(await call("Status"), "follower");
      // The leader doesn't get headers that dkv doesn't know.
      using raw = await RawClient.connect(follower.address);
      const message = Buffer.from("key");
      const more = ["x-example", "x"];
      for (const { path } of [SERVICE.Get, SERVICE.Status]) {
        const stream = raw.call(path, message, { more });
        await raw.flush();
        assertEquals((await raw.response(stream)).status, "0");
      }
      assertEquals(sawHeader, ["follower"]);
      // More calls than fit on one connection.
      using other = await RawClient.connect(follower.address);
      for (const one of [raw, other]) {
        for (let count = 0; count < LIMITS.concurrentStreamsMax - 1; count++) {
          one.call(SERVICE.Get.path, null, { isEnd: false });
        }
        await one.flush();
      }
      assertEquals(await call("Get"), "leader");
      // Clients without permissions get only a few places.
      target = { ...target, isUnverified: true };
      using unverified = await RawClient.connect(follower.address);
      for (let count = 0; count < 100; count++) {
        unverified.call(SERVICE.Get.path, null, { isEnd: false });
      }
      const refused = unverified.call(SERVICE.Get.path, message);
      await unverified.flush();
      assertEquals((await unverified.response(refused)).status, "8");
      target = { ...target, isUnverified: false };
      assertEquals(await call("Get"), "leader");
      target = null;
      assertEquals(await call("Get"), "follower");
    } finally {
      client.close();
      follower.server.destroy();
      leader.server.destroy();
    }
  },
  { sanitizeOps: false, sanitizeResources: false },
);

needs(
  NODE_NEEDS,
  "proxy: a slow client gets all responses of a stream that has ended",
  async () => {
    const grpc = await import("@grpc/grpc-js");
    const { GrpcServer } = await import("../../service/server/server.ts");
    const path = "/kvstore.v1.KeyValue/List";
    const service = { List: { ...rawMethod(path), responseStream: true } };
    const [host, pages] = ["127.0.0.1", 12];
    const List = (call: Grpc.ServerWritableStream<Buffer, Buffer>) => {
      for (let at = 0; at < pages; at++) call.write(Buffer.alloc(500_000));
      call.end();
    };
    const start = async (proxyTo: () => ProxyTarget | null) => {
      const server = new GrpcServer({ proxyTo });
      server.addService(service, { List });
      const port = await server.listen({ address: host, host, port: 0 });
      return { server, address: `${host}:${port}` };
    };
    const replica = await start(() => null);
    const other = await start(() => ({
      address: replica.address,
      epoch: 0,
      via: ["a", "b"],
      nodeId: "c",
    }));
    // The small window makes this client slower than the node that passes its call on.
    const credentials = grpc.credentials.createInsecure();
    const client = new grpc.Client(other.address, credentials, {
      "grpc-node.flow_control_window": 4096,
    });
    try {
      const request = Buffer.alloc(1);
      const call = client.makeServerStreamRequest(
        path,
        itself,
        itself,
        request,
      );
      assertEquals((await Array.fromAsync(call)).length, pages);
    } finally {
      client.close();
      other.server.destroy();
      replica.server.destroy();
    }
  },
  { sanitizeOps: false, sanitizeResources: false },
);
