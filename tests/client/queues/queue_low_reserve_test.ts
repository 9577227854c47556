/** A listener at a fake node whose disk is so full that it refuses the failures of jobs. */

import { assertEquals } from "@std/assert";
import { connect } from "../../../client/client.ts";
import { hasCode } from "../../../base/errors.ts";
import { needs, NODE_NEEDS } from "../../harness/needs.ts";
import { type FakeCall, serveFake } from "../fake_node.ts";

interface Request {
  readonly operations?: readonly {
    readonly id: number;
    readonly transact: { readonly then: readonly { finish?: object }[] };
  }[];
}

/** Delivers one message, refuses its `finish`, and accepts every other call. */
function serve({ operations }: Request, call: FakeCall<Request>): void {
  if (operations !== undefined) {
    const results = operations.map(({ id, transact }) =>
      transact.then[0]?.finish
        ? { id, error: { code: "DISK_FULL" } }
        : { id, transact: { succeeded: true } }
    );
    call.write({ results });
  } else if (call.getPath().endsWith("/Listen")) {
    call.write({ messages: [{ id: "job", delivery: 1 }] });
  } else {
    const status = { role: "leader", leader: "x", clusterId: "c" };
    call.write({ ...status, ttlMs: 10_000 }, () => call.end());
  }
}

needs(
  NODE_NEEDS,
  "queue listener: stop doesn't wait for a full disk to accept the failure of a job",
  async () => {
    using node = await serveFake(serve);
    await using kv = await connect(node.address);
    const refused = Promise.withResolvers<AbortSignal>();
    let lost: AbortSignal;
    const listener = await kv.queue("mail").listen((_, { signal }) => {
      lost = signal;
      throw new Error("The job has failed");
    }, {
      onError: (error) => hasCode(error, "DISK_FULL") && refused.resolve(lost),
    });
    const signal = await refused.promise;
    // Only the timeout would abort the signal of the handler.
    await listener.stop({ timeoutMs: 20_000 });
    assertEquals(signal.reason, undefined);
  },
  { sanitizeOps: false, sanitizeResources: false },
);
