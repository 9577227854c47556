/**
 * What etcd's clients expect beyond the requests of the differential fuzzer, and hostile requests.
 */

import { assert, assertEquals, assertStringIncludes } from "@std/assert";
import { Buffer } from "node:buffer";
import { ERROR_TABLE } from "../../../base/error_table.ts";
import type { ErrorCode } from "../../../base/errors.ts";
import { LIMITS } from "../../../base/limits.ts";
import { connect } from "../../../mod.ts";
import { clusterTest, eventually, ONE_NODE } from "../../harness/cluster.ts";
import { ETCD_API, GrpcClient } from "../../harness/grpc_client.ts";
import { bytes } from "../../harness/load.ts";
import { refused, type Rpc } from "../../harness/rpc.ts";
import { clusterSteps } from "../../harness/steps.ts";

/** etcd's API doesn't send dkv's codes, so this checks the code's gRPC status, and the message. */
async function assertRefused(
  call: Promise<unknown>,
  { code, text }: { code: ErrorCode; text: string },
): Promise<void> {
  const { status, message } = await refused(call);
  assertEquals(status, ERROR_TABLE[code].grpc, message);
  assertStringIncludes(message, text);
}

/** The fields of all responses. */
interface Response {
  header: { revision: string };
  watchId: string;
  created: boolean;
  canceled: boolean;
  fragment: boolean;
  events: object[];
  version: string;
  leader: object;
  kv: { value: Buffer; lease: string };
}

const WATCHES = 10_000;
const INT64_MAX = String(2n ** 63n - 1n);
const key = bytes("k");

function callOf(rpc: Rpc) {
  return (method: string, request: object) =>
    rpc.call<Response>(method, request);
}

clusterSteps(
  "etcd",
  { ...ONE_NODE, protos: ["etcd/election.proto"] },
  {
    "a stream can have 10,000 watches, which stay open when the client has sent everything":
      async ({ rpcs: [rpc] }) => {
        const stream = rpc.duplex<Response>("Watch.Watch");
        for (let at = 0; at < WATCHES; at++) {
          stream.send({ createRequest: { key: bytes(`w${at}`) } });
        }
        stream.end();
        for (let at = 0; at < WATCHES; at++) {
          const { created, canceled } = await stream.expect();
          assert(created && !canceled);
        }
        for (const at of [0, WATCHES - 1]) {
          await rpc.call("KV.Put", { key: bytes(`w${at}`) });
          assertEquals((await stream.expect()).watchId, `${at}`);
        }
        stream.cancel();
      },

    "a watch gets no progress before its start revision, which must not be negative":
      async ({ cluster, rpcs: [rpc] }) => {
        const { version, header } = await callOf(rpc)("Maintenance.Status", {});
        const { text } = await cluster.page("node1", "/version");
        // Kubernetes requests progress only from servers with a recent patch number.
        assertEquals(
          [version, JSON.parse(text).etcdserver],
          ["3.5.30", "3.5.30"],
        );
        const stream = rpc.duplex<Response>("Watch.Watch");
        const startRevision = Number(header.revision) + 1;
        stream.send({ createRequest: { key, startRevision } });
        stream.send({ progressRequest: {} });
        stream.send({ createRequest: { key, startRevision: -1 } });
        assertEquals((await stream.expect()).canceled, false);
        assertEquals((await stream.expect()).canceled, true);
        await rpc.call("KV.Put", { key: bytes("other") });
        stream.send({ progressRequest: {} });
        const progress = await stream.expect();
        assertEquals(
          [progress.watchId, progress.header.revision],
          ["-1", `${startRevision}`],
        );
        stream.cancel();
      },

    "events that are too large for one response arrive in fragments": async (
      { rpcs: [rpc] },
    ) => {
      const value = new Uint8Array(1_200_000);
      for (const name of "abc") {
        await rpc.call("KV.Put", { key: bytes(`f${name}`), value });
      }
      const range = { key: bytes("f"), rangeEnd: bytes("g"), prevKv: true };
      const stream = rpc.duplex<Response>("Watch.Watch");
      stream.send({ createRequest: { ...range, fragment: true } });
      await stream.expect();
      await rpc.call("KV.DeleteRange", { ...range, prevKv: false });
      for (const hasMore of [true, true, false]) {
        const { events, fragment } = await stream.expect();
        assertEquals([events.length, fragment], [1, hasMore]);
      }
      stream.cancel();
    },

    "a large revision is one response without `fragment`, and nothing comes between fragments":
      async ({ rpcs: [rpc] }) => {
        const value = new Uint8Array(100_000);
        for (let at = 0; at < 60; at++) {
          await rpc.call("KV.Put", { key: bytes(`l${at}`), value });
        }
        const range = { key: bytes("l"), rangeEnd: bytes("m") };
        const stream = rpc.duplex<Response>("Watch.Watch");
        const fragments = [false, true, false, true];
        for (const fragment of fragments) {
          stream.send({ createRequest: { ...range, prevKv: true, fragment } });
          await stream.expect();
        }
        await rpc.call("KV.DeleteRange", range);
        await rpc.call("KV.Put", { key: bytes("l") });
        const counts = fragments.map((): number[] => []);
        while (counts.some(({ length }) => length < 2)) {
          let response = await stream.expect();
          const { watchId } = response;
          let count = response.events.length;
          while (response.fragment) {
            response = await stream.expect();
            assertEquals(response.watchId, watchId);
            assert(fragments[Number(watchId)]);
            count += response.events.length;
          }
          counts[Number(watchId)]!.push(count);
        }
        assertEquals(counts, fragments.map(() => [60, 1]));
        stream.cancel();
      },

    "unknown filters and comparisons are refused, and unknown requests of a watch are ignored":
      async ({ rpcs: [rpc] }) => {
        const stream = rpc.duplex<Response>("Watch.Watch");
        stream.send(Buffer.of(15 << 3, 1));
        for (const [filter, isRefused] of [[2, true], [1, false]] as const) {
          stream.send({ createRequest: { key, filters: [0, filter] } });
          assertEquals((await stream.expect()).canceled, isRefused);
        }
        stream.cancel();
        for (const unknown of [{ result: 4 }, { target: 5 }]) {
          const call = rpc.call("KV.Txn", { compare: [{ key, ...unknown }] });
          await assertRefused(call, { code: "MALFORMED", text: "Unknown" });
        }
      },

    "numbers can use all 64 bits, and passwords any bytes": async (
      { rpcs: [rpc] },
    ) => {
      const stream = rpc.duplex<Response>("Watch.Watch");
      stream.send({ createRequest: { key, watchId: INT64_MAX } });
      stream.send({ cancelRequest: { watchId: INT64_MAX } });
      for (const isCanceled of [false, true]) {
        const { watchId, canceled } = await stream.expect();
        assertEquals([watchId, canceled], [INT64_MAX, isCanceled]);
      }
      stream.cancel();
      const future = rpc.call("KV.Range", { key, revision: INT64_MAX });
      await assertRefused(future, {
        code: "REVISION_FUTURE",
        text: "is a future revision",
      });
      // The user `a` with a password that isn't UTF-8.
      await rpc.call("Auth.UserAdd", Buffer.from("0a01611201ff", "hex"));
    },

    "requests beyond a limit are refused": async ({ rpcs: [rpc] }) => {
      const max = LIMITS.userNameBytesMax;
      await assertRefused(
        rpc.call("Auth.RoleAdd", { name: "r".repeat(max + 1) }),
        {
          code: "USER_LIMIT",
          text: `too long: ${max + 1} bytes, at most ${max}`,
        },
      );
      const unknownFields = Buffer.alloc(
        2 * LIMITS.requestFieldsMax + 2,
        "7801",
        "hex",
      );
      await assertRefused(rpc.call("KV.Put", unknownFields), {
        code: "TOO_MANY_OPERATIONS",
        text: "too many operations",
      });
      const peerURLs = Array(LIMITS.requestElementsMax + 1).fill("");
      await assertRefused(rpc.call("Cluster.MemberAdd", { peerURLs }), {
        code: "TOO_MANY_OPERATIONS",
        text: "too many operations",
      });
    },

    "a leader that proclaims without naming its lease stays the leader": async (
      { rpcs: [rpc] },
    ) => {
      const [call, name] = [callOf(rpc), bytes("e")];
      await call("Lease.LeaseGrant", { ID: 7, TTL: 600 });
      const { leader } = await call("Election.Campaign", { name, lease: 7 });
      await call("Election.Proclaim", {
        leader: { ...leader, lease: 0 },
        value: bytes("new"),
      });
      const { kv } = await call("Election.Leader", { name });
      assertEquals([String(kv.value), kv.lease], ["new", "7"]);
    },
  },
);

clusterTest(
  "etcd: quiet watches outlast automatic compactions, and get progress only if they ask for it or need it",
  { ...ONE_NODE, settings: { historyRevisionsMax: 100, watchProgressMs: 100 } },
  async (cluster) => {
    using client = await GrpcClient.open(cluster.address("node1"), ETCD_API);
    const watch = (key: string, options: object = {}) => {
      const stream = client.duplex("Watch.Watch").on("error", () => {});
      const responses: Response[] = [];
      stream.on("data", (response) => responses.push(response));
      stream.write({ create_request: { key: bytes(key), ...options } });
      return responses;
    };
    const asking = watch("quiet", { progress_notify: true });
    await eventually("progress without any write", () => asking.length > 2);
    const quiet = watch("quiet");
    const amidDeletes = watch("busy/1500x");
    await eventually("both are open", () => quiet[0] && amidDeletes[0]);
    await using kv = await connect(cluster.addresses);
    const keys = Array.from({ length: 1000 }, (_, at) => `busy/${1000 + at}`);
    await Promise.all(keys.map((key) => kv.put(key, "")));
    await Promise.all(keys.map((key) => kv.delete(key)));
    await eventually("the watch among deleted keys gets progress", async () => {
      await kv.put("other", "");
      return amidDeletes.length > 1;
    });
    const resumed = watch("quiet", { start_revision: 2 });
    const missing = watch("busy/1000", { start_revision: 2 });
    await kv.put("quiet", "");
    await eventually("all respond", () => quiet[1] && resumed[1] && missing[1]);
    assertEquals(
      [quiet, resumed, missing].map((
        [, next],
      ) => [next!.events.length, next!.canceled]),
      [[1, false], [1, false], [0, true]],
    );
  },
);
