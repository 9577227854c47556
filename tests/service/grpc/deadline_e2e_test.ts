/** Errors at a deadline arrive in time and report correctly whether a write had an effect. */

import {
  assert,
  assertEquals,
  assertGreater,
  assertStringIncludes,
} from "@std/assert";
import { LIMITS } from "../../../base/limits.ts";
import { withTimeout } from "../../harness/timeout.ts";
import { eventually } from "../../harness/cluster.ts";
import { bytes } from "../../harness/load.ts";
import { type Refusal, refused, type Rpc } from "../../harness/rpc.ts";
import { clusterSteps } from "../../harness/steps.ts";

const key = bytes("deadline/key");
const value = bytes("value");

/** Longer than the test, so that only the deadline of a call can end it. */
const settings = { requestTimeoutMs: 60_000, electionTicksMin: 50 };

/**
 * The error with which the node ends a call. The client announces a deadline, but waits beyond it.
 */
function inTime(
  rpc: Rpc,
  call: { method: string; request: object; timeoutMs: number },
): Promise<Refusal> {
  const { method, request, timeoutMs } = call;
  const metadata = { "grpc-timeout": `${timeoutMs}m` };
  return refused(
    withTimeout(rpc.call(method, request, { metadata, timeoutMs: Infinity }), {
      timeoutMs: settings.requestTimeoutMs / 2,
      signal: undefined,
      late: () => new Error("The node has ignored the deadline"),
    }),
  );
}

clusterSteps(
  "grpc: deadlines",
  { settings },
  {
    "a write that was proposed but cannot commit has an unknown outcome":
      async (
        { cluster, rpcs },
      ) => {
        const leader = await cluster.leader();
        const rpc = rpcs[cluster.ids.indexOf(leader)]!;
        const others = cluster.ids.filter((id) => id !== leader);
        await rpc.call("KeyValue.Put", { key, value });
        for (const id of others) cluster.freeze(id);
        try {
          // The leader has not noticed yet that it has lost the majority.
          const timeoutMs = 450;
          const write = { method: "KeyValue.Put", timeoutMs };
          const refusals = await Promise.all([
            inTime(rpc, { ...write, request: { key, value } }),
            inTime(rpc, { ...write, request: { key, value: bytes("2") } }),
            inTime(rpc, {
              method: "KeyValue.Transact",
              timeoutMs,
              request: { then: [{ delete: { key } }] },
            }),
          ]);
          for (const { code, message, status } of refusals) {
            assertEquals(code, "OUTCOME_UNKNOWN", message);
            assertEquals(status, 2);
            assertStringIncludes(message, "may or may not");
          }

          // After it has stepped down, writes are not proposed, so they certainly have no effect.
          await eventually("the leader steps down", async () => {
            const { role } = await cluster.status(leader);
            return role !== "leader";
          });
          const late = { method: "KeyValue.Put", request: { key, value } };
          const refusal = await inTime(rpc, { ...late, timeoutMs: 600 });
          assertEquals(refusal.code, "NO_LEADER", refusal.message);
          assertEquals(refusal.status, 14);
          assertStringIncludes(refusal.message, "Nothing was changed");

          const read = await inTime(rpc, {
            method: "KeyValue.Get",
            request: { key },
            timeoutMs: 600,
          });
          assertEquals(read.code, "NO_LEADER", read.message);
          const { entry } = await rpc.call<{ entry: { version: string } }>(
            "KeyValue.Get",
            { key, allowStale: true },
          );
          assertEquals(entry.version, "1");
        } finally {
          for (const id of others) cluster.thaw(id);
        }
        await eventually("the cluster serves again", async () => {
          await rpc.call("KeyValue.Put", { key, value }, { timeoutMs: 1000 });
          return true;
        });
      },

    "a leader that can't reach its followers serves no read": async (
      { cluster, rpcs },
    ) => {
      const leader = await cluster.leader();
      const rpc = rpcs[cluster.ids.indexOf(leader)]!;
      const others = cluster.ids.filter((id) => id !== leader);
      await rpc.call("KeyValue.Put", { key, value });
      for (const id of others) cluster.freeze(id);
      try {
        const get = {
          method: "KeyValue.Get",
          request: { key },
          timeoutMs: 450,
        };
        const early = await inTime(rpc, get);
        assertEquals(early.code, "DEADLINE_EXCEEDED", early.message);
        const { role } = await cluster.status(leader);
        assertEquals(role, "leader", "it had not stepped down yet");
        // After half an election timeout, the followers aren't merely slow.
        const late = await inTime(rpc, { ...get, timeoutMs: 1700 });
        assertEquals(late.code, "NO_LEADER", late.message);
      } finally {
        for (const id of others) cluster.thaw(id);
      }
      await rpc.call("KeyValue.Get", { key });
    },

    "a write that a follower forwarded to a frozen leader has an unknown outcome":
      async ({ cluster, rpcs }) => {
        const leader = await cluster.leader();
        const follower = cluster.ids.find((id) => id !== leader)!;
        const rpc = rpcs[cluster.ids.indexOf(follower)]!;
        // After this read, the connection is open and the follower knows the new leader.
        await rpc.call("KeyValue.Get", { key });
        cluster.freeze(leader);
        try {
          const refusal = await inTime(rpc, {
            method: "KeyValue.Put",
            request: { key, value },
            timeoutMs: 400,
          });
          assertEquals(refusal.code, "OUTCOME_UNKNOWN", refusal.message);
          // With a longer deadline, the next leader applies the write, once.
          const before = await rpc.call<{ version: string }>(
            "KeyValue.Put",
            { key: bytes("deadline/patient"), value },
            { timeoutMs: 30_000 },
          );
          assertEquals(before.version, "1");
        } finally {
          cluster.thaw(leader);
        }
        await cluster.leader();
        await cluster.agreed();
        const { entry } = await rpc.call<{ entry: { version: string } }>(
          "KeyValue.Get",
          { key: bytes("deadline/patient") },
        );
        assertEquals(entry.version, "1");
      },

    "a pipeline whose writes cannot commit limits the bytes in flight": async (
      { cluster, rpcs },
    ) => {
      const leader = await cluster.leader();
      const rpc = rpcs[cluster.ids.indexOf(leader)]!;
      const others = cluster.ids.filter((id) => id !== leader);
      const stream = rpc.duplex<{
        results: {
          id: string;
          put?: object;
          error?: { code: string; message: string };
        }[];
      }>("KeyValue.Pipeline");
      for (const id of others) {
        cluster.freeze(id);
      }
      const count = 100;
      // Larger messages would wait for their turn, and so never reach the limit.
      const big = new Uint8Array(200_000);
      for (let id = 0; id < count; id++) {
        const put = { key: bytes(`deadline/big/${id % 2}`), value: big };
        stream.send({ operations: [{ id, timeoutMs: 30_000, put }] });
      }
      const held = Math.floor(
        LIMITS.pipelineInFlightBytesMax / big.length + 1,
      );
      // Waits for all refusals first: once writes commit, there is room for more.
      let overloaded = 0;
      while (overloaded < count - held) {
        for (const { error } of (await stream.expect()).results) {
          assertEquals(error?.code, "OVERLOADED");
          const max = String(LIMITS.pipelineInFlightBytesMax);
          assertStringIncludes(error?.message ?? "", max);
          overloaded++;
        }
      }
      for (const id of others) cluster.thaw(id);
      // The accepted writes commit once the others are back.
      let done = 0;
      while (done + overloaded < count) {
        for (const { put, error } of (await stream.expect(30_000)).results) {
          if (put) done++;
          else if (error?.code === "OVERLOADED") overloaded++;
          else throw new Error(`${error?.code}: ${error?.message}`);
        }
      }
      assertGreater(done, held / 2);
      assert(done <= held);
      stream.cancel();
      await cluster.agreed();
    },
  },
);
