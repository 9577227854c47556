/** Recipes that run in the background, at a fake node whose database is replaced. */

import { assert, assertEquals } from "@std/assert";
import { hasCode } from "../../../base/errors.ts";
import { connect } from "../../../client/client.ts";
import { Feed } from "../../../client/recipes/feed.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { type FakeCall, serveFake } from "../fake_node.ts";

interface Request {
  readonly operations?: readonly { readonly id: number }[];
}

const OPTIONS = { sanitizeOps: false, sanitizeResources: false };

/** Ends a call as a node does whose database has another id than the client expects. */
async function refuse(call: FakeCall<Request>): Promise<void> {
  const metadata = new (await import("@grpc/grpc-js")).Metadata();
  metadata.set("dkv-code", "DATABASE_REPLACED");
  call.emit("error", { code: 9, details: "Replaced", metadata });
}

function answerStatus(call: FakeCall<Request>): void {
  const status = { role: "leader", leader: "x", clusterId: "c" };
  call.write(status, () => call.end());
}

for (const first of ["its stream", "the end of a job", "its lease"]) {
  needs(
    NODE_NEEDS,
    `replaced database: a listener reports once and ends, if ${first} is refused first`,
    async () => {
      const streams: FakeCall<Request>[] = [];
      using node = await serveFake<Request>((_, call) => {
        if (call.getPath().endsWith("/Status")) return answerStatus(call);
        if (!call.getPath().endsWith("/Listen") || streams.push(call) > 1) {
          return void refuse(call);
        }
        call.write({ messages: [{ id: "job", delivery: 1 }] });
      });
      await using kv = await connect(node.address);
      const errors: unknown[] = [];
      const lost = Promise.withResolvers<void>();
      const listener = await kv.queue("mail").listen((_, { signal }) => {
        signal.onabort = () => lost.resolve();
        if (first === "its stream") void refuse(streams[0]!);
        if (first !== "the end of a job") return lost.promise;
      }, {
        leaseTtlMs: first === "its lease" ? 3000 : 60_000,
        // A second report ends the wait too, so that the test fails instead of hanging.
        onError: (error) => errors.push(error) > 1 && lost.resolve(),
      });
      await lost.promise;
      await listener.stop({ timeoutMs: 1000 });
      assertEquals([errors.length, streams.length], [1, 1]);
      assert(hasCode(errors[0], "DATABASE_REPLACED"), `${errors[0]}`);
    },
    OPTIONS,
  );
}

needs(
  NODE_NEEDS,
  "replaced database: the feed of a cache opens no further watch",
  async () => {
    const ended = Promise.withResolvers<void>();
    let watches = 0;
    using node = await serveFake<Request>((_, call) => {
      if (call.getPath().endsWith("/Status")) return answerStatus(call);
      if (++watches > 1) ended.resolve();
      void refuse(call);
    });
    await using kv = await connect(node.address);
    // Observes the real method, because a cache doesn't show when its feed has ended.
    const { run } = Feed.prototype;
    Feed.prototype.run = function () {
      return run.call(this).finally(ended.resolve);
    };
    try {
      using _cache = kv.cache("");
      await ended.promise;
      assertEquals(watches, 1);
    } finally {
      Feed.prototype.run = run;
    }
  },
  OPTIONS,
);
